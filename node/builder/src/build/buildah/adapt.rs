//! Rewrites the Dockerfile syntax that the installed buildah lacks. Syntax that cannot be rewritten
//! causes an error with its line number.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use sha2::{Digest as _, Sha256};

use super::{Version, stages};
use crate::build::inputs::display_name;
use crate::build::syntax::{self, Instruction};
use crate::error::Error;
use crate::{Dockerfile, cache};

/// Heredocs exist since 1.33, but some distributions removed them and early releases have bugs.
const HEREDOCS_SINCE: Version = Version(1, 39, 0);
const LINK_FLAG_SINCE: Version = Version(1, 41, 0);
/// The first version that supports secrets as variables and detects changes in all kinds of bind
/// mounts.
const COMPLETE_MOUNTS_SINCE: Version = Version(1, 44, 0);
const KEEPS_MOUNT_TARGETS_SINCE: Version = Version(1, 31, 0);
/// A directory that exists only during `RUN` and contains `root`, a link to `/`. Versions of
/// buildah before [`KEEPS_MOUNT_TARGETS_SINCE`] delete each mount target after the step, including
/// the image's files in it. They do not delete a target whose path goes through this link.
pub(super) const ROOT_LINK_DIR: &str = "/dev/.fleet";
const KEYWORDS: &str = "ADD ARG CMD COPY ENTRYPOINT ENV EXPOSE FROM HEALTHCHECK LABEL MAINTAINER \
    ONBUILD RUN SHELL STOPSIGNAL USER VOLUME WORKDIR";
const FLAGS_SINCE: [(&str, Version); 4] = [
    ("--network", Version(1, 30, 0)),
    ("--checksum", Version(1, 33, 0)),
    ("--exclude", Version(1, 38, 0)),
    ("--parents", Version(1, 40, 0)),
];

pub(crate) struct AdaptedDockerfile {
    pub text: String,
    /// The stage to build, spelled as in `text`.
    pub target: Option<String>,
    /// Whether `text` differs from the original, or a `FROM` may name a stage through a variable,
    /// which buildah would skip as unused.
    pub needs_workaround: bool,
    pub warnings: Vec<String>,
}

struct Adapter<'a> {
    context: &'a Path,
    version: Version,
    /// The name of the current stage in lower case, or empty if it has none.
    stage: String,
    /// The working directory of each stage. A path is relative if it depends on the base image.
    workdirs: BTreeMap<String, PathBuf>,
    warnings: Vec<String>,
}

pub(crate) fn adapt(
    spec: &Dockerfile,
    text: &str,
    version: Version,
) -> Result<AdaptedDockerfile, Error> {
    let mut adapter = Adapter {
        context: &spec.context,
        version,
        stage: String::new(),
        workdirs: BTreeMap::new(),
        warnings: Vec::new(),
    };
    let mut lines: Vec<_> = text.lines().map(str::to_owned).collect();
    let mut names = stages::StageNames::default();
    for instruction in syntax::parse(text) {
        adapter.track_workdir(&instruction);
        let rewritten =
            adapter
                .rewrite(&instruction, &names)
                .map_err(|problem| Error::Dockerfile {
                    file: display_name(spec, &spec.file),
                    line: instruction.lines.start + 1,
                    problem,
                })?;
        names.add(&instruction);
        if let Some(rewritten) = rewritten {
            let lines = &mut lines[instruction.lines];
            lines.fill(String::new());
            lines[0] = rewritten;
        }
    }
    let target = spec
        .target
        .as_deref()
        .map(|name| names.declared_spelling(name));
    stages::defer_volumes(text, version, target, &mut lines);
    Ok(AdaptedDockerfile {
        text: lines.join("\n") + "\n",
        target: target.map(str::to_owned),
        needs_workaround: text.lines().ne(&lines) || stages::has_variable_base(text),
        warnings: adapter.warnings,
    })
}

