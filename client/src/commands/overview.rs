//! `status`, `top` and `why`. Without `-a` they cover all apps.

use std::time::Instant;

use fleet_proto::v1::{ExplainRequest, GetOverviewRequest, overview_client::OverviewClient};
use tonic::transport::Channel;

use crate::args::{TopArgs, WhyArgs};
use crate::connection::MAX_RESPONSE_BYTES;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::session::Session;
use crate::view::{ExplanationList, OverviewView};

/// Moves the cursor to the top and erases everything below it.
const CLEAR: &str = "\x1b[H\x1b[J";

pub(super) async fn status(session: &mut Session) -> Result<(), Failure> {
    let (view, now_ms) = (fetch(session).await?, session.surroundings.now_ms);
    session.console.result(&view, |view| view.text(now_ms))
}

pub(super) async fn top(session: &mut Session, options: TopArgs) -> Result<(), Failure> {
    let started = Instant::now();
    for update in 0..options.count.unwrap_or(u64::MAX) {
        if update > 0 {
            tokio::time::sleep(options.interval).await;
        }
        let view = fetch(session).await;
        let now_ms = session.surroundings.now_ms + started.elapsed().as_millis() as u64;
        let console = &mut session.console;
        match (console.is_json(), console.output_is_terminal) {
            (false, true) => console.write(CLEAR)?,
            (false, false) if update > 0 => console.write("\n")?,
            _ => {}
        }
        match view {
            Ok(view) => console.result(&view, |view| view.text(now_ms))?,
            Err(failure) if update > 0 && is_outage(&failure) => console.failure(&failure),
            Err(failure) => return Err(failure),
        }
    }
    Ok(())
}

pub(super) async fn why(session: &mut Session, options: WhyArgs) -> Result<(), Failure> {
    let request = ExplainRequest {
        subject: options.subject.unwrap_or_default(),
        app: session.globals.app.clone().unwrap_or_default(),
        environment: session.environment(),
        limit: options.limit,
        stale: session.globals.stale,
    };
    let response = session.read(request, |c, r| async move { client(c).explain(r).await });
    let view = ExplanationList::new(response.await?);
    session.console.result(&view, ExplanationList::text)
}

async fn fetch(session: &mut Session) -> Result<OverviewView, Failure> {
    let request = GetOverviewRequest {
        app: session.globals.app.clone().unwrap_or_default(),
        environment: session.environment(),
        stale: session.globals.stale,
    };
    let response = session.read(
        request,
        |c, r| async move { client(c).get_overview(r).await },
    );
    response.await.map(OverviewView::new)
}

fn client(channel: Channel) -> OverviewClient<Channel> {
    OverviewClient::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES)
}

fn is_outage(failure: &Failure) -> bool {
    matches!(failure.exit, Exit::Unreachable | Exit::TimedOut)
}
