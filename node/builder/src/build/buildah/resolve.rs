//! Evaluates a Dockerfile with BuildKit's rules, and leaves to buildah only the steps that change
//! files.
//!
//! buildah differs from BuildKit, and between its versions, in the scope of arguments, in what is
//! part of a cache key, and in the configuration that it writes. So the [`Script`] has no variables
//! to expand, and fleet writes the configuration. Arguments reach `RUN` as `ENV` lines with their
//! values, which makes them part of the cache key.

mod config;
mod copy;
mod run;
mod stage;

use std::collections::BTreeMap;
use std::path::Path;

use fleet_images::host_architecture;
use serde_json::json;

use super::Version;
use super::bases::Base;
use super::script::{Script, Step};
use crate::Dockerfile;
use crate::build::expand::{self, Variables};
use crate::build::inputs::display_name;
use crate::build::syntax::{self, Instruction};
use crate::error::Error;
use stage::{Stage, State};

const MAX_STAGES: usize = 200;

/// What a Dockerfile is evaluated with.
pub(super) struct Environment<'a> {
    pub spec: &'a Dockerfile,
    pub version: Version,
    /// The build context, without ignored files.
    pub context: &'a Path,
    /// The directory for generated files.
    pub files: &'a Path,
    pub load: &'a dyn Fn(&str) -> Result<Base, Error>,
}

/// A stage as the Dockerfile declares it.
struct Declaration<'a> {
    from: &'a Instruction,
    base: &'a str,
    /// In lower case.
    name: Option<String>,
    body: &'a [Instruction],
}

struct Resolver<'a> {
    environment: &'a Environment<'a>,
    escape: char,
    declarations: &'a [Declaration<'a>],
    /// The arguments that are declared before the first `FROM`, and the predefined ones.
    globals: Variables,
    /// The stages that were needed so far, by their index.
    resolved: BTreeMap<usize, (State, Vec<Step>)>,
    images: BTreeMap<String, Base>,
    args: BTreeMap<String, String>,
    generated_paths: usize,
}

pub(super) fn resolve(environment: &Environment, text: &str) -> Result<Script, Error> {
    let spec = environment.spec;
    let parsed = syntax::parse(text).map_err(|error| at(spec, error.line)(error.problem.into()))?;
    let instructions = parsed.instructions.as_slice();
    let first = instructions.iter().position(|step| step.keyword == "FROM");
    let (heading, rest) = instructions.split_at(first.unwrap_or(instructions.len()));
    let mut declarations = Vec::new();
    for stage in rest.chunk_by(|_, next| next.keyword != "FROM") {
        declarations.push(declare(stage, declarations.len()).map_err(at(spec, stage[0].line))?);
    }
    let mut resolver = Resolver {
        environment,
        escape: parsed.escape,
        declarations: &declarations,
        globals: Variables::new(),
        resolved: BTreeMap::new(),
        images: BTreeMap::new(),
        args: BTreeMap::new(),
        generated_paths: 0,
    };
    let file = display_name(spec, &spec.file);
    let target = match &spec.target {
        Some(name) => resolver.find(name, declarations.len()).ok_or_else(|| {
            format!("{file} has no stage {name}; check `build.target` in the manifest")
        }),
        None => (declarations.len().checked_sub(1)).ok_or_else(|| format!("{file} has no FROM")),
    }?;
    resolver.predefine(declarations[target].name.as_deref());
    for instruction in heading {
        resolver
            .add_globals(instruction)
            .map_err(at(spec, instruction.line))?;
    }
    let config = resolver.stage(target)?.config.into_json();
    Ok(Script {
        stages: resolver
            .resolved
            .into_values()
            .map(|(_, steps)| steps)
            .collect(),
        args: resolver.args,
        config,
    })
}

/// Adds the file and the line to an error in the Dockerfile.
fn at(spec: &Dockerfile, line: usize) -> impl Fn(Error) -> Error {
    move |error| match error {
        Error::InvalidInput(problem) => Error::Dockerfile {
            file: display_name(spec, &spec.file),
            line,
            problem,
        },
        other => other,
    }
}

