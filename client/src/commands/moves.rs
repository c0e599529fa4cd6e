//! `volumes move`: moves data to another node.

use fleet_proto::v1::volumes_client::VolumesClient;
use fleet_proto::v1::{CancelMoveRequest, MoveVolumeRequest};

use super::receipt;
use crate::connection::request_id;
use crate::exit::Exit;
use crate::failure::{Failure, Result};
use crate::grammar::quoted;
use crate::session::Session;

pub(super) async fn begin(session: &mut Session, name: String, to: Option<String>) -> Result {
    let request = MoveVolumeRequest {
        request_id: request_id(),
        app: session.app().await?,
        environment: session.environment(),
        name: name.clone(),
        to: to.unwrap_or_default(),
    };
    let response = session.write(VolumesClient::move_volume, request).await?;
    let started = response.started.unwrap_or_default();
    let (volumes, from, to) = (started.volumes.join(", "), started.from, started.to);
    let message = format!("Moving {volumes} from node {from} to node {to}");
    session.wait_by_default();
    let result = tokio::select! {
        result = receipt::report(session, response.receipt, &message) => result,
        Ok(()) = tokio::signal::ctrl_c() => {
            Err(Failure::interrupted("Detached. The move continues."))
        }
    };
    let (name, app, environment) = (quoted(&name), started.app, started.environment);
    let hint =
        format!("to follow it: fleet volumes move {name} --to {to} -a {app} -e {environment}");
    result.map_err(|failure| failure.hint_for(Exit::TimedOut, hint))
}

pub(super) async fn cancel(session: &mut Session, name: String) -> Result {
    let message = format!("Cancelled the move of {name}");
    let request = CancelMoveRequest {
        request_id: request_id(),
        app: session.app().await?,
        environment: session.environment(),
        name,
    };
    let response = session.write(VolumesClient::cancel_move, request).await?;
    receipt::report(session, response.receipt, &message).await
}
