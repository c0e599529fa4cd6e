//! `kept`: volumes and snapshots that were destroyed or replaced, and can be brought back.

use std::collections::BTreeSet;

use fleet_proto::v1::environments_client::EnvironmentsClient;
use fleet_proto::v1::kept_client::KeptClient;
use fleet_proto::v1::{
    DescribeEnvironmentRequest, KeptData, KeptReason, KeptType, ListKeptRequest, ListKeptResponse,
    PurgeKeptRequest, RestoreKeptRequest,
};
use itertools::Itertools as _;

use super::receipt;
use crate::args::KeptVerb;
use crate::connection::request_id;
use crate::exit::Exit;
use crate::failure::{Failure, Result};
use crate::progress;
use crate::session::Session;
use crate::view::KeptList;

pub(super) async fn run(session: &mut Session, verb: KeptVerb) -> Result {
    match verb {
        KeptVerb::List => {
            let view = KeptList::new(&list_selected(session).await?);
            session.console.print(&view, KeptList::text)
        }
        KeptVerb::Restore { ids, to } => restore(session, ids, to).await,
        KeptVerb::Purge { ids } => purge(session, ids).await,
    }
}

/// The app of the working directory does not count, because the data of deleted apps must be easy
/// to find.
async fn list_selected(session: &mut Session) -> Result<Vec<KeptData>> {
    let app = session.explicit_app().unwrap_or_default();
    list(session, &app, &session.environment(), session.globals.stale).await
}

pub(super) async fn list(
    session: &mut Session,
    app: &str,
    environment: &str,
    stale: bool,
) -> Result<Vec<KeptData>> {
    let request = |page_size, page_token| ListKeptRequest {
        app: app.to_owned(),
        environment: environment.to_owned(),
        stale,
        page_size,
        page_token,
    };
    let split = |page: ListKeptResponse| (page.kept, page.next_page_token);
    session.pages(KeptClient::list, request, split, None).await
}

/// Warns of each found volume that is not in use. Returns whether there is one.
pub(super) async fn warn_of_found(session: &mut Session) -> Result<bool> {
    let mut all = list(session, "", "", session.globals.stale).await?;
    all.retain(|kept| kept.reason() == KeptReason::Found);
    for KeptData {
        app,
        environment,
        note,
        ..
    } in &all
    {
        session.console.warn(format!("{app}/{environment}: {note}"));
    }
    Ok(!all.is_empty())
}

/// Returns the data with `ids`, which must belong to the app and environment that the user named.
async fn find(session: &mut Session, ids: &[u64]) -> Result<Vec<KeptData>> {
    let mut all = list_selected(session).await?;
    all.retain(|kept| ids.contains(&kept.id));
    let Some(id) = ids.iter().find(|id| all.iter().all(|kept| kept.id != **id)) else {
        return Ok(all);
    };
    let (place, hint) = match (&session.globals.env, session.explicit_app()) {
        (Some(name), _) => (
            format!(" of environment {name}"),
            "list them: fleet kept; to restore into another environment, use --to instead of -e",
        ),
        (None, Some(app)) => (format!(" of app {app}"), "list them: fleet kept"),
        (None, None) => (String::new(), "list them: fleet kept"),
    };
    let message = format!("no kept volume or snapshot{place} has the id {id}");
    Err(Failure::new(Exit::NotFound, "UNKNOWN_VOLUME", message).hint(hint))
}

async fn restore(session: &mut Session, ids: Vec<u64>, to: Option<String>) -> Result {
    let found = find(session, &ids).await?;
    let volume = found.iter().find(|it| it.r#type() != KeptType::Snapshot);
    if let Some(volume) = volume.filter(|_| session.may_ask()) {
        let environment = to.as_ref().unwrap_or(&volume.environment);
        session.console.status(&KeptList::new(&found).text())?;
        session
            .console
            .status("\nData with the same name is replaced and kept, and the services that use it restart.\n")?;
        warn_if_protected(session, &found, environment).await?;
        let prompt = format!("Type {environment} to use this data in that environment");
        session.confirm(environment, &prompt)?;
    }
    let request = RestoreKeptRequest {
        request_id: request_id(),
        ids,
        to: to.unwrap_or_default(),
    };
    let response = session.write(KeptClient::restore, request).await?;
    let mut receipt = response.receipt.unwrap_or_default();
    let message = format!("Brought back {}", names(&found));
    session.console.line(&message)?;
    receipt::print_notices(session, &receipt);
    let mut waits = response.waits;
    receipt.wait = waits.pop();
    session.wait_by_default();
    let wait = session.waits();
    for target in waits.into_iter().filter(|_| wait) {
        progress::wait(session, target).await?;
    }
    receipt::finish(session, receipt, message, wait).await
}

/// The receipt names the users who gain access, but that comes after the confirmation.
async fn warn_if_protected(session: &mut Session, all: &[KeptData], target: &str) -> Result {
    let others = all.iter().filter(|it| it.environment != target);
    for (app, source) in BTreeSet::from_iter(others.map(|it| (&it.app, &it.environment))) {
        let request = DescribeEnvironmentRequest {
            app: app.clone(),
            environment: source.clone(),
            stale: false,
        };
        let found = match session.read(EnvironmentsClient::describe, request).await {
            Err(failure) if failure.exit == Exit::NotFound => None,
            response => response?.description.and_then(|it| it.environment),
        };
        if found.is_some_and(|it| it.protected) {
            session.console.warn(format!(
                "{source} is protected, but all who can deploy to {target} can then read this data"
            ));
        }
    }
    Ok(())
}

async fn purge(session: &mut Session, ids: Vec<u64>) -> Result {
    let found = find(session, &ids).await?;
    if !session.globals.no_confirm {
        session.console.status(&KeptList::new(&found).text())?;
        session.confirm("purge", "Type purge to delete this data permanently")?;
    }
    let request = PurgeKeptRequest {
        request_id: request_id(),
        ids,
    };
    let response = session.write(KeptClient::purge, request).await?;
    let message = format!("Purged {}", names(&found));
    receipt::report(session, response.receipt, &message).await
}

fn names(all: &[KeptData]) -> String {
    all.iter().map(|kept| &kept.name).join(", ")
}

/// Prints for how long the data that a command is about to remove can be brought back.
pub(super) async fn announce(session: &mut Session) -> Result {
    let request = ListKeptRequest {
        page_size: 1,
        ..ListKeptRequest::default()
    };
    let days = session.read(KeptClient::list, request).await?.days;
    session.console.status(&format!(
        "\nThe data that this removes is kept for {days} days; see `fleet kept`.\n"
    ))
}

/// Prints the kept volumes of which a node has the only copy.
pub(super) async fn announce_only_copies(session: &mut Session, node: &str) -> Result {
    let mut all = list(session, "", "", session.globals.stale).await?;
    all.retain(|kept| {
        kept.nodes == [node]
            && kept.r#type() != KeptType::Snapshot
            && !matches!(kept.reason(), KeptReason::Moved | KeptReason::Standby)
    });
    if all.is_empty() {
        return Ok(());
    }
    let table = KeptList::new(&all).text();
    let text = format!("This node has the only copy of kept data:\n\n{table}\n");
    session.console.status(&text)
}
