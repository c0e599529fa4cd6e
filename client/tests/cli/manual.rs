//! The commands and manifests in the code blocks of the manual parse.

mod released;

use std::fs;
use std::path::{Path, PathBuf};

use fleet_client::{Exit, args, grammar};

use crate::repository::Repository;
use crate::run::fleet;

/// The first keys of examples that are not for fleet, but for CI systems.
const FOREIGN_KEYS: [&str; 2] = ["permissions", "id_tokens"];

/// The services and the resource that a part of a manifest can refer to.
const SERVICES: &str = "services: {web: {port: 80}, worker: {}, broker: {}}";
const QUEUE_WORKER: &str = "\
resources: {queue: {type: TYPE}}
services:
  worker:
    resources: [queue]
    scale:
      targets:
        external:
          - resource: queue
            averageValue: 1";

#[test]
fn the_commands_of_the_manual_parse() {
    let (mut checked, mut errors) = (0, Vec::new());
    for (path, page) in pages() {
        for words in commands(&page) {
            checked += 1;
            let error = parse(&words).err();
            errors.extend(error.map(|it| format!("{}: {words:?}: {it}", path.display())));
        }
    }
    assert!(errors.is_empty(), "{}", errors.join("\n"));
    assert!(checked > 100, "found only {checked} commands");
}

#[tokio::test]
async fn the_manifests_of_the_manual_parse() {
    let (mut checked, mut errors) = (0, Vec::new());
    for (path, page) in pages() {
        for example in yaml_examples(&page) {
            checked += 1;
            let error = check(&example).await.err();
            errors.extend(error.map(|it| format!("{}:\n{example}\n{it}", path.display())));
        }
    }
    assert!(errors.is_empty(), "{}", errors.join("\n"));
    assert!(checked > 15, "found only {checked} manifests");
}

#[tokio::test]
async fn mistakes_in_the_manual_are_found() {
    let page = "fleet is prose\n    a$ cat x | fleet env set > y # fleet z\n      output of fleet\n\
                ```console\n$ fleet ps && fleet deplyo\n```";
    let found = commands(page);
    assert_eq!(found, [vec!["env", "set"], vec!["ps"], vec!["deplyo"]]);
    assert!(parse(&found[1]).is_ok() && parse(&found[2]).is_err());
    for wrong in [
        "services: {web: {prot: 80}}",
        "scale: {count: many}",
        "timers: {a: {schedule: never, command: b, service: web}}",
        "services: {web: {x-fleet: {prot: 80}}}",
    ] {
        let examples = yaml_examples(&format!("```yaml\n{wrong}\n```\n"));
        assert!(check(&examples[0]).await.is_err(), "{wrong}");
    }
}

fn pages() -> Vec<(PathBuf, String)> {
    let directories = ["", "docs", "docs/guides", "docs/reference", "examples"];
    let entries = directories.map(|it| fs::read_dir(Path::new("..").join(it)).unwrap());
    let paths = entries.into_iter().flatten().map(|it| it.unwrap().path());
    paths
        .filter(|path| path.extension().is_some_and(|it| it == "md"))
        .map(|path| (path.clone(), fs::read_to_string(path).unwrap()))
        .collect()
}

/// Returns the arguments of each call of `fleet` in the indented and the fenced blocks of `page`.
fn commands(page: &str) -> Vec<Vec<String>> {
    let mut is_fenced = false;
    let code = page.lines().filter(|line| {
        is_fenced ^= line.starts_with("```");
        is_fenced || line.starts_with("    ")
    });
    let mut commands = Vec::new();
    // Output need not be valid for a shell.
    for words in code.filter_map(shlex::split) {
        let is_separator = |word: &String| word == "|" || word == "&&" || word.ends_with('$');
        for command in words.split(is_separator) {
            let mut words = command.iter().take_while(|it| !it.starts_with(['<', '>']));
            if words.next().is_some_and(|it| it == "fleet") {
                commands.push(words.cloned().collect());
            }
        }
    }
    commands
}

fn parse(words: &[String]) -> Result<(), String> {
    let canonical = grammar::canonical(words).map_err(|error| error.to_string())?;
    match args::parse(&canonical) {
        // clap also returns `--help` as an error, but prints it to standard output.
        Err(error) if error.use_stderr() => Err(error.to_string()),
        _ => Ok(()),
    }
}

/// Returns the YAML blocks of `page`, and the manifests that its commands write.
fn yaml_examples(page: &str) -> Vec<String> {
    let between = |start, end| {
        let blocks = page.split(start).skip(1);
        blocks.map(move |it| it.split_once(end).unwrap().0.to_owned())
    };
    let all = between("```yaml\n", "\n```").chain(between("fleet.yml <<'EOF'\n", "\nEOF"));
    all.filter(|it| !FOREIGN_KEYS.iter().any(|key| it.starts_with(key)))
        .collect()
}

async fn check(example: &str) -> Result<(), String> {
    if example.contains("x-fleet") {
        return check_compose_overlay(example).await;
    }
    let report = fleet_manifest::report("fleet.yml", &whole_manifest(example));
    let problems = report.errors.iter().chain(&report.warnings);
    match Vec::from_iter(problems.map(ToString::to_string)) {
        problems if problems.is_empty() => Ok(()),
        problems => Err(problems.join("\n")),
    }
}

/// Adds what an example leaves out.
fn whole_manifest(example: &str) -> String {
    let indented = |width| format!("\n{example}").replace('\n', &format!("\n{:width$}", ""));
    if example.starts_with("scale:") {
        format!("services:\n  web:{}", indented(4))
    } else if example.starts_with("query:") {
        let is_sql = example.contains("SELECT");
        QUEUE_WORKER.replace("TYPE", if is_sql { "postgres" } else { "redis" }) + &indented(12)
    } else if example.lines().any(|line| line.starts_with("services:")) {
        example.to_owned()
    } else {
        format!("{example}\n{SERVICES}")
    }
}

async fn check_compose_overlay(example: &str) -> Result<(), String> {
    let repository = Repository::new("one");
    let compose = "services: {web: {image: a, ports: ['80:3000']}, caddy: {image: b}}";
    fs::remove_file(repository.path().join("fleet.yml")).unwrap();
    repository.write(&[("compose.yaml", compose), ("compose.fleet.yaml", example)]);
    let outcome = fleet("check", &[]).directory(repository.path()).run().await;
    match outcome.exit {
        Exit::Done => Ok(()),
        _ => Err(outcome.errors),
    }
}
