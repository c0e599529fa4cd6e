//! Adds two examples to each help page.

use clap::Command;

use crate::settings::SETTINGS;

/// A line with the words of a command, then its examples, indented.
const EXAMPLES: &str = include_str!("examples.txt");

pub(super) fn add(root: Command) -> Command {
    let mut text = EXAMPLES.to_owned();
    for setting in SETTINGS {
        let (verb, [first, second]) = (setting.verb, setting.examples);
        text += &format!("fleet env {verb}\n  fleet env {first}\n  fleet env {second}\n");
    }
    let mut entries: Vec<(&str, Vec<&str>)> = Vec::new();
    for line in text.lines() {
        match entries.last_mut() {
            Some((_, examples)) if line.starts_with(' ') => examples.push(line),
            _ => entries.push((line, Vec::new())),
        }
    }
    add_recursively(root, "fleet", &entries)
}

/// Adds the examples to `command` and its subcommands. `path` is the words that name `command`, and
/// each entry is such a path with its examples.
fn add_recursively(command: Command, path: &str, entries: &[(&str, Vec<&str>)]) -> Command {
    let own_entry = entries.iter().find(|(name, _)| *name == path);
    let examples = own_entry
        .map(|(_, examples)| examples.clone())
        .unwrap_or_else(|| {
            // A command without an entry shows examples of its first two subcommands.
            let prefix = format!("{path} ");
            let verbs = entries.iter().filter(|(name, _)| name.starts_with(&prefix));
            let mut examples: Vec<_> = verbs.map(|(_, examples)| examples).collect();
            examples.truncate(2);
            let examples_per_verb = if examples.len() == 1 { 2 } else { 1 };
            examples
                .into_iter()
                .flat_map(|all| all.iter().copied().take(examples_per_verb))
                .collect()
        });
    let notes = command.get_after_help().map(|notes| format!("{notes}\n\n"));
    let text = format!(
        "{}Examples:\n{}",
        notes.unwrap_or_default(),
        examples.join("\n")
    );
    command.after_help(text).mut_subcommands(|verb| {
        // `fleet env` stands for both `envs` (environments) and `vars` (variables).
        let name = match verb.get_name() {
            "envs" | "vars" => "env",
            name => name,
        };
        let path = match (path, name) {
            // Both `envs list` and `vars list` would get the path `fleet env list`. Only `vars
            // list` has flags; its examples are under `fleet vars`.
            ("fleet env", "list") if verb.get_arguments().next().is_some() => "fleet vars".into(),
            _ => format!("{path} {name}"),
        };
        add_recursively(verb, &path, entries)
    })
}
