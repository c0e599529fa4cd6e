//! Decides whether the `ENTRYPOINT` of a Dockerfile runs the command that it gets as arguments.

use std::collections::BTreeMap;

use super::{directory::Directory, patterns::is_match};

/// Programs that run their arguments.
const WRAPPERS: [&str; 7] = [
    "catatonit",
    "docker-init",
    "dumb-init",
    "env",
    "init",
    "tini",
    "tini-static",
];

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Entrypoint {
    RunsCommand,
    IgnoresCommand,
    /// A script that is not in the source, and whose name suggests a wrapper.
    Unknown,
}

/// Returns the `ENTRYPOINT` of the last stage as it is written, and its behaviour.
pub(super) fn find(directory: &Directory, dockerfile: &str) -> Option<(String, Entrypoint)> {
    let text = dockerfile.replace("\\\r\n", " ").replace("\\\n", " ");
    let (mut stages, mut stage, mut entrypoint) = (BTreeMap::new(), None, None);
    let mut copies = Vec::new();
    for line in text.lines() {
        let (name, rest) = line
            .trim()
            .split_once(char::is_whitespace)
            .unwrap_or_default();
        let words: Vec<_> = rest
            .split_whitespace()
            .filter(|w| !w.starts_with("--"))
            .collect();
        match name.to_ascii_uppercase().as_str() {
            "FROM" => {
                stages.extend(stage.take().zip(entrypoint));
                let base = words.first().map(|base| base.to_lowercase());
                entrypoint = base.and_then(|base| stages.get(&base).copied());
                stage = words.get(2).map(|name| name.to_lowercase());
            }
            "ENTRYPOINT" => entrypoint = Some(rest.trim()),
            "COPY" | "ADD" => copies.push(words),
            _ => {}
        }
    }
    let entrypoint = entrypoint?;
    let behaviour = match serde_json::from_str::<Vec<String>>(entrypoint) {
        Ok(words) if words.concat().is_empty() => return None,
        Ok(words) => {
            let words: Vec<_> = words.iter().map(String::as_str).collect();
            behaviour(&words, &|path| script(directory, &copies, path))
        }
        // The shell form drops all arguments.
        Err(_) => Entrypoint::IgnoresCommand,
    };
    Some((entrypoint.to_owned(), behaviour))
}

fn behaviour(words: &[&str], script: &dyn Fn(&str) -> Option<String>) -> Entrypoint {
    let [program, rest @ ..] = words else {
        return Entrypoint::RunsCommand;
    };
    let options = rest
        .iter()
        .take_while(|w| w.starts_with('-') || w.contains('='));
    let operands = &rest[options.count()..];
    if let Some(text) = script(program) {
        return match passes_arguments_on(&text) {
            true => behaviour(rest, script),
            false => Entrypoint::IgnoresCommand,
        };
    }
    match (file_name(program), operands) {
        (name, _) if WRAPPERS.contains(&name) => behaviour(operands, script),
        ("sh" | "bash", [line, ..]) if passes_arguments_on(line) => Entrypoint::RunsCommand,
        ("sh" | "bash", [_, ..]) => behaviour(operands, script),
        ("bundle", ["exec"]) | ("pipenv" | "poetry" | "uv", ["run"]) => Entrypoint::RunsCommand,
        ("gosu" | "su-exec", [_, command @ ..]) => behaviour(command, script),
        (name, []) if name.contains("entrypoint") => Entrypoint::Unknown,
        _ => Entrypoint::IgnoresCommand,
    }
}

/// Whether a script runs its arguments as a command, not as the arguments of its own program.
fn passes_arguments_on(script: &str) -> bool {
    let wrappers = r"(exec|(\S*/)?(tini|dumb-init|env|--)|(gosu|su-exec) \S+|bundle exec|\w+ run)";
    let pattern = format!(r#"(?m)(^|;|&&|then|else)\s*({wrappers}\s+)*"?\$\{{?@\}}?"?\s*($|[;#])"#);
    is_match(&pattern, script)
}

/// Returns the text of the file of the source that has `path` in the image. `copies` has the
/// arguments of the `COPY` instructions.
fn script(directory: &Directory, copies: &[Vec<&str>], path: &str) -> Option<String> {
    let name = file_name(path);
    let mut candidates = Vec::new();
    for (target, sources) in copies.iter().filter_map(|words| words.split_last()) {
        for source in sources {
            if file_name(source) == name || file_name(target) == name {
                candidates.push((*source).to_owned());
            }
            candidates.push(format!("{source}/{name}"));
        }
    }
    candidates.extend(path.match_indices('/').map(|(at, _)| path[at..].to_owned()));
    candidates.push(path.to_owned());
    let mut candidates = candidates.iter().map(|path| path.trim_start_matches('/'));
    // A compiled program is no script.
    candidates
        .find(|path| directory.has(path))
        .map(|path| directory.text(path))
        .filter(|it| !it.contains('\0'))
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}
