//! A form that works with one command works with all. The rules are checked for every command of the
//! tree, with the first example of its help page.

use std::cell::RefCell;

use clap::{Arg, Command, FromArgMatches as _};
use fleet_client::{args, grammar};

const SYNONYMS: &[&[&str]] = &[
    &["list", "ls"],
    &["create", "add", "new"],
    &["remove", "delete", "destroy", "rm"],
    &["describe", "info", "show", "status", "inspect"],
];

thread_local! {
    /// `args::parse` would build the tree for each of the many lines.
    static PARSER: RefCell<Command> = RefCell::new(args::tree().no_binary_name(true));
}

/// A command that can be run.
struct Subject<'a> {
    path: Vec<&'a str>,
    parent: &'a Command,
    command: &'a Command,
    /// The words of the example after `path`.
    arguments: Vec<String>,
}

/// Checks a command, and returns the number of forms that it has tried.
type Rule = fn(&Subject) -> usize;

#[test]
fn every_command_follows_the_rules() {
    let rules: [(Rule, usize); 6] = [
        (verbs, 150),
        (nouns, 120),
        (confirmation_and_waiting, 800),
        (units, 25),
        (switches, 25),
        (environment_flag, 30),
    ];
    let mut root = args::tree();
    root.build();
    let subjects = subjects(&root, &[]);
    for (index, (rule, at_least)) in rules.into_iter().enumerate() {
        let checked: usize = subjects.iter().map(rule).sum();
        assert!(checked >= at_least, "rule {index} checked {checked} forms");
    }
}

fn subjects<'a>(parent: &'a Command, path: &[&'a str]) -> Vec<Subject<'a>> {
    let mut all = Vec::new();
    for command in parent.get_subcommands().filter(|it| !it.is_hide_set()) {
        let path = [path, &[command.get_name()]].concat();
        all.extend(subjects(command, &path));
        let help = command.get_after_help().unwrap().to_string();
        let prefix = format!("  fleet {} ", path.join(" "));
        let example = help.lines().find_map(|it| it.strip_prefix(&prefix));
        let example = example.unwrap_or_default().split(['<', '>']).next();
        if !command.has_subcommands() {
            let arguments = shlex::split(example.unwrap()).unwrap();
            all.push(Subject {
                path,
                parent,
                command,
                arguments,
            });
        }
    }
    // The examples of `env varnish` show its other name.
    all.retain(|it| it.path != ["env", "varnish"]);
    all
}

/// Parses a line. Returns its canonical words without the global options.
#[track_caller]
fn meaning(path: &[&str], arguments: &[String]) -> (Vec<String>, args::Globals) {
    let path = path.iter().map(|it| (*it).to_owned());
    let line = Vec::from_iter(path.chain(arguments.iter().cloned()));
    let words = grammar::canonical(&line).unwrap_or_else(|it| panic!("{line:?}: {it}"));
    let matches = PARSER.with_borrow_mut(|it| it.try_get_matches_from_mut(&words));
    let cli = matches.and_then(|it| args::Cli::from_arg_matches(&it));
    let cli = cli.unwrap_or_else(|it| panic!("{line:?}: {it}"));
    let own = words.into_iter().skip_while(|it| it.starts_with('-'));
    (own.collect(), cli.globals)
}

impl Subject<'_> {
    /// Asserts that another line means the same as the example.
    #[track_caller]
    fn equals(&self, path: &[&str], arguments: &[String]) -> args::Globals {
        let (words, globals) = meaning(path, arguments);
        assert_eq!(words, meaning(&self.path, &self.arguments).0, "{path:?}");
        globals
    }

    fn own_arguments(&self) -> impl Iterator<Item = &Arg> {
        let all = self.command.get_arguments();
        all.filter(|it| !it.is_global_set() && !it.is_hide_set())
    }

    #[track_caller]
    fn has_no_flag(&self, names: &[&str]) {
        for long in self.own_arguments().filter_map(Arg::get_long) {
            assert!(!names.contains(&long), "{:?} has --{long}", self.path);
        }
    }
}

fn is_named(argument: &Arg, name: &str) -> bool {
    let names = argument.get_value_names().unwrap_or_default();
    names.iter().any(|it| it.split('|').any(|it| it == name))
}

