//! Waits until every live ingress has applied a given version of the route table.

use std::time::Duration;

use fleet_model::{plan::ingress::Ingresses, rules::report::Reason};
use fleet_proto::v1::{ProgressLine, ProgressOutcome};
use tokio::sync::mpsc;
use tonic::Status;

use crate::{api::Api, api::instant, errors::leader_changed};

/// Ingresses confirm a route table within milliseconds. This module polls, because a confirmation
/// notifies only the planner.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Reports which ingresses have not confirmed yet, until all have or this node loses leadership. An
/// unresponsive ingress is not waited for, but the last line names it, because it may keep using an
/// older route table.
pub(super) async fn send_progress(
    api: Api,
    route_version: u64,
    lines: mpsc::Sender<Result<ProgressLine, Status>>,
) {
    let mut leadership = api.leadership();
    let mut poll = tokio::time::interval(POLL_INTERVAL);
    let mut last = String::new();
    loop {
        tokio::select! {
            _ = poll.tick() => {}
            () = lines.closed() => return,
            () = super::lost_leadership(&mut leadership) => {
                let _ = lines.send(Err(leader_changed())).await;
                return;
            }
        }
        let line = current_line(&api, route_version);
        let is_final = line.r#final;
        if is_final || line.text != last {
            last.clone_from(&line.text);
            if lines.send(Ok(line)).await.is_err() || is_final {
                return;
            }
        }
    }
}

fn current_line(api: &Api, route_version: u64) -> ProgressLine {
    let (state, observations, now) = (api.local_state(), api.observations().snapshot(), api.now());
    let ingresses = Ingresses::of(&state, &observations, now);
    let line = ProgressLine {
        at: Some(instant(now)),
        phase: "confirming".to_owned(),
        log_index: state.index,
        ..ProgressLine::default()
    };
    let nodes = ingresses.unconfirmed(route_version);
    if !nodes.is_empty() {
        let text = Reason::Unconfirmed {
            route_version,
            nodes,
        }
        .to_string();
        return ProgressLine {
            waiting_for: vec![text.clone()],
            text,
            ..line
        };
    }
    let unresponsive = ingresses.silent_unconfirmed(route_version);
    let unresponsive: Vec<&str> = unresponsive.iter().map(|node| node.name.as_str()).collect();
    let text = match unresponsive.is_empty() {
        true => "every ingress has confirmed it".to_owned(),
        false => format!(
            "every connected ingress has confirmed it; {} does not respond and may still use the old routes",
            unresponsive.join(", ")
        ),
    };
    ProgressLine {
        text,
        phase: String::new(),
        r#final: true,
        outcome: ProgressOutcome::Ok.into(),
        ..line
    }
}
