//! `env mask`: the variables whose values are printed as `****` on a terminal.

use fleet_proto::v1::MaskVariablesRequest;
use fleet_proto::v1::variables_client::VariablesClient;

use super::fetch;
use crate::args::MaskVerb;
use crate::commands::receipt;
use crate::connection::request_id;
use crate::failure::Result;
use crate::output::escape;
use crate::session::Session;

pub(super) async fn run(session: &mut Session, verb: Option<MaskVerb>) -> Result {
    let (mask, unmask) = match verb {
        None => return list(session).await,
        Some(MaskVerb::Set { names }) => (names, Vec::new()),
        Some(MaskVerb::Unset { names }) => (Vec::new(), names),
    };
    let text = match mask.as_slice() {
        [] => format!("Unmasking {}... ", unmask.join(", ")),
        names => format!("Masking {}... ", names.join(", ")),
    };
    let request = MaskVariablesRequest {
        request_id: request_id(),
        app: session.app().await?,
        environment: session.environment(),
        mask,
        unmask,
    };
    let step = session.write_step(&text, VariablesClient::mask, request);
    let receipt = step.await?.receipt;
    receipt::report_step(session, receipt, &text).await
}

async fn list(session: &mut Session) -> Result {
    let masked = fetch(session, None, false).await?.masked;
    session.console.print(&masked, |names| {
        names.iter().map(|name| escape(name) + "\n").collect()
    })
}