fn accepts(argument: &Arg, value: &str) -> bool {
    let alone = Arg::new("value")
        .value_parser(argument.get_value_parser().clone())
        .ignore_case(argument.is_ignore_case_set());
    let command = Command::new("test").arg(alone);
    command.try_get_matches_from(["test", value]).is_ok()
}

fn verbs(it: &Subject) -> usize {
    let (verb, nouns) = it.path.split_last().unwrap();
    // Any other word after `cluster backup` is its file.
    if nouns.is_empty() || nouns == ["cluster", "backup"] {
        return 0;
    }
    let row = SYNONYMS.iter().filter(|row| row.contains(verb));
    let others = row.flat_map(|row| row.iter());
    let others = others.filter(|other| it.parent.find_subcommand(other).is_none());
    // `cluster add` suggests `node add`, and an environment can have the name `ls`.
    let paths = others.map(|other| [nouns, &[other]].concat());
    let paths =
        Vec::from_iter(paths.filter(|path| *path != ["cluster", "add"] && *path != ["env", "ls"]));
    for path in &paths {
        it.equals(path, &it.arguments);
    }
    paths.len()
}

fn nouns(it: &Subject) -> usize {
    let noun = it.path[0];
    let other = match noun {
        // Both numbers are commands, or there is only one.
        "release" | "releases" | "builds" | "log" | "config" => return 0,
        "env" | "ps" | "access" | "kept" | "canary" => return 0,
        _ if it.path.len() == 1 => return 0,
        "registries" => "registry".to_owned(),
        _ => noun
            .strip_suffix('s')
            .map_or(format!("{noun}s"), str::to_owned),
    };
    it.equals(&[&[&*other], &it.path[1..]].concat(), &it.arguments);
    1
}

fn confirmation_and_waiting(it: &Subject) -> usize {
    it.has_no_flag(&["yes", "no-confirm", "auto-confirm", "no-wait"]);
    let with = |flag: &str| it.equals(&it.path, &[&[flag.to_owned()], &*it.arguments].concat());
    for flag in ["--yes", "-y", "--no-confirm"] {
        assert!(with(flag).no_confirm, "{:?} {flag}", it.path);
    }
    assert!(with("--no-wait").no_wait, "{:?}", it.path);
    4
}

fn units(it: &Subject) -> usize {
    let mut checked = 0;
    for argument in it.own_arguments() {
        let place = (&it.path, argument.get_id());
        for unit in ["SECONDS", "MINUTES", "HOURS", "DAYS", "MIB", "GIB"] {
            assert!(!is_named(argument, unit), "{place:?} must be TIME or SIZE");
        }
        for (name, values) in [("TIME", ["7d", "48h"]), ("SIZE", ["2G", "512Mi"])] {
            if is_named(argument, name) {
                assert!(values.iter().all(|it| accepts(argument, it)), "{place:?}");
                checked += 1;
            }
        }
    }
    checked
}

fn switches(it: &Subject) -> usize {
    // A branch can have the name `off`.
    if it.path == ["env", "track"] {
        return 0;
    }
    it.has_no_flag(&["off", "unset", "undo", "disable"]);
    let mut checked = 0;
    for argument in it.own_arguments() {
        let place = (&it.path, argument.get_id());
        assert!(!is_named(argument, "OFF"), "{place:?} must show off");
        if !is_named(argument, "off") {
            continue;
        }
        checked += 1;
        let Some(index) = argument.get_index() else {
            let words = ["off", "OFF"];
            assert!(words.iter().all(|it| accepts(argument, it)), "{place:?}");
            continue;
        };
        let [word, upper] = ["off", "OFF"].map(|word| {
            let arguments = [&it.arguments[..index - 1], &[word.to_owned()]].concat();
            meaning(&it.path, &arguments).0.join(" ").to_lowercase()
        });
        assert_eq!(word, upper);
    }
    checked
}

fn environment_flag(it: &Subject) -> usize {
    let first = it.command.get_positionals().next();
    let first = first.filter(|it| it.is_required_set() && is_named(it, "ENV"));
    if first.is_none() {
        return 0;
    }
    let (name, rest) = it.arguments.split_first().unwrap();
    let arguments = [rest, &["-e".to_owned(), name.clone()]].concat();
    // `log view` has an optional environment, and reads `-e` itself.
    let globals = match it.path[..] {
        ["log", "view"] => meaning(&it.path, &arguments).1,
        _ => it.equals(&it.path, &arguments),
    };
    assert_eq!(globals.env.as_ref(), Some(name));
    1
}
