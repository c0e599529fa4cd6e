//! Workarounds that span the stages of a Dockerfile: their names and their volumes.

use std::collections::BTreeMap;

use super::Version;
use crate::build::syntax::{self, Instruction};
use crate::log;

/// The first version of buildah that keeps what `RUN` writes to a volume.
const KEEPS_VOLUME_WRITES: Version = Version(1, 37, 0);

/// The stage names that the Dockerfile has declared so far. BuildKit ignores their case; buildah
/// does not.
#[derive(Default)]
pub(super) struct StageNames(Vec<String>);

impl StageNames {
    pub(super) fn add(&mut self, instruction: &Instruction) {
        if let Some((_, Some(name))) = base_and_name(instruction) {
            self.0.push(name.to_owned());
        }
    }

    /// Returns the declared spelling if `name` is a stage, and otherwise `name`.
    pub(super) fn declared_spelling<'a>(&'a self, name: &'a str) -> &'a str {
        let declared = self.0.iter().find(|known| known.eq_ignore_ascii_case(name));
        declared.map_or(name, String::as_str)
    }

    /// Returns `flag` with each stage name in it spelled as in its `FROM` line.
    pub(super) fn with_declared_spellings(&self, flag: &str) -> String {
        let options = flag.split(',').map(|option| match option.rsplit_once('=') {
            Some((key @ ("--from" | "--mount=from" | "from"), name)) => {
                format!("{key}={}", self.declared_spelling(name))
            }
            _ => option.to_owned(),
        });
        options.collect::<Vec<_>>().join(",")
    }
}

/// For `FROM base AS name`, returns the base and the name of the stage.
fn base_and_name(instruction: &Instruction) -> Option<(&str, Option<&str>)> {
    let mut words = instruction.arguments.split_whitespace();
    (instruction.keyword == "FROM").then_some((words.next()?, words.nth(1)))
}

/// Whether a `FROM` may refer to a stage through a variable. buildah would skip that stage as
/// unused.
pub(super) fn has_variable_base(text: &str) -> bool {
    let mut names = Vec::<&str>::new();
    let instructions = syntax::parse(text);
    instructions
        .iter()
        .filter_map(base_and_name)
        .any(|(base, name)| {
            let found = base
                .split_once('$')
                .is_some_and(|(prefix, _)| names.iter().any(|name| name.starts_with(prefix)));
            names.extend(name);
            found
        })
}

/// Moves each `VOLUME` that precedes a `RUN` to the end of the target stage, or drops it if that
/// stage does not inherit it, so that an older buildah keeps what `RUN` writes there. `text` is the
/// original Dockerfile, and `lines` is its rewritten form with the same line numbers.
pub(super) fn defer_volumes(
    text: &str,
    version: Version,
    target: Option<&str>,
    lines: &mut Vec<String>,
) {
    if version >= KEEPS_VOLUME_WRITES {
        return;
    }
    let instructions = syntax::parse(text);
    let last_run = instructions.iter().rposition(|step| step.keyword == "RUN");
    let mut by_stage = BTreeMap::new();
    let (mut stage, mut volumes, mut end) = (None, Vec::new(), lines.len());
    for (index, instruction) in instructions.iter().enumerate() {
        if let Some((base, name)) = base_and_name(instruction) {
            if target.is_some() && stage == target {
                end = instruction.lines.start;
                break;
            }
            by_stage.insert(stage.unwrap_or_default().to_lowercase(), volumes);
            volumes = by_stage
                .get(&base.to_lowercase())
                .cloned()
                .unwrap_or_default();
            stage = name;
        } else if instruction.keyword == "VOLUME" && Some(index) < last_run {
            volumes.push(format!("VOLUME {}", instruction.arguments));
            lines[instruction.lines.clone()].fill(String::new());
        }
    }
    lines.splice(end..end, volumes);
}

/// Warns about the `volumes` of a built image that come from its base image. [`defer_volumes`]
/// cannot move those, so buildah discards what `RUN` writes to them.
pub(crate) fn warn_of_base_volumes(text: &str, version: Version, volumes: &[String]) {
    let instructions = syntax::parse(text);
    if version >= KEEPS_VOLUME_WRITES || !instructions.iter().any(|step| step.keyword == "RUN") {
        return;
    }
    for volume in volumes {
        let declares = |step: &Instruction| {
            step.keyword == "VOLUME" && step.arguments.split([' ', '"']).any(|path| path == volume)
        };
        if !instructions.iter().any(declares) {
            log(format_args!(
                "warning: {version} discards what RUN writes to {volume} if it is a volume of the base image; use COPY or {KEEPS_VOLUME_WRITES} or later"
            ));
        }
    }
}
