//! `env edit`: opens the variables in the user's editor and sends the changes.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::process::Command;

use fleet_package::scratch_directory;
use fleet_proto::v1::{ChangeVariablesResponse, SetVariablesRequest};

use super::{fetch, finish, send, text};
use crate::args::ChangeOptions;
use crate::commands::pending::{self, Base};
use crate::failure::{Failure, Result};
use crate::local_file::read_text;
use crate::session::Session;
use fleet_manifest::dotenv;

/// More than the variables of any environment, also in UTF-16.
const MAX_BYTES: u64 = 128 << 20;

pub(super) async fn run(session: &mut Session, change: ChangeOptions) -> Result {
    let editor = session.invocation.variable("EDITOR");
    let editor = editor.unwrap_or("vi").to_owned();
    let before = fetch(session, change.release.clone(), true)
        .await?
        .variables;
    let (text, multi_line) = editable_text(&before);
    // A directory, so that the swap files of the editor are private and removed too.
    let directory = scratch_directory()?;
    let file = directory.path().join("variables.env");
    let mut options = File::options();
    let created = options.write(true).create_new(true).mode(0o600).open(&file);
    created
        .and_then(|mut created| created.write_all(text.as_bytes()))
        .map_err(|error| Failure::unwritable(&file, &error))?;
    edit(&editor, &file)?;
    let response = match send_changes(session, &before, multi_line, &file, &change).await {
        Ok(response) => response,
        Err(failure) => {
            drop(directory.keep());
            return Err(with_path_hint(&file, failure));
        }
    };
    // Remove the file with the secrets before `finish`, which may deploy the change and take long.
    drop(directory);
    match response {
        Some((response, base)) => finish(session, response, base, change).await,
        None => {
            session.console.line("Nothing was changed")?;
            session
                .console
                .print_json(&serde_json::json!({ "changed": false }))
        }
    }
}

/// Sends the changes in the file. Returns `None` if there are none.
async fn send_changes(
    session: &mut Session,
    before: &BTreeMap<String, String>,
    multi_line: BTreeMap<String, String>,
    file: &Path,
    change: &ChangeOptions,
) -> Result<Option<(ChangeVariablesResponse, Option<Base>)>> {
    let edited = read_text(file, MAX_BYTES)?;
    let mut after = text::parse_dotenv(&mut session.console, &edited)?;
    for (name, value) in multi_line {
        after.entry(name).or_insert(value);
    }
    let Some(request) = difference(before, after) else {
        return Ok(None);
    };
    let base = pending::before_variables(session, change.promote).await?;
    Ok(Some((send(session, request, change).await?, base)))
}

fn with_path_hint(file: &Path, mut failure: Failure) -> Failure {
    let place = format!("your text is kept in {}", file.display());
    failure.hint = Some(match failure.printed_hint() {
        Some(hint) => format!("{hint}; {place}"),
        None => place,
    });
    failure
}

/// Returns the text to edit, and the multi-line variables, which cannot be edited.
fn editable_text(variables: &BTreeMap<String, String>) -> (String, BTreeMap<String, String>) {
    let mut text = String::new();
    let mut multi_line = BTreeMap::new();
    for (name, value) in variables {
        if value.contains(['\n', '\r']) {
            text.push_str(&format!(
                "# {name} has several lines and cannot be edited here\n"
            ));
            multi_line.insert(name.clone(), value.clone());
        } else {
            text.push_str(&dotenv::line(name, value));
        }
    }
    (text, multi_line)
}

/// Returns the changes from `before` to `after`, if any. Sending only these preserves concurrent
/// changes by other users.
fn difference(
    before: &BTreeMap<String, String>,
    after: BTreeMap<String, String>,
) -> Option<SetVariablesRequest> {
    let unset: Vec<String> = before
        .keys()
        .filter(|name| !after.contains_key(*name))
        .cloned()
        .collect();
    let variables: BTreeMap<String, String> = after
        .into_iter()
        .filter(|(name, value)| before.get(name) != Some(value))
        .collect();
    (!unset.is_empty() || !variables.is_empty()).then(|| SetVariablesRequest {
        variables,
        unset,
        skip_reserved: true,
        ..SetVariablesRequest::default()
    })
}

/// Runs the editor. The command is split at spaces (`code --wait`) and run without a shell, so no
/// part of a path or value can be executed.
fn edit(editor: &str, file: &Path) -> Result {
    let mut words = editor.split_whitespace();
    let program = words
        .next()
        .ok_or_else(|| Failure::usage("EDITOR is empty"))?;
    let exit_status = Command::new(program)
        .args(words)
        .arg(file)
        .status()
        .map_err(|error| {
            Failure::failed(format!("cannot run the editor {program}: {error}"))
                .hint("set EDITOR to the program to run")
        })?;
    if exit_status.success() {
        return Ok(());
    }
    Err(Failure::failed(format!(
        "the editor ended with {exit_status}: nothing was changed"
    )))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn variables(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        let owned = pairs.iter().map(|(k, v)| ((*k).into(), (*v).into()));
        owned.collect()
    }

    #[test]
    fn only_changes_are_sent() {
        let before = variables(&[("A", "1"), ("B", "2"), ("C", "x\ny")]);
        let (text, multi_line) = editable_text(&before);
        assert_eq!(
            text,
            "A=1\nB=2\n# C has several lines and cannot be edited here\n"
        );
        assert_eq!(multi_line, variables(&[("C", "x\ny")]));
        assert_eq!(difference(&before, before.clone()), None);

        let request = difference(
            &before,
            variables(&[("A", "9"), ("C", "x\ny"), ("D", "$(id)")]),
        );
        let request = request.unwrap();
        assert_eq!(
            request.variables.into_iter().collect::<BTreeMap<_, _>>(),
            variables(&[("A", "9"), ("D", "$(id)")])
        );
        assert_eq!(request.unset, ["B"]);
    }
}
