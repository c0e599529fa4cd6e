//! Lets the word `off` turn off a command that defines a flag for that.

use clap::Command;

use super::positionals::Line;
use super::synonyms::required_arguments;
use crate::args::{off_flag, takes_any_name};

/// Rewrites the arguments of `command` to the form that it defines.
pub(super) fn rewrite(command: &Command, mut line: Line) -> Line {
    let Some(flag) = off_flag(command).and_then(clap::Arg::get_long) else {
        return line;
    };
    let required = required_arguments(command);
    let has_only_word = line.count() == required + 1 && !takes_any_name(command);
    if has_only_word && line.take_last("off") {
        return line.with_first(format!("--{flag}"));
    }
    // Without an argument that `on` could be, it means what the command does anyway.
    if has_only_word && command.get_positionals().count() == required {
        line.take_last("on");
    }
    line
}
