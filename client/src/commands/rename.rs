//! `volumes rename` and `resources rename`, and the question that offers them when a release would
//! start on empty data.

use fleet_proto::v1::resources_client::ResourcesClient;
use fleet_proto::v1::volumes_client::VolumesClient;
use fleet_proto::v1::{ErrorAction, Receipt, RenameResourceRequest, RenameVolumeRequest};

use super::receipt;
use crate::args::RenameArgs;
use crate::connection::request_id;
use crate::exit::Exit;
use crate::failure::{Failure, Result};
use crate::session::Session;

#[derive(Clone, Copy)]
pub(super) enum Subject {
    Resource,
    Volume,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Answer {
    Renamed,
    StartEmpty,
}

pub(super) async fn run(session: &mut Session, subject: Subject, names: RenameArgs) -> Result {
    let environment = session.environment();
    let receipt = rename(session, environment, subject, &names).await?;
    let message =
        |r: &Receipt| format!("{} in environment {}", done(subject, &names), r.environment);
    receipt::report_with(session, receipt, message).await
}

fn done(subject: Subject, RenameArgs { old, new, .. }: &RenameArgs) -> String {
    match subject {
        Subject::Resource => format!("Renamed resource {old} to {new}"),
        Subject::Volume => format!("Renamed volume {old} to {new}"),
    }
}

async fn rename(
    session: &mut Session,
    environment: String,
    subject: Subject,
    names: &RenameArgs,
) -> Result<Option<Receipt>> {
    let (request_id, app) = (request_id(), session.app().await?);
    let (name, new_name, replace) = (names.old.clone(), names.new.clone(), names.replace);
    Ok(match subject {
        Subject::Resource => {
            let request = RenameResourceRequest {
                request_id,
                app,
                environment,
                name,
                new_name,
                replace,
            };
            session
                .write(ResourcesClient::rename, request)
                .await?
                .receipt
        }
        Subject::Volume => {
            let request = RenameVolumeRequest {
                request_id,
                app,
                environment,
                name,
                new_name,
                replace,
            };
            session.write(VolumesClient::rename, request).await?.receipt
        }
    })
}

/// If `result` is the refusal of an empty start and there is a terminal, asks what to do, and
/// renames the data if the user wants that. The caller then repeats its request.
pub(super) async fn offer<T>(
    session: &mut Session,
    environment: &str,
    result: &Result<T>,
) -> Result<Option<Answer>> {
    let failure = match result {
        Err(failure) if session.may_ask() && failure.reason == "EMPTY_START" => failure,
        _ => return Ok(None),
    };
    let renames = Vec::from_iter(failure.actions.iter().filter_map(as_rename));
    // Version 0.5.0 describes renames only in words. Do not offer to start empty as the only way.
    if renames.len() < failure.candidates.len() {
        return Ok(None);
    }
    session.console.warn(&failure.message);
    session.console.eprint(match renames.is_empty() {
        true => "Type \"empty\" to start without the data: ",
        false => "Type \"rename\" to keep using the data, or \"empty\" to start without it: ",
    });
    match session.console.read_line()?.trim() {
        "empty" => return Ok(Some(Answer::StartEmpty)),
        "rename" if !renames.is_empty() => {}
        _ => {
            let message = "not confirmed: the release was not started";
            return Err(Failure {
                hint: failure.hint.clone(),
                ..Failure::new(Exit::Failed, "NOT_CONFIRMED", message)
            });
        }
    }
    for (subject, names) in renames {
        let receipt = rename(session, environment.to_owned(), subject, &names).await?;
        session.console.line(&done(subject, &names))?;
        receipt::print_notices(session, &receipt.unwrap_or_default());
    }
    Ok(Some(Answer::Renamed))
}

fn as_rename(action: &ErrorAction) -> Option<(Subject, RenameArgs)> {
    let subject = match action.method.as_str() {
        "Resources/Rename" => Subject::Resource,
        "Volumes/Rename" => Subject::Volume,
        _ => return None,
    };
    let field = |name| action.request.get(name).cloned();
    let (old, new, replace) = (field("name")?, field("new_name")?, false);
    Some((subject, RenameArgs { old, new, replace }))
}
