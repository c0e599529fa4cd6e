//! The help page of `fleet` itself. clap writes the pages of the commands.

use clap::Command;

use crate::args::tree;

/// The commands of every day, with descriptions that fit in 80 columns.
const DAILY: &[(&str, &str)] = &[
    ("deploy", "Build this directory and roll it out"),
    ("status", "Show all apps and current problems"),
    ("logs", "Print the output of an app; -f follows it"),
    (
        "env",
        "Set variables (env set) and manage environments (env list)",
    ),
    ("ps", "List what runs"),
    ("run", "Run a one-off command"),
    ("scale", "Show or change the counts of services"),
    ("rollback", "Return to an earlier release"),
];

/// The other commands, by task.
#[rustfmt::skip]
const TASKS: &[(&str, &str)] = &[
    ("Apps", "apps init check test services restart timers config configs"),
    ("Releases", "build builds releases promote plan canary preview registries"),
    ("Observe", "dashboard why problems top metrics events log report notifications"),
    ("Connect", "exec attach cp proxy context login logout whoami"),
    ("Traffic", "domains cert whitelist balancers"),
    ("Data", "resources volumes snapshot kept"),
    ("Team", "user robot access token key sso trust audit"),
    ("System", "cluster node version completion"),
];

/// The commands whose verbs are all aliases. Only the full page lists them.
const ALIASES: (&str, &str) = ("Aliases", "release database");

const USAGE: &str = "Usage: fleet [OPTIONS] <COMMAND>";

/// Returns the page if the canonical `words` ask for it.
pub(crate) fn page(words: &[String]) -> Option<String> {
    let has = |flag: &str| words.iter().any(|word| word == flag);
    let asks_help = has("--help") || has("-h");
    if !asks_help || !words.iter().all(|word| word.starts_with('-')) {
        return None;
    }
    let root = tree();
    let about = root.get_about().map(ToString::to_string)?;
    let body = if has("--all") { full(root) } else { summary() };
    Some(format!("{about}\n\n{USAGE}\n{body}"))
}

/// Names the commands within 24 lines of 80 columns.
fn summary() -> String {
    let row = |(name, text): &(&str, &str)| format!("  {name:<10}{text}\n");
    let [daily, tasks] = [DAILY, TASKS].map(|rows| String::from_iter(rows.iter().map(row)));
    format!(
        "\n{daily}\n{tasks}\nfleet help COMMAND explains one command; fleet help --all describes all.\n"
    )
}

/// Describes every command and the global options.
fn full(root: Command) -> String {
    let daily = ("Every day", Vec::from_iter(DAILY.iter().map(|row| row.0)));
    let tasks = TASKS
        .iter()
        .chain([&ALIASES])
        .map(|(task, names)| (*task, Vec::from_iter(names.split(' '))));
    let mut text = "\nCommands:\n".to_owned();
    for (task, names) in [daily].into_iter().chain(tasks) {
        text += &format!(" {task}\n");
        for name in names {
            let about = root.find_subcommand(name).and_then(Command::get_about);
            let about = about.map(ToString::to_string).unwrap_or_default();
            text += &format!("  {name:<15}{about}\n");
        }
    }
    let mut options = root
        .mut_subcommands(|command| command.hide(true))
        .help_template("{all-args}{after-help}");
    format!("{text}\n{}", options.render_help())
}