fn declare(stage: &[Instruction], index: usize) -> Result<Declaration<'_>, Error> {
    let from = &stage[0];
    let is_name = |name: &str| {
        name.starts_with(|c: char| c.is_ascii_alphabetic())
            && name
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
    };
    let (base, name) = match from.arguments.split_whitespace().collect::<Vec<_>>()[..] {
        _ if index == MAX_STAGES => {
            return Err(format!("a Dockerfile can have at most {MAX_STAGES} stages").into());
        }
        [base] => (base, None),
        [base, word, name] if word.eq_ignore_ascii_case("as") && is_name(name) => {
            (base, Some(name.to_lowercase()))
        }
        _ => {
            return Err(
                "write FROM IMAGE or FROM IMAGE AS NAME; a name starts with a letter".into(),
            );
        }
    };
    Ok(Declaration {
        from,
        base,
        name,
        body: &stage[1..],
    })
}

/// The name of a stage in the script.
fn stage_name(index: usize) -> String {
    format!("fleet-stage-{index}")
}

/// Resolves `path` against `directory`, without `.`, `..` and a trailing slash.
fn absolute(directory: &str, path: &str) -> String {
    let directory = if path.starts_with('/') { "" } else { directory };
    let mut parts = Vec::new();
    for part in directory.split('/').chain(path.split('/')) {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            _ => parts.push(part),
        }
    }
    format!("/{}", parts.join("/"))
}

