//! Converts the command of a manifest to the arguments of a process.
//!
//! Without a container, a line always goes to the shell. A line that is one simple command runs as
//! `exec <line>`, so that the program is the main process, whose exit status is reported.

use std::{collections::BTreeMap, path::Path};

use fleet_model::manifest::{Run, SHELL};

use crate::error::RuntimeError;

/// Shell keywords and builtins, which `exec` cannot run.
const SHELL_WORDS: &[&str] = &[
    "!", ".", ":", "[", "alias", "break", "case", "cd", "command", "continue", "echo", "eval",
    "exec", "exit", "export", "false", "for", "function", "if", "printf", "pwd", "read", "return",
    "set", "shift", "source", "test", "time", "times", "trap", "true", "type", "ulimit", "umask",
    "unset", "until", "wait", "while", "{",
];

/// Returns the arguments of a process without a container. With `literal`, variables in a list of
/// words are not replaced.
pub(super) fn argv(
    command: &Run,
    literal: bool,
    environment: &BTreeMap<String, String>,
) -> Result<Vec<String>, RuntimeError> {
    match command {
        Run::Shell(line) if !line.trim().is_empty() => {
            let line = line.trim();
            let exec = if is_simple(line) { "exec " } else { "" };
            Ok(vec![SHELL.into(), "-c".into(), format!("{exec}{line}")])
        }
        _ => after_entrypoint(&[], command, literal, environment),
    }
}

/// Like [`argv`], for a container.
pub(super) fn after_entrypoint(
    entrypoint: &[String],
    command: &Run,
    literal: bool,
    environment: &BTreeMap<String, String>,
) -> Result<Vec<String>, RuntimeError> {
    let argv = match command {
        Run::Argv(words) if literal => [entrypoint, words].concat(),
        _ => command
            .arguments(entrypoint, |name| environment.get(name).map(String::as_str))
            .map_err(|error| RuntimeError::Permanent(error.to_string()))?,
    };
    match argv.get(entrypoint.len()).is_none_or(String::is_empty) {
        true => Err(empty()),
        false => Ok(argv),
    }
}

/// Fails if the command of a plain process starts with a script that the kernel cannot execute. The
/// shell would only report that the script was not found.
pub(super) fn check_script(command: &Run, directory: &Path) -> Result<(), RuntimeError> {
    let text = command.to_string();
    let mut words = text
        .split([' ', '\t', '\n', ';'])
        .filter(|word| !word.is_empty());
    match words.find(|word| *word != "exec") {
        Some(name) if name.contains('/') && !name.starts_with('/') => {
            fleet_container::check_script(directory, name)
                .map_err(|error| RuntimeError::Permanent(error.to_string()))
        }
        _ => Ok(()),
    }
}

pub(super) fn empty() -> RuntimeError {
    RuntimeError::Permanent("the command is empty".into())
}

/// Returns whether the line is one program with arguments: no second command, assignment or
/// builtin. A quoted operator gives a false negative, which only omits the `exec`.
fn is_simple(line: &str) -> bool {
    let first = line.split_whitespace().next().unwrap_or_default();
    let has_operator = line.contains([';', '&', '|', '\n', '(', ')', '`', '#']);
    !has_operator && !first.contains(['=', '<', '>']) && !SHELL_WORDS.contains(&first)
}

/// Whether the command refers to `$PORT`. If so, it is assumed to listen on the assigned port, and
/// fleet need not redirect its `bind` call from the manifest's fixed port.
pub(super) fn uses_port(command: &Run) -> bool {
    command.names().any(|name| name == "PORT")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn only_simple_lines_are_prefixed_with_exec() {
        for (line, want) in [
            ("bin/server --port $PORT", "exec bin/server --port $PORT"),
            ("  python3 app.py  ", "exec python3 app.py"),
            ("app > /dev/null", "exec app > /dev/null"),
            ("cd www && ./run", "cd www && ./run"),
            ("A=1 app", "A=1 app"),
            ("exec app", "exec app"),
            ("app; other", "app; other"),
            ("app | tee log", "app | tee log"),
            ("if true\nthen app\nfi", "if true\nthen app\nfi"),
            ("app $(date)", "app $(date)"),
        ] {
            let argv = argv(&Run::Shell(line.into()), false, &BTreeMap::new()).unwrap();
            assert_eq!(argv, ["/bin/sh", "-c", want]);
        }
    }

    #[test]
    fn a_script_that_cannot_be_executed_is_explained() {
        let directory = tempfile::tempdir().unwrap();
        for (first_line, problem) in [
            ("#!/bin/sh\n", None),
            ("#!/bin/sh\r\n", Some("CRLF")),
            ("#!/usr/bin/env sh\r\n", Some("CRLF")),
            ("#!/absent/sh\n", Some("needs the interpreter")),
        ] {
            std::fs::write(directory.path().join("start"), first_line).unwrap();
            let result = check_script(&Run::Shell("exec ./start -v".into()), directory.path());
            let message = result.err().map(|error| error.to_string());
            assert_eq!(message.is_some(), problem.is_some(), "{message:?}");
            assert!(
                message
                    .zip(problem)
                    .is_none_or(|(it, word)| it.contains(word))
            );
        }
    }

    #[test]
    fn an_import_that_deletes_is_refused_by_a_server_without_an_adapter() {
        use fleet_model::data::resource::engine::{Engine, Tool};
        for (engine, option, adapter, runs) in [
            (Engine::Mysql, "--replace", "", false),
            (Engine::Mariadb, "", "", false),
            (Engine::Mysql, "--replace", "{}", true),
            (Engine::Postgres, "--replace", "", false),
            (Engine::Postgres, "", "{}", true),
            (Engine::Redis, "--replace", "", true),
        ] {
            let words = engine.tool(Tool::Import).unwrap();
            let mut command = std::process::Command::new(&words[0]);
            command.args(&words[1..]).arg(option);
            command.env("FLEET_SCRIPT", "do_import() { echo ran; }");
            command.envs((!adapter.is_empty()).then_some(("FLEET_ADAPTER", adapter)));
            let output = command.output().unwrap();
            assert_eq!(output.status.success(), runs, "{engine:?} {option}");
            assert_eq!(output.stdout == b"ran\n", runs);
        }
    }

    #[test]
    fn a_literal_list_keeps_its_variables_and_an_empty_command_is_rejected() {
        let environment = [("PORT".to_owned(), "80".to_owned())].into();
        let list = Run::Argv(vec!["a".into(), "${PORT}".into()]);
        assert_eq!(argv(&list, false, &environment).unwrap(), ["a", "80"]);
        assert_eq!(argv(&list, true, &environment).unwrap(), ["a", "${PORT}"]);
        for empty in [
            Run::Shell(" \n".into()),
            Run::Argv(vec![]),
            Run::Argv(vec![String::new()]),
        ] {
            assert!(matches!(
                argv(&empty, false, &environment),
                Err(RuntimeError::Permanent(_))
            ));
        }
    }
}
