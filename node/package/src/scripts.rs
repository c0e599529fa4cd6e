//! Finds scripts that cannot start: those with Windows line ends, and those that a command runs
//! although they are not executable. The kernel's errors for them do not name the cause.

use std::io::{BufRead as _, BufReader, Read as _};
use std::path::{Path, PathBuf};

use fleet_manifest::text::decode_lossy;

use crate::tree::{MAX_TEXT_BYTES, check_text_size};
use serde_json::Value;

use super::manifest::Manifest;
use super::report::{Report, join_paths};
use super::tree::{Content, Entries, Entry, normalize};

/// The kernel reads no more than this of a `#!` line.
const MAX_LINE_BYTES: u64 = 256;

/// The keys of a manifest that contain a command.
const COMMAND_KEYS: [&str; 4] = ["command", "entrypoint", "postStart", "preStop"];

pub(super) fn check(manifest: &Manifest, entries: &Entries, report: &mut Report) {
    let mut commands = Vec::new();
    manifest_commands(&manifest.value(), &mut commands);
    let mut recipes = commands.join("\n");
    for dockerfile in manifest.builds().iter().flat_map(|b| &b.dockerfile) {
        let mut bytes = Vec::new();
        if let Some(Entry::File(content)) = entries.get(dockerfile) {
            report
                .problems
                .extend(check_text_size(dockerfile, content.size()).err());
            // The check of all entries reports a file that cannot be opened.
            let _ = content
                .open()
                .map(|it| it.take(MAX_TEXT_BYTES).read_to_end(&mut bytes));
        }
        let text = decode_lossy(&bytes);
        commands.extend(dockerfile_commands(&text));
        recipes += &text;
    }
    let programs: Vec<_> = commands.iter().flat_map(|line| programs(line)).collect();
    let (mut with_crlf, mut not_executable) = (Vec::new(), Vec::new());
    for (path, entry) in entries {
        let Entry::File(content) = entry else {
            continue;
        };
        let is_run = programs.iter().any(|program| names(program, path));
        // Other interpreters accept CRLF if they are called by name.
        let is_relevant = is_run || path.extension().is_some_and(|end| end == "sh");
        let Some(line) = is_relevant.then(|| interpreter_line(content)).flatten() else {
            continue;
        };
        with_crlf.extend(line.ends_with(b"\r\n").then_some(path));
        not_executable.extend((is_run && !content.is_executable()).then_some(path));
    }
    // A build may repair the files itself.
    let converts = recipes.contains("dos2unix") || recipes.contains("s/\\r");
    if let Some(names) = join_paths(with_crlf).filter(|_| !converts) {
        report.warnings.push(format!(
            "scripts with Windows line ends (CRLF) do not run on Linux: {names}; save them with \
             LF, and add \"* text=auto eol=lf\" to .gitattributes"
        ));
    }
    if let Some(names) = join_paths(not_executable).filter(|_| !recipes.contains("chmod")) {
        report.warnings.push(format!(
            "a command runs scripts that are not executable: {names}; run chmod +x on them"
        ));
    }
}

fn interpreter_line(content: &Content) -> Option<Vec<u8>> {
    let mut line = Vec::new();
    let mut reader = BufReader::new(content.open().ok()?.take(MAX_LINE_BYTES));
    reader.read_until(b'\n', &mut line).ok()?;
    line.starts_with(b"#!").then_some(line)
}

/// Whether `program` can be the file at `path` of the source. The build context and the directory
/// in the image are unknown, so either path may have further parents.
fn names(program: &Path, path: &Path) -> bool {
    path.ends_with(program) || program.ends_with(path)
}

fn manifest_commands(value: &Value, commands: &mut Vec<String>) {
    for (key, value) in value.as_object().into_iter().flatten() {
        match COMMAND_KEYS.contains(&key.as_str()) {
            true => commands.extend(line(value)),
            false => manifest_commands(value, commands),
        }
    }
}

fn dockerfile_commands(text: &str) -> Vec<String> {
    let text = text.replace("\\\r\n", " ").replace("\\\n", " ");
    let instructions = text.lines().filter_map(|l| l.trim().split_once(' '));
    instructions
        .filter(|(name, _)| matches!(name.to_uppercase().as_str(), "RUN" | "CMD" | "ENTRYPOINT"))
        .filter_map(|(_, rest)| line(&serde_json::from_str(rest).unwrap_or(rest.into())))
        .collect()
}

/// Returns a shell line as it is, and of a list the program or the line after `-c`.
fn line(command: &Value) -> Option<String> {
    let line = match command {
        Value::Array(_) if command[1] == "-c" => &command[2],
        Value::Array(_) => &command[0],
        _ => command,
    };
    line.as_str().map(str::to_owned)
}

/// Returns the programs that a shell line runs by their path.
fn programs(line: &str) -> impl Iterator<Item = PathBuf> {
    line.split([';', '&', '|', '\n']).filter_map(|command| {
        let mut words = command.split_whitespace();
        let program = words.find(|word| !matches!(*word, "exec" | "env") && !word.contains('='))?;
        let path = normalize(Path::new(program.trim_start_matches('/')))?;
        (program.contains('/') && path.file_name().is_some()).then_some(path)
    })
}