impl Adapter<'_> {
    fn track_workdir(&mut self, instruction: &Instruction) {
        if instruction.keyword == "FROM" {
            let arguments = instruction.arguments.to_lowercase();
            let mut words = arguments.split_whitespace();
            let inherited = words
                .next()
                .and_then(|base| self.workdirs.get(base))
                .cloned();
            self.stage = words.nth(1).unwrap_or_default().to_owned();
            self.workdirs
                .insert(self.stage.clone(), inherited.unwrap_or_default());
        } else if instruction.keyword == "WORKDIR" {
            let workdir = self.workdirs.entry(self.stage.clone()).or_default();
            workdir.push(instruction.arguments.trim_matches('"'));
        }
    }

    /// Returns the rewritten instruction, or `None` if it needs no change.
    fn rewrite(
        &mut self,
        instruction: &Instruction,
        names: &stages::StageNames,
    ) -> Result<Option<String>, String> {
        // Check the keyword here, because buildah does so only after it has run all earlier steps.
        let keyword = &instruction.keyword;
        if !KEYWORDS.split(' ').any(|known| known == keyword) {
            return Err(format!(
                "unknown instruction {keyword:.40}; check its spelling and the end of the line above"
            ));
        }
        if let Some(delimiter) = &instruction.missing_delimiter {
            return Err(format!(
                "the heredoc does not end; add a line with {delimiter}"
            ));
        }
        let mut flags = Vec::new();
        for flag in &instruction.flags {
            let flag = &names.with_declared_spellings(flag);
            let (name, value) = flag.split_once('=').unwrap_or((flag, ""));
            let too_new = FLAGS_SINCE
                .iter()
                .any(|(known, since)| name == *known && self.version < *since);
            match (name, value) {
                // These flags can be dropped: `--link` affects only caching, and the host network
                // is the default.
                ("--link", _) if self.version < LINK_FLAG_SINCE => {}
                ("--network", "host" | "default") if too_new => {}
                ("--mount", _) if self.version < COMPLETE_MOUNTS_SINCE => {
                    flags.push(self.mount(value)?)
                }
                ("--chmod", _) if value.contains(['+', '-', '=']) && !value.contains('$') => {
                    return Err(self.unsupported("a symbolic --chmod", "use an octal mode"));
                }
                _ if too_new || matches!(name, "--security" | "--keep-git-dir") => {
                    let feature = format!("{} {name}", instruction.keyword);
                    return Err(self.unsupported(&feature, "remove the option"));
                }
                // The flag is dropped, because fleet does not use this health check interval.
                ("--start-interval", _) => {}
                _ => flags.push(flag.clone()),
            }
        }
        let mut rest = vec![instruction.arguments.clone()];
        if keyword == "FROM" {
            let base = syntax::split_word(&instruction.arguments).0;
            rest[0].replace_range(..base.len(), names.declared_spelling(base));
        }
        rest.extend_from_slice(&instruction.heredoc_lines);
        let rest = if rest.len() > 1 && self.version < HEREDOCS_SINCE {
            self.inline_heredocs(&instruction.keyword, &rest)?
        } else if flags != instruction.flags || rest[0] != instruction.arguments {
            rest.join("\n")
        } else {
            return Ok(None);
        };
        flags.push(rest);
        Ok(Some(format!("{} {}", instruction.keyword, flags.join(" "))))
    }

    /// Turns the arguments of `RUN` and the heredoc lines after them into a one-line shell command.
    fn inline_heredocs(&self, keyword: &str, lines: &[String]) -> Result<String, String> {
        let script = match lines {
            [opener, body @ .., _] if syntax::split_word(opener).1.is_empty() => body.join("\n"),
            _ => lines.join("\n"),
        };
        if keyword != "RUN" || script.starts_with("#!") {
            let feature = format!("this heredoc in {keyword}");
            return Err(self.unsupported(&feature, "move the text to a file"));
        }
        let escaped = script
            .replace('\\', r"\\")
            .replace('\n', r"\n")
            .replace('\'', r"'\''");
        Ok(format!(r#"eval "$(printf %b '{escaped}')""#))
    }

    /// Returns the `--mount` flag with this value, rewritten for the installed buildah.
    fn mount(&mut self, value: &str) -> Result<String, String> {
        let (mut kind, mut source, mut from_stage) = (None, "", false);
        let mut target = None;
        let mut options = Vec::new();
        for option in value.split(',') {
            let (name, value) = option.split_once('=').unwrap_or((option, ""));
            let mut option = option.to_owned();
            match name {
                "type" => kind = Some(value),
                "source" | "src" => source = value,
                "from" => from_stage = true,
                "required" if value.is_empty() => option += "=true",
                "env" => {
                    return Err(self.unsupported("a secret with env=", "read it from /run/secrets"));
                }
                // The option is dropped: steps run one at a time anyway, and buildah does not
                // release all of its locks.
                "sharing" => continue,
                "target" | "dst" | "destination" => {
                    target = Some(value);
                    option = format!("{name}={}", self.mount_target(value)?);
                }
                _ => {}
            }
            options.push(option);
        }
        if let Some(target) = target
            && self.version < KEEPS_MOUNT_TARGETS_SINCE
            && !matches!(kind, Some("cache" | "tmpfs"))
        {
            self.warnings.push(format!(
                "warning: if the mount target {target} does not exist, {} leaves it in the image, empty",
                self.version
            ));
        }
        if kind.is_none() {
            options.insert(0, "type=bind".to_owned());
        }
        if matches!(kind, None | Some("bind")) {
            // buildah would reuse a cached step although the mounted files changed. So their hash
            // is added as `consistency`, an option that buildah ignores but includes in the cache
            // key. If the files cannot be hashed, the current time is used, so the step always
            // runs.
            let mut hash = Sha256::new();
            if from_stage || self.hash_source(source, &mut hash).is_err() {
                hash.update(format!("{:?}", SystemTime::now()));
            }
            options.push(format!("consistency={:.16x}", hash.finalize()));
        }
        Ok(format!("--mount={}", options.join(",")))
    }

    fn mount_target(&self, value: &str) -> Result<String, String> {
        let mut target = value.to_owned();
        if !value.starts_with(['/', '$', '"', '\'']) {
            let workdir = self
                .workdirs
                .get(&self.stage)
                .filter(|path| path.is_absolute());
            let workdir = workdir.ok_or_else(|| {
                self.unsupported("a relative mount target", "use an absolute path")
            })?;
            target = workdir.join(value).display().to_string();
        }
        if self.version < KEEPS_MOUNT_TARGETS_SINCE {
            target = format!("{ROOT_LINK_DIR}/root{target}");
        }
        Ok(target)
    }

    fn hash_source(&self, source: &str, hash: &mut Sha256) -> io::Result<()> {
        let context = self.context.canonicalize()?;
        let mut pending = vec![
            context
                .join(source.trim_start_matches('/'))
                .canonicalize()?,
        ];
        while let Some(path) = pending.pop() {
            let name = path.strip_prefix(&context).map_err(io::Error::other)?;
            let metadata = path.symlink_metadata()?;
            hash.update(format!(
                "{:?}",
                (name, metadata.mode(), fs::read_link(&path).ok())
            ));
            if metadata.is_dir() {
                pending.extend(cache::list(&path)?);
            } else if metadata.is_file() {
                io::copy(&mut File::open(&path)?, hash)?;
            }
        }
        Ok(())
    }

    fn unsupported(&self, feature: &str, remedy: &str) -> String {
        format!(
            "{} does not support {feature}; {remedy}, or run a Docker engine with buildx on the worker",
            self.version
        )
    }
}
