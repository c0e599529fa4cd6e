//! `env edit`: opens the variables in the user's editor and sends the changes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use fleet_package::ScratchDirectory;
use fleet_proto::v1::{ChangeVariablesResponse, SetVariablesRequest};

use super::{asked, begin, finish, send, text};
use crate::args::ChangeOptions;
use crate::dotenv;
use crate::failure::Failure;
use crate::session::Session;

pub(super) async fn run(session: &mut Session, change: ChangeOptions) -> Result<(), Failure> {
    let editor = session.surroundings.variable("EDITOR");
    let editor = editor.unwrap_or("vi").to_owned();
    let before: BTreeMap<String, String> = asked(session, change.release.clone())
        .await?
        .variables
        .into_iter()
        .collect();
    let (text, kept) = written(&before);
    let directory = ScratchDirectory::create()?;
    let file = directory.path().join("variables.env");
    ScratchDirectory::write(&file, &text)?;
    edit(&editor, &file)?;
    let answer = match sent(session, &before, kept, &file, &change).await {
        Ok(answer) => answer,
        Err(failure) => {
            directory.keep();
            return Err(kept_at(&file, failure));
        }
    };
    // Remove the file with the secrets before the promotion, which can take long.
    drop(directory);
    match answer {
        Some(answer) => finish(session, answer, change).await,
        None => {
            session.console.line("Nothing was changed")?;
            session
                .console
                .document(&serde_json::json!({ "changed": false }))
        }
    }
}

/// Sends the changes in the file. Returns `None` if there are none.
async fn sent(
    session: &mut Session,
    before: &BTreeMap<String, String>,
    kept: BTreeMap<String, String>,
    file: &Path,
    change: &ChangeOptions,
) -> Result<Option<ChangeVariablesResponse>, Failure> {
    let edited = std::fs::read_to_string(file)
        .map_err(|error| Failure::failed(format!("cannot read what was edited: {error}")))?;
    let mut after = text::lines(&mut session.console, &edited)?;
    for (name, value) in kept {
        after.entry(name).or_insert(value);
    }
    let Some(mut command) = difference(before, after) else {
        return Ok(None);
    };
    let touched: BTreeSet<&str> = command
        .variables
        .keys()
        .chain(&command.unset)
        .map(String::as_str)
        .collect();
    let names: Vec<&str> = touched.into_iter().collect();
    let step = format!("Setting {}... ", names.join(", "));
    begin(session, &mut command, change).await?;
    send(session, command, &step).await.map(Some)
}

/// Adds the path of the edited file to the hint.
fn kept_at(file: &Path, mut failure: Failure) -> Failure {
    let place = format!("your text is kept in {}", file.display());
    failure.hint = Some(match failure.printed_hint() {
        Some(hint) => format!("{hint}; {place}"),
        None => place,
    });
    failure
}

/// Returns the text to edit, and the multi-line variables, which cannot be edited.
fn written(variables: &BTreeMap<String, String>) -> (String, BTreeMap<String, String>) {
    let mut text = String::new();
    let mut kept = BTreeMap::new();
    for (name, value) in variables {
        if value.contains(['\n', '\r']) {
            text.push_str(&format!("# {name} has several lines and stays as it is\n"));
            kept.insert(name.clone(), value.clone());
        } else {
            text.push_str(&dotenv::line(name, value));
        }
    }
    (text, kept)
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
        ..SetVariablesRequest::default()
    })
}

/// Runs the editor. The command is split at spaces (`code --wait`) and run without a shell, so no
/// part of a path or value can be executed.
fn edit(editor: &str, file: &Path) -> Result<(), Failure> {
    let mut words = editor.split_whitespace();
    let program = words
        .next()
        .ok_or_else(|| Failure::usage("EDITOR is empty"))?;
    let ended = Command::new(program)
        .args(words)
        .arg(file)
        .status()
        .map_err(|error| {
            Failure::failed(format!("cannot run the editor {program}: {error}"))
                .hint("EDITOR names the one to run")
        })?;
    if ended.success() {
        return Ok(());
    }
    Err(Failure::failed(format!(
        "the editor ended with {ended}: nothing was changed"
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
    fn only_what_changed_is_sent() {
        let before = variables(&[("A", "1"), ("B", "2"), ("C", "x\ny")]);
        let (text, kept) = written(&before);
        assert_eq!(text, "A=1\nB=2\n# C has several lines and stays as it is\n");
        assert_eq!(kept, variables(&[("C", "x\ny")]));
        assert_eq!(difference(&before, before.clone()), None);

        let sent = difference(
            &before,
            variables(&[("A", "9"), ("C", "x\ny"), ("D", "$(id)")]),
        );
        let sent = sent.unwrap();
        assert_eq!(
            sent.variables.into_iter().collect::<BTreeMap<_, _>>(),
            variables(&[("A", "9"), ("D", "$(id)")])
        );
        assert_eq!(sent.unset, ["B"]);
    }
}
