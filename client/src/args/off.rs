//! The word `off`, which turns anything off. A command takes it as the value of its last argument,
//! or has a flag that the grammar puts in its place.

use clap::{Arg, Command};

/// The flags that turn something off. New commands take the word instead.
const FLAGS: [&str; 3] = ["off", "unset", "undo"];

/// Returns the flag of a command that stands for `off`.
pub(crate) fn off_flag(command: &Command) -> Option<&Arg> {
    let is_off = |it: &&Arg| it.get_long().is_some_and(|long| FLAGS.contains(&long));
    command.get_arguments().find(is_off)
}

/// Returns whether `off` is a valid name for an argument, so that only `--off` turns the command off.
pub(crate) fn takes_any_name(command: &Command) -> bool {
    command.get_positionals().any(|it| it.get_id() == "branch")
}

pub(crate) fn is_off(text: &str) -> bool {
    text.eq_ignore_ascii_case("off")
}

/// Makes the help pages of `command` and its subcommands show the word in place of the flag.
pub(super) fn show_as_word(command: Command) -> Command {
    let command = command.mut_subcommands(show_as_word);
    let Some(flag) = off_flag(&command)
        .filter(|_| !takes_any_name(&command))
        .cloned()
    else {
        return command;
    };
    let help = |it: &Arg| it.get_help().map(ToString::to_string);
    let (about, long) = (help(&flag), flag.get_long().unwrap_or_default());
    let about = format!("{} [alias: --{long}]", about.unwrap_or_default());
    let is_optional = |it: &Arg| it.is_positional() && !it.is_required_set();
    let has_optional = command.get_arguments().any(is_optional);
    let command = command.mut_args(|it| match it {
        _ if it.get_id() == flag.get_id() => it.hide(true),
        _ if is_optional(&it) => {
            let name = it.get_id().as_str().to_uppercase();
            let own = help(&it).map(|own| own + ". ").unwrap_or_default();
            let text = format!("{own}off: {about}");
            it.value_name(format!("{name}|off")).help(text)
        }
        _ => it,
    });
    if has_optional {
        return command;
    }
    // The grammar has replaced a valid word with the flag.
    let refuse = |_: &str| Err::<String, _>("expected off, before any --");
    let word = Arg::new("switch").value_name("off").value_parser(refuse);
    command.arg(word.help(about))
}
