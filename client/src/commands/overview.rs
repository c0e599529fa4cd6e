//! `status`, `top` and `why`. Without `-a` they cover all apps.

use std::time::Instant;

use fleet_proto::v1::overview_client::OverviewClient;
use fleet_proto::v1::{ExplainRequest, GetOverviewRequest};

use crate::args::{TopArgs, WhyArgs};
use crate::failure::Result;
use crate::session::Session;
use crate::view::{ExplanationList, OverviewView};

/// Moves the cursor to the top and erases everything below it.
const CLEAR: &str = "\x1b[H\x1b[J";

pub(super) async fn status(session: &mut Session, check: bool) -> Result {
    let (view, now_ms) = (fetch(session).await?, session.invocation.now_ms);
    session.console.print(&view, |view| view.text(now_ms))?;
    session.console.notes(&view.notes);
    if view.has_problems() && session.console.stdout_is_terminal && !check {
        session
            .console
            .notes(&["see what helps: fleet problems".to_owned()]);
    }
    match check {
        true => super::problems::check(session).await,
        false => Ok(()),
    }
}

pub(super) async fn top(session: &mut Session, options: TopArgs) -> Result {
    let started = Instant::now();
    for update in 0..options.count.unwrap_or(u64::MAX) {
        if update > 0 {
            tokio::time::sleep(options.interval).await;
        }
        let view = fetch(session).await;
        let now_ms = session.invocation.now_ms + started.elapsed().as_millis() as u64;
        let console = &mut session.console;
        match (console.is_json(), console.stdout_is_terminal) {
            (false, true) => console.write(CLEAR)?,
            (false, false) if update > 0 => console.write("\n")?,
            _ => {}
        }
        match view {
            Ok(view) => console.print(&view, |view| view.text(now_ms))?,
            Err(failure) if update > 0 && failure.is_outage() => console.failure(&failure),
            Err(failure) => return Err(failure),
        }
    }
    Ok(())
}

pub(super) async fn why(session: &mut Session, options: WhyArgs) -> Result {
    let request = ExplainRequest {
        subject: options.subject.unwrap_or_default(),
        app: session.globals.app.clone().unwrap_or_default(),
        environment: session.environment(),
        // One more, to learn whether the list is complete.
        limit: options.limit + 1,
        stale: session.globals.stale,
    };
    let mut response = session.read(OverviewClient::explain, request).await?;
    let has_more = response.explanations.len() > options.limit as usize;
    response.explanations.truncate(options.limit as usize);
    let view = ExplanationList::new(response);
    session.console.print(&view, ExplanationList::text)?;
    if has_more {
        session.console.note_limit(options.limit);
    }
    Ok(())
}

async fn fetch(session: &mut Session) -> Result<OverviewView> {
    let request = GetOverviewRequest {
        app: session.globals.app.clone().unwrap_or_default(),
        environment: session.environment(),
        stale: session.globals.stale,
    };
    let response = session.read(OverviewClient::get_overview, request);
    response.await.map(OverviewView::new)
}
