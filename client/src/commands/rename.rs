//! `volumes rename` and `resources rename`, and the question that offers them when a release would
//! start on empty data.

use fleet_proto::v1::resources_client::ResourcesClient;
use fleet_proto::v1::volumes_client::VolumesClient;
use fleet_proto::v1::{ErrorAction, Receipt, RenameResourceRequest, RenameVolumeRequest};

use super::receipt;
use crate::args::RenameArgs;
use crate::connection::{Method, request_id};
use crate::exit::Exit;
use crate::failure::{Failure, Result};
use crate::session::Session;

#[derive(Clone, Copy)]
pub(super) enum Subject {
    Resource,
    Volume,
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

/// Sends a request that starts a release. If the cluster refuses an empty start and there is a
/// terminal, asks what to do, and sends another one.
///
/// `request` receives the value of `start_empty`, and must make a new request id.
pub(super) async fn write_or_offer<C, Q: Clone, A>(
    session: &mut Session,
    environment: &str,
    method: impl Method<C, Q, A> + Copy,
    start_empty: bool,
    request: impl Fn(bool) -> Q,
) -> Result<A> {
    match session.write(method, request(start_empty)).await {
        Err(refusal) if session.may_ask() && refusal.reason == "EMPTY_START" => {
            let start_empty = offer(session, environment, refusal).await?;
            session.write(method, request(start_empty)).await
        }
        result => result,
    }
}

/// Renames the data if the user wants that. Returns whether the user wants an empty start instead.
async fn offer(session: &mut Session, environment: &str, failure: Failure) -> Result<bool> {
    let renames = Vec::from_iter(failure.actions.iter().filter_map(as_rename));
    // Version 0.5.0 describes renames only in words. Do not offer to start empty as the only way.
    if renames.len() < failure.candidates.len() {
        return Err(failure);
    }
    session.console.warn(&failure.message);
    session.console.eprint(match renames.is_empty() {
        true => "Type \"empty\" to start without the data: ",
        false => "Type \"rename\" to keep using the data, or \"empty\" to start without it: ",
    });
    match session.console.read_line()?.trim() {
        "empty" => return Ok(true),
        "rename" if !renames.is_empty() => {}
        _ => {
            let message = "not confirmed: the release was not started";
            return Err(Failure {
                hint: failure.hint,
                ..Failure::new(Exit::Failed, "NOT_CONFIRMED", message)
            });
        }
    }
    for (subject, names) in renames {
        let receipt = rename(session, environment.to_owned(), subject, &names).await?;
        session.console.line(&done(subject, &names))?;
        receipt::print_notices(session, &receipt.unwrap_or_default());
    }
    Ok(false)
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