impl Resolver<'_> {
    fn predefine(&mut self, target: Option<&str>) {
        let platform = format!("linux/{}", host_architecture());
        let parts = [
            ("PLATFORM", platform.as_str()),
            ("OS", "linux"),
            ("OSVERSION", ""),
            ("ARCH", host_architecture()),
            ("VARIANT", ""),
        ];
        let platforms = ["BUILD", "TARGET"]
            .into_iter()
            .flat_map(|side| parts.map(|(part, value)| (format!("{side}{part}"), value)));
        for (name, value) in platforms.chain([("TARGETSTAGE".into(), target.unwrap_or("default"))])
        {
            let given = self.environment.spec.args.get(&name);
            self.globals
                .insert(name, given.map_or(value, String::as_str).to_owned());
        }
    }

    fn add_globals(&mut self, instruction: &Instruction) -> Result<(), Error> {
        if instruction.keyword != "ARG" {
            return Err("only ARG can come before the first FROM".into());
        }
        for word in syntax::words(&instruction.arguments, self.escape) {
            let variable = self.argument(word, &self.globals)?;
            self.globals.extend(variable);
        }
        Ok(())
    }

    /// The variable that `ARG word` sets, if it has a value.
    fn argument(&self, word: &str, scope: &Variables) -> Result<Option<(String, String)>, Error> {
        let (name, default) = word
            .split_once('=')
            .map_or((word, None), |(a, b)| (a, Some(b)));
        let value = match (self.environment.spec.args.get(name), default) {
            _ if name.is_empty() => return Err("ARG needs a name before =".into()),
            (Some(given), _) => Some(given.clone()),
            (None, Some(default)) => Some(expand::word(default, self.escape, scope)?),
            (None, None) => self.globals.get(name).cloned(),
        };
        Ok(value.map(|value| (name.to_owned(), value)))
    }

    /// The last stage with this name among the first `count`.
    fn find(&self, name: &str, count: usize) -> Option<usize> {
        let name = Some(name.to_lowercase());
        self.declarations[..count]
            .iter()
            .rposition(|stage| stage.name == name)
    }

    /// Resolves a stage and those that it needs, and returns its state after the last instruction.
    fn stage(&mut self, index: usize) -> Result<State, Error> {
        if let Some((state, _)) = self.resolved.get(&index) {
            return Ok(state.clone());
        }
        let (spec, declaration) = (self.environment.spec, &self.declarations[index]);
        let from = declaration.from;
        let mut stage = self.start(index).map_err(at(spec, from.line))?;
        for trigger in stage.state.config.take_triggers() {
            let parsed = syntax::parse(&trigger).map_err(|error| {
                at(spec, from.line)(format!("ONBUILD of the base: {}", error.problem).into())
            })?;
            for mut instruction in parsed.instructions {
                instruction.line = from.line;
                self.apply(&mut stage, &instruction)
                    .map_err(at(spec, from.line))?;
            }
        }
        for instruction in declaration.body {
            self.apply(&mut stage, instruction)
                .map_err(at(spec, instruction.line))?;
        }
        self.resolved
            .insert(index, (stage.state.clone(), stage.steps));
        Ok(stage.state)
    }

    fn start(&mut self, index: usize) -> Result<Stage, Error> {
        let Declaration { from, base, .. } = self.declarations[index];
        if let Some(platform) = from.flag("platform") {
            self.check_platform(&expand::word(platform, self.escape, &self.globals)?)?;
        }
        let name = expand::word(base, self.escape, &self.globals)?;
        let (source, state) = match self.find(&name, index) {
            Some(parent) => (stage_name(parent), self.stage(parent)?),
            None if name.is_empty() => {
                return Err(
                    format!("{base} is empty; set it with ARG before the first FROM").into(),
                );
            }
            None if name == "scratch" => (name, State::of_image(&json!({}))),
            None => {
                let base = self.image(&name)?;
                (base.id, State::of_image(&base.config))
            }
        };
        let mut stage = Stage {
            index,
            state,
            steps: Vec::new(),
            has_cmd: false,
        };
        stage.push(from, format!("FROM {source} AS {}", stage_name(index)))?;
        Ok(stage)
    }

    fn check_platform(&self, platform: &str) -> Result<(), Error> {
        let lower = platform.to_lowercase();
        let architecture = lower
            .strip_prefix("linux/")
            .unwrap_or(&lower)
            .split('/')
            .next();
        let native = ["linux", host_architecture(), std::env::consts::ARCH];
        if native.contains(&architecture.unwrap_or_default()) {
            return Ok(());
        }
        Err(format!(
            "this node builds for linux/{}, not for {platform:?}; remove --platform",
            host_architecture()
        )
        .into())
    }

    fn image(&mut self, name: &str) -> Result<Base, Error> {
        if let Some(base) = self.images.get(name) {
            return Ok(base.clone());
        }
        fleet_images::check_reference(name).map_err(|error| error.to_string())?;
        let base = (self.environment.load)(name)?;
        self.images.insert(name.to_owned(), base.clone());
        Ok(base)
    }

    /// What the script calls the stage or the image of a `from` option.
    fn source(&mut self, stage: &Stage, name: &str) -> Result<String, Error> {
        if name.contains('$') {
            return Err(format!(
                "from={name} cannot contain a variable; add the stage `FROM {name} AS NAME` and use that name"
            )
            .into());
        }
        match name
            .parse()
            .ok()
            .or_else(|| self.find(name, self.declarations.len()))
        {
            Some(index) if index < stage.index => self.stage(index).map(|_| stage_name(index)),
            Some(_) => Err(format!("the stage {name} must be defined before this stage").into()),
            None => Ok(self.image(name)?.id),
        }
    }

    fn expand(&self, stage: &Stage, word: &str) -> Result<String, Error> {
        Ok(expand::word(word, self.escape, &stage.state.variables)?)
    }

    /// Fails unless buildah is at least of version `since`.
    fn require(&self, since: Version, feature: &str, remedy: &str) -> Result<(), Error> {
        if self.environment.version >= since {
            return Ok(());
        }
        Err(self.unsupported(feature, remedy))
    }

    fn unsupported(&self, feature: &str, remedy: &str) -> Error {
        Error::InvalidInput(format!(
            "{} does not support {feature}; {remedy}, or run a Docker engine with buildx on a worker that has `allow_privileged`",
            self.environment.version
        ))
    }

    /// An unused name in the directory for generated files.
    fn generated_name(&mut self) -> String {
        self.generated_paths += 1;
        self.generated_paths.to_string()
    }
}
