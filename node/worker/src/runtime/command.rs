//! Converts the command of a manifest to the arguments of a process.
//!
//! A command is a list of words or a shell line. Words are executed directly, after `${NAME}` is
//! replaced from the environment of the process. Without a container, a line goes to `/bin/sh -c`.
//! A line that is one simple command runs as `exec <line>`, so that the program receives SIGTERM.
//! Without `exec`, the shell would exit on SIGTERM, and the program would be killed without its
//! grace period.

use std::collections::BTreeMap;

use fleet_model::manifest::{Run, interpolated};

use crate::error::RuntimeError;

/// Shell keywords and builtins, which `exec` cannot run.
const SHELL_WORDS: &[&str] = &[
    "!", ".", ":", "[", "alias", "break", "case", "cd", "command", "continue", "echo", "eval",
    "exec", "exit", "export", "false", "for", "function", "if", "printf", "pwd", "read", "return",
    "set", "shift", "source", "test", "time", "times", "trap", "true", "type", "ulimit", "umask",
    "unset", "until", "wait", "while", "{",
];

/// Returns the arguments of a process without a container. With `literal`, `${NAME}` in words is
/// not replaced.
pub(super) fn argv(
    command: &Run,
    literal: bool,
    environment: &BTreeMap<String, String>,
) -> Result<Vec<String>, RuntimeError> {
    match command {
        Run::Argv(words) if words.first().is_none_or(String::is_empty) => Err(empty()),
        Run::Argv(words) if literal => Ok(words.clone()),
        Run::Argv(words) => {
            let value = |name: &str| environment.get(name).map(String::as_str);
            let words = words.iter().map(|word| interpolated(word, value));
            Ok(words.collect())
        }
        Run::Shell(line) if line.trim().is_empty() => Err(empty()),
        Run::Shell(line) => {
            let line = line.trim();
            let line = if is_simple(line) {
                format!("exec {line}")
            } else {
                line.to_owned()
            };
            Ok(vec!["/bin/sh".into(), "-c".into(), line])
        }
    }
}

/// Returns the arguments for a container. An image may have no shell, so a line is split into words
/// here, and only `${NAME}`, `$PORT` and `$TIMER_INDEX` (the index among the parallel processes of
/// a scheduled command) are replaced. `literal` affects only a list of words, as in `argv`.
pub(super) fn words(
    command: &Run,
    literal: bool,
    environment: &BTreeMap<String, String>,
) -> Result<Vec<String>, RuntimeError> {
    let Run::Shell(line) = command else {
        return argv(command, literal, environment);
    };
    let mut braced = add_braces(line, "PORT");
    if environment
        .get("TIMER_INDEX")
        .is_some_and(|index| index.parse::<u32>().is_ok())
    {
        braced = add_braces(&braced, "TIMER_INDEX");
    }
    let words = shlex::split(&braced).ok_or_else(|| {
        RuntimeError::Permanent(format!(
            "the command {line:?} has an unclosed quote or ends with a backslash"
        ))
    })?;
    argv(&Run::Argv(words), false, environment)
}

/// Rewrites `$NAME` to `${NAME}`, so that it is replaced. Use it only for variables with numeric
/// values: other values could become code in a quoted `sh -c` script.
fn add_braces(line: &str, name: &str) -> String {
    let (bare, braced) = (format!("${name}"), format!("${{{name}}}"));
    let mut parts = line.split(&bare);
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |line, rest| {
        let longer_name = rest.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '_');
        line + if longer_name {
            bare.as_str()
        } else {
            braced.as_str()
        } + rest
    })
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
    let texts = match command {
        Run::Shell(line) => std::slice::from_ref(line),
        Run::Argv(words) => words,
    };
    // `add_braces` distinguishes `$PORT` from longer names such as `$PORT_5000`.
    texts
        .iter()
        .any(|text| add_braces(text, "PORT").contains("${PORT}"))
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
    fn a_line_for_a_container_gets_its_port_without_a_shell() {
        let environment = [("PORT".to_owned(), "80".to_owned())].into();
        let line = Run::Shell("serve -b \":$PORT\" $PORTS $PORT".into());
        assert_eq!(
            words(&line, false, &environment).unwrap(),
            ["serve", "-b", ":80", "$PORTS", "80"]
        );
    }

    #[test]
    fn a_line_for_a_container_gets_its_timer_index() {
        let environment = [("TIMER_INDEX".to_owned(), "2".to_owned())].into();
        let line = Run::Shell("work --shard=$TIMER_INDEX".into());
        assert_eq!(
            words(&line, false, &environment).unwrap(),
            ["work", "--shard=2"]
        );
    }

    #[test]
    fn words_are_interpolated_and_an_empty_command_is_rejected() {
        let environment = [("PORT".to_owned(), "80 $A".to_owned())].into();
        let words = ["a b", "$PORT", "--port=${PORT}", "${NONE}"].map(String::from);
        let filled = argv(&Run::Argv(words.to_vec()), false, &environment).unwrap();
        assert_eq!(filled, ["a b", "$PORT", "--port=80 $A", ""]);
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
