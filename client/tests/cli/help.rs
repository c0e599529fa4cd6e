//! The layout and the examples of the help pages.

use fleet_client::{args, grammar};

use crate::run::fleet;

/// Returns the command that a line runs, as its help page names it.
fn command_of(words: &[String]) -> Result<String, String> {
    let canonical = grammar::canonical(words).map_err(|error| error.to_string())?;
    let argv = ["fleet".to_owned()].into_iter().chain(canonical);
    let root = match args::tree().try_get_matches_from(argv) {
        Ok(matches) => matches,
        Err(error) => return Err(error.to_string()),
    };
    let verbs = std::iter::successors(root.subcommand(), |(_, matches)| matches.subcommand());
    let path = verbs.map(|(name, _)| name).collect::<Vec<_>>().join(" ");
    // The parser splits the user's `env` into `envs` (environments) and `vars` (variables).
    Ok(path.replace("envs ", "env ").replace("vars ", "env "))
}

#[tokio::test]
async fn every_page_has_own_flags_first_and_two_examples_of_its_command() {
    let mut pending = vec![(String::new(), args::tree())];
    while let Some((path, command)) = pending.pop() {
        for verb in command.get_subcommands().filter(|verb| !verb.is_hide_set()) {
            let path = format!("{path} {}", verb.get_name());
            pending.push((path.trim().to_owned(), verb.clone()));
        }
        // The first page of `fleet` itself has only the common commands.
        let words = if path.is_empty() {
            "help --all".to_owned()
        } else {
            format!("{path} --help")
        };
        let page = fleet(&words, &[]).run().await.output;
        let (_, flags) = page.split_once("\nOptions:\n").expect(&path);
        let (own, global) = flags.split_once("\nGlobal options:\n").expect(&path);
        // `--rack` serves as an example of a global flag.
        assert!(
            !own.contains("--rack") && global.contains("--rack"),
            "{page}"
        );
        for flag in command.get_arguments() {
            if let (Some(long), false) =
                (flag.get_long(), flag.is_hide_set() || flag.is_global_set())
            {
                assert!(own.contains(&format!("--{long}")), "{page}");
            }
        }
        let (_, examples) = page.split_once("\nExamples:\n").expect(&path);
        let examples: Vec<_> = examples.lines().collect();
        assert!(examples.len() == 2 && examples[0] != examples[1], "{page}");
        let expected = match path.as_str() {
            "rollback" => "releases rollback",
            path => path,
        };
        for example in examples {
            let words = shlex::split(example.split(['<', '>']).next().unwrap()).unwrap();
            let found = command_of(&words[1..]).unwrap_or_else(|why| panic!("{example}: {why}"));
            let is_verb = command.has_subcommands() && found.starts_with(expected);
            assert!(
                found == expected || is_verb,
                "{path}: {example} runs {found}"
            );
        }
    }
}

/// Returns the sorted names of the commands that help pages list.
fn listed_commands() -> Vec<String> {
    let root = args::tree();
    let listed = root.get_subcommands().filter(|it| !it.is_hide_set());
    let mut names = Vec::from_iter(listed.map(|it| it.get_name().to_owned()));
    names.sort();
    names
}

#[tokio::test]
async fn the_help_names_every_command_on_one_screen() {
    let page = fleet("--help", &[]).terminal().run().await.output;
    // The prompt of the shell takes the 24th line.
    assert!(page.lines().count() <= 23, "{page}");
    assert!(page.lines().all(|line| line.len() <= 80), "{page}");
    let paragraphs = Vec::from_iter(page.split("\n\n"));
    let words = |line| Vec::from_iter(str::split_whitespace(line));
    let daily = paragraphs[2].lines().map(|line| words(line)[0]);
    let others = paragraphs[3]
        .lines()
        .flat_map(|line| words(line).split_off(1));
    let mut names = Vec::from_iter(daily.chain(others));
    assert_eq!(names[0], "deploy");
    // All their verbs are aliases.
    names.extend(["database", "release"]);
    names.sort_unstable();
    assert_eq!(names, listed_commands());

    assert_eq!(fleet("help", &[]).terminal().run().await.output, page);
    assert_eq!(fleet("--help", &[]).run().await.output, page);
    assert_eq!(fleet("-a shop -h", &[]).run().await.output, page);
}

#[tokio::test]
async fn the_help_with_all_describes_every_command() {
    let page = fleet("help --all", &[]).run().await.output;
    let (_, list) = page.split_once("\nCommands:\n").unwrap();
    let rows = list.lines().take_while(|line| !line.is_empty());
    let rows = rows.filter_map(|line| line.strip_prefix("  "));
    let mut names = Vec::from_iter(rows.map(|row| row.trim().split_once("  ").expect(row).0));
    names.sort_unstable();
    assert_eq!(names, listed_commands());

    assert_eq!(fleet("help --all", &[]).terminal().run().await.output, page);
}
