//! `problems`, and the check of `status`.

use fleet_proto::v1::{
    ListProblemsRequest, ListProblemsResponse, MuteProblemRequest, overview_client::OverviewClient,
};

use super::receipt;
use crate::args::ProblemVerb;
use crate::connection::request_id;
use crate::exit::Exit;
use crate::failure::{Failure, Result};
use crate::session::Session;
use crate::view::ProblemList;

pub(super) async fn run(session: &mut Session, verb: ProblemVerb) -> Result {
    let (key, for_ms, message) = match verb {
        ProblemVerb::List => {
            let (list, now_ms) = (
                ProblemList::new(fetch(session, false).await?),
                session.invocation.now_ms,
            );
            return session.console.print(&list, |it| it.text(now_ms));
        }
        ProblemVerb::Mute { key, span } => (
            key,
            u64::try_from(span.as_millis()).unwrap_or(u64::MAX),
            "Muted the problem",
        ),
        ProblemVerb::Unmute { key } => (key, 0, "The problem is no longer muted"),
    };
    let request = MuteProblemRequest {
        request_id: request_id(),
        key,
        for_ms,
    };
    let response = session.write(OverviewClient::mute_problem, request).await?;
    receipt::report(session, response.receipt, message).await
}

pub(super) async fn check(session: &mut Session) -> Result {
    let problems = fetch(session, true).await?.problems;
    let message = match problems.iter().filter(|it| it.severity != "note").count() {
        0 => return Ok(()),
        1 => "there is 1 problem".to_owned(),
        count => format!("there are {count} problems"),
    };
    Err(Failure::new(Exit::Failed, "UNHEALTHY", message).hint("see what helps: fleet problems"))
}

async fn fetch(session: &mut Session, quick: bool) -> Result<ListProblemsResponse> {
    let request = ListProblemsRequest {
        app: session.globals.app.clone().unwrap_or_default(),
        environment: session.environment(),
        stale: session.globals.stale,
        quick,
    };
    session.read(OverviewClient::list_problems, request).await
}
