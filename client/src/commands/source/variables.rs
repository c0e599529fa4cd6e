//! The variables in local files such as `.env`: their import for a Compose file, and a note for
//! other sources.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use fleet_manifest::dotenv;
use fleet_package::Report;
use fleet_proto::v1::{
    ListVariablesRequest, ListVariablesResponse, SetVariablesRequest,
    variables_client::VariablesClient,
};
use itertools::Itertools as _;

use crate::connection::request_id;
use crate::failure::{Failure, Result};
use crate::local_file::read_text;
use crate::session::Session;

const MAX_LISTED: usize = 12;
/// A larger `.env` gets no note.
const MAX_DOTENV_BYTES: u64 = 1 << 20;

/// The import that the user has agreed to. It changes nothing until it is applied.
#[derive(Default)]
pub(super) struct Import {
    pub(super) variables: BTreeMap<String, String>,
    /// The note for a user who was not asked.
    summary: Option<String>,
}

impl Import {
    pub(super) async fn apply(&mut self, session: &mut Session, report: &mut Report) -> Result {
        if self.variables.is_empty() {
            return Ok(());
        }
        let request = SetVariablesRequest {
            request_id: request_id(),
            app: session.app().await?,
            environment: session.environment(),
            variables: self.variables.clone(),
            ..Default::default()
        };
        // The receipt is about the previous manifest. The new build reports the values that have
        // no effect.
        session.write(VariablesClient::set, request).await?;
        report.notes.extend(self.summary.take());
        Ok(())
    }

    pub(super) fn names(&self) -> Option<String> {
        let names = Vec::from_iter(self.variables.keys().map(String::as_str));
        (!names.is_empty()).then(|| list(&names))
    }
}

/// Returns the import, and the variables that the environment will have after it. `local` has each
/// value with its file.
pub(super) async fn prepare(
    session: &mut Session,
    mut local: BTreeMap<String, (String, String)>,
    choice: Option<bool>,
    dry_run: bool,
    report: &mut Report,
) -> Result<(Import, BTreeMap<String, Option<String>>)> {
    let listed = list_set(session).await?;
    let mut all = listed.values();
    let hidden = listed.hidden.iter().map(String::as_str);
    let unknown = Vec::from_iter(hidden.filter(|it| choice.is_none() && local.contains_key(*it)));
    if !unknown.is_empty() {
        report.warnings.push(format!(
            "the local values of {} are not imported, because those of the environment are hidden \
             and cannot be compared; add --import-env or --import-env=false",
            list(&unknown)
        ));
    }
    local.retain(|name, (value, _)| match all.get(name) {
        Some(Some(set)) => set != value,
        Some(None) => choice == Some(true),
        None => true,
    });
    if local.is_empty() || choice == Some(false) {
        return Ok((Import::default(), all));
    }
    let files = local.values().map(|(_, file)| file);
    let files = files.sorted().dedup().join(", ");
    let (changed, new): (Vec<_>, Vec<_>) = local
        .keys()
        .map(String::as_str)
        .partition(|it| all.contains_key(*it));
    let parts = [("adds", &new), ("changes", &changed)]
        .into_iter()
        .filter(|it| !it.1.is_empty());
    let summary =
        Vec::from_iter(parts.map(|(verb, names)| format!("{verb} {}", list(names)))).join(", and ");
    let summary = format!(
        "importing {files} into {}/{} {summary}",
        listed.app, listed.environment
    );
    if dry_run {
        return Err(
            Failure::usage(format!("a dry run changes no variables, but {summary}"))
                .hint("set them with fleet env set, or add --import-env=false"),
        );
    }
    if choice.is_none() && !ask(session, &summary)? {
        return Ok((Import::default(), all));
    }
    let variables: BTreeMap<_, _> = local
        .into_iter()
        .map(|(name, (value, _))| (name, value))
        .collect();
    all.extend(
        variables
            .iter()
            .map(|(name, value)| (name.clone(), Some(value.clone()))),
    );
    let import = Import {
        variables,
        summary: choice.map(|_| summary),
    };
    Ok((import, all))
}

/// Returns a note if the app reads variables from `.env` on this machine, but will not have them in
/// the environment. `uploaded` lists the files of the upload.
pub(super) async fn left_behind(
    session: &mut Session,
    directory: &Path,
    uploaded: &[(PathBuf, u64)],
    manifest: &str,
) -> Option<String> {
    let path = directory.join(".env");
    if !path.is_file() || uploaded.iter().any(|it| it.0 == Path::new(".env")) {
        return None;
    }
    let text = read_text(&path, MAX_DOTENV_BYTES).ok();
    let Some(mut local) = text.and_then(|it| Some(dotenv::File::parse(&it).ok()?.variables)) else {
        return Some(
            ".env is not uploaded, and cannot be read; to see why: fleet env set < .env".into(),
        );
    };
    // The manifest gives a name that it mentions a value, or the deploy reports it as missing.
    let lines = manifest
        .lines()
        .filter(|it| !it.trim_start().starts_with('#'));
    for word in lines
        .flat_map(|it| it.split(|c: char| !c.is_alphanumeric() && c != '_'))
        .chain(["PORT"])
    {
        local.remove(word);
    }
    if local.is_empty() {
        return None;
    }
    // A deploy does not need this call, so its failure only costs the note.
    let listed = list_set(session).await.ok()?;
    let set = listed.values();
    let unset = Vec::from_iter(
        local
            .keys()
            .map(String::as_str)
            .filter(|it| !set.contains_key(*it)),
    );
    (!unset.is_empty()).then(|| {
        format!(
            ".env is not uploaded, and {}/{} lacks {}; set those that the app needs with fleet env set",
            listed.app,
            listed.environment,
            list(&unset)
        )
    })
}

async fn list_set(session: &mut Session) -> Result<ListVariablesResponse> {
    let request = ListVariablesRequest {
        app: session.app().await?,
        environment: session.environment(),
        ..Default::default()
    };
    session.read(VariablesClient::list, request).await
}

fn ask(session: &mut Session, summary: &str) -> Result<bool> {
    let undecided = || {
        Failure::usage(format!("the app needs a decision: {summary}"))
        .hint("add --import-env to do that, or --import-env=false to use only the variables of fleet env set")
    };
    if !session.invocation.stdin_is_terminal
        || session.console.is_json()
        || session.globals.no_confirm
    {
        return Err(undecided());
    }
    session.console.eprintln(&format!("note: {summary}"));
    session.console.eprint("Import? [y/n] ");
    match &*session.console.read_line()?.trim().to_ascii_lowercase() {
        "y" | "yes" => Ok(true),
        "n" | "no" => Ok(false),
        _ => Err(undecided()),
    }
}

fn list(names: &[&str]) -> String {
    match names.split_at_checked(MAX_LISTED) {
        Some((first, rest @ [_, ..])) => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}
