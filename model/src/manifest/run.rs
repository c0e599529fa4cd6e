//! A command in the manifest, such as the `command` of a service, and the arguments that run it.

mod line;
mod references;
#[cfg(test)]
mod tests;

use std::fmt;

use fleet_wire::Wire;

pub use self::line::UnclosedQuote;
use self::{
    line::{Line, Syntax},
    references::Lookup,
};

/// The shell that runs a command line.
pub const SHELL: &str = "/bin/sh";

/// The file names of the POSIX shells.
pub const SHELLS: [&str; 6] = ["sh", "ash", "bash", "dash", "ksh", "zsh"];

/// A command to run.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum Run {
    /// A command line, as for a shell.
    #[wire(1)]
    Shell(String),
    /// An argument list, executed without a shell.
    #[wire(2)]
    Argv(#[wire(1)] Vec<String>),
}

/// The parts of a line that a shell may not run as they were meant.
#[derive(Debug)]
pub struct ShellHazards {
    /// The first word of a continued line that becomes a command of its own.
    pub continuation: Option<String>,
    /// The name after an `&` that ends the command inside a word.
    pub cut_parameter: Option<String>,
    /// The variables that become empty if they are not set.
    pub required_names: Vec<String>,
}

impl Run {
    /// Returns the arguments that run it after `entrypoint`. `value` returns a variable of the
    /// process. A reference to a variable that is not set stays as it is written.
    ///
    /// A line gets a shell only if it needs one, because an image may have none, and because its
    /// words may be options of `entrypoint`.
    ///
    /// # Errors
    /// If a line cannot be split into words.
    pub fn arguments<'a>(
        &self,
        entrypoint: &[String],
        value: impl Fn(&str) -> Option<&'a str>,
    ) -> Result<Vec<String>, UnclosedQuote> {
        let own = match self {
            Self::Argv(words) => expand_list(words, &value),
            Self::Shell(text) => {
                let line = Line::parse(text, !entrypoint.is_empty())?;
                let words = line.words();
                match line.syntax {
                    // `ENTRYPOINT ["sh", "-c"]` takes the whole line as one argument.
                    _ if script_index(entrypoint) == Some(entrypoint.len()) => match &words[..] {
                        [_] if line.syntax == Syntax::Words => words,
                        _ => vec![text.clone()],
                    },
                    Syntax::Script => vec![SHELL.into(), "-c".into(), text.clone()],
                    _ if script_index(&words).is_some() => expand_list(&words, &value),
                    Syntax::Words => {
                        let shell = shell_index(&words);
                        [
                            line.expand(shell, &value),
                            expand_list(&words[shell..], &value),
                        ]
                        .concat()
                    }
                    Syntax::Substitutions => {
                        let script = match entrypoint {
                            // The line may itself be an entrypoint, which a command follows.
                            [] => format!("exec {} \"$@\"", line.on_one_line()),
                            _ => format!("exec \"$@\" {}", line.on_one_line()),
                        };
                        let shell = [SHELL, "-c", &script, "sh"].map(String::from);
                        return Ok([&shell, entrypoint].concat());
                    }
                }
            }
        };
        Ok([entrypoint, &own].concat())
    }

    /// Returns the variables that it may refer to, in any of the forms `$NAME`, `${NAME}` and
    /// `${NAME:-default}`.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        let texts = match self {
            Self::Shell(line) => std::slice::from_ref(line),
            Self::Argv(words) => words.as_slice(),
        };
        texts.iter().flat_map(|text| references::names(text))
    }

    /// Examines a line that fleet gives to a shell. `entrypoint` is `None` for a plain process.
    #[must_use]
    pub fn shell_hazards(&self, entrypoint: Option<&[String]>) -> Option<ShellHazards> {
        let Self::Shell(text) = self else { return None };
        let line = Line::parse(text, entrypoint.is_some_and(|it| !it.is_empty())).ok()?;
        let is_whole = line.syntax == Syntax::Script
            || entrypoint.is_none_or(|it| script_index(it) == Some(it.len()));
        // An entrypoint can set variables before it starts the shell.
        let is_first = !is_whole || entrypoint.is_none_or(<[String]>::is_empty);
        (is_whole || line.syntax == Syntax::Substitutions).then(|| ShellHazards {
            continuation: line.continuation().filter(|_| is_whole),
            cut_parameter: line.cut_parameter().filter(|_| is_whole),
            required_names: if is_first {
                line.required_names()
            } else {
                Vec::new()
            },
        })
    }

    /// Returns a word of a line that a shell would expand as a pattern of paths, but that
    /// [`Self::arguments`] passes on unchanged. Programs such as `java` expand patterns themselves.
    #[must_use]
    pub fn unexpanded_pattern(&self) -> Option<String> {
        let Self::Shell(text) = self else { return None };
        Line::parse(text, true).ok()?.pattern()
    }
}

/// Whether `entrypoint` is a shell whose script does not use further arguments, as the shell form
/// of `ENTRYPOINT` is.
#[must_use]
pub fn ignores_arguments(entrypoint: &[String]) -> bool {
    let script = script_index(entrypoint).and_then(|index| entrypoint.get(index));
    let uses = ["$@", "$*", "$0", "$1", "${@", "${*", "${0", "${1"];
    script.is_some_and(|script| !uses.iter().any(|parameter| script.contains(parameter)))
}

fn expand_list(words: &[String], value: Lookup<'_, '_>) -> Vec<String> {
    let shell = shell_index(words);
    let script = script_index(&words[shell..]).map(|index| shell + index);
    let expand = |(index, word): (usize, &String)| match script == Some(index) {
        true => references::expand_script(word, value),
        false => references::expand(word, value),
    };
    words.iter().enumerate().map(expand).collect()
}

/// Returns the position of a shell with `-c`, as in `tini -- sh -c …`, or else the number of words.
fn shell_index(words: &[String]) -> usize {
    let found = (0..words.len()).find(|at| script_index(&words[*at..]).is_some());
    found.unwrap_or(words.len())
}

/// If `words` start a shell with `-c`, returns the position of its script.
fn script_index(words: &[String]) -> Option<usize> {
    let program = words.first()?.rsplit('/').next()?;
    if !SHELLS.contains(&program) {
        return None;
    }
    let is_c =
        |word: &String| word.starts_with('-') && !word.starts_with("--") && word.contains('c');
    let is_option = |word: &&String| word.starts_with('-') || *word == "pipefail";
    let option = words[1..].iter().take_while(is_option).position(is_c)?;
    Some(option + 2)
}

impl fmt::Display for Run {
    /// For display only: arguments are joined with spaces and not quoted.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Shell(line) => f.write_str(line),
            Self::Argv(words) => f.write_str(&words.join(" ")),
        }
    }
}
