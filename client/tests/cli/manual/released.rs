//! The commands that the manual of a release has shown still parse (docs/formats.md).

use std::collections::BTreeSet;
use std::{env, fs};

use super::{pages, parse};

/// One command on each line, without the word `fleet`.
const RECORD: &str = "../cluster-tests/compat/interface/commands.txt";

/// Values for the placeholders of the manual that are not valid themselves.
const SAMPLES: [(&str, &str); 6] = [
    ("ENV", "prod"),
    ("RELEASE", "abcdef1"),
    ("TIME", "5m"),
    ("N", "2"),
    ("SIZE", "2G"),
    ("PORT", "8080"),
];

#[test]
fn the_commands_of_released_manuals_parse() {
    let record = fs::read_to_string(RECORD).unwrap();
    let mut lines: BTreeSet<String> = record.lines().map(str::to_owned).collect();
    if env::var_os("RECORD_COMMANDS").is_some() {
        for (_, page) in pages() {
            lines.extend(shown_commands(&page));
        }
        fs::write(RECORD, Vec::from_iter(lines.clone()).join("\n") + "\n").unwrap();
    }
    let mut errors = Vec::new();
    for line in &lines {
        if let Err(error) = parse(&shlex::split(line).unwrap()) {
            errors.push(format!("fleet {line}: {error}"));
        }
    }
    assert!(errors.is_empty(), "{}", errors.join("\n"));
    assert!(lines.len() > 300, "found only {} commands", lines.len());
}

/// Returns the complete commands in the code blocks and code spans of `page`, and the aliases in the
/// rows of the command reference.
fn shown_commands(page: &str) -> Vec<String> {
    let mut candidates = Vec::new();
    let mut prose = String::new();
    let mut is_fenced = false;
    let page = page.replace("\\\n", " ");
    for line in page.lines() {
        let is_fence = line.starts_with("```");
        is_fenced ^= is_fence;
        if is_fence || is_fenced || line.starts_with("    ") {
            candidates.extend(line.split("fleet ").skip(1));
            continue;
        }
        prose.extend([line, " "]);
        if let Some((_, aliases)) = line.split_once(". Alias") {
            candidates.extend(code_spans(aliases));
        }
    }
    candidates.extend(code_spans(&prose).filter_map(|span| span.strip_prefix("fleet ")));
    candidates
        .into_iter()
        .filter_map(complete_command)
        .collect()
}

fn code_spans(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// Returns `None` for output, and for a command that the text names without its arguments.
fn complete_command(text: &str) -> Option<String> {
    let mut words = Vec::new();
    for word in shlex::split(text)? {
        if word.starts_with(['|', '&', ';', '<', '>', '[']) {
            break;
        }
        let sample = SAMPLES.iter().find(|(placeholder, _)| *placeholder == word);
        words.push(sample.map_or(word, |(_, value)| (*value).to_owned()));
    }
    parse(&words).ok()?;
    shlex::try_join(words.iter().map(String::as_str)).ok()
}
