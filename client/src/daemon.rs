//! Calls to the daemon of this machine over its Unix socket.

use std::path::PathBuf;
use std::time::Duration;

use fleet_proto::v1::local_client::LocalClient;
use fleet_proto::v1::{LocalStatusRequest, LocalStatusResponse};
use tonic::Request;
use tonic::transport::Channel;

use crate::connection::{self, Method};
use crate::failure::{Failure, Result};
use crate::invocation::Invocation;

const DEFAULT_SOCKET: &str = "/var/lib/fleet/run/agent.sock";

/// A connection to the local daemon. Calls are not retried.
pub(crate) struct Daemon {
    channel: Channel,
    timeout: Option<Duration>,
}

impl Daemon {
    pub(crate) async fn connect(
        invocation: &Invocation,
        timeout: Option<Duration>,
    ) -> Result<Self> {
        let channel = connection::unix(&socket_path(invocation)).await?;
        Ok(Self { channel, timeout })
    }

    pub(crate) async fn call<C, Q, A>(
        &self,
        method: impl Method<C, Q, A>,
        request: Q,
    ) -> Result<A> {
        let limit = self.timeout.unwrap_or(Duration::MAX);
        let result = tokio::time::timeout(limit, self.call_without_timeout(method, request)).await;
        result
            .map_err(|_| Failure::timed_out("the daemon of this machine did not answer in time"))?
    }

    pub(crate) async fn call_without_timeout<C, Q, A>(
        &self,
        method: impl Method<C, Q, A>,
        request: Q,
    ) -> Result<A> {
        let call = method.invoke(self.channel.clone(), Request::new(request));
        call.await.map_err(|status| Failure::from(&status))
    }

    pub(crate) async fn status(&self) -> Result<LocalStatusResponse> {
        self.call(LocalClient::status, LocalStatusRequest {}).await
    }
}

/// Returns FLEET_SOCKET if it is set. Otherwise returns the default socket, or that of
/// `fleetd --dev` if only that one exists.
fn socket_path(invocation: &Invocation) -> PathBuf {
    if let Some(path) = invocation.variable("FLEET_SOCKET") {
        return PathBuf::from(path);
    }
    let default = PathBuf::from(DEFAULT_SOCKET);
    match dev_socket(invocation) {
        Some(dev) if !default.exists() && dev.exists() => dev,
        _ => default,
    }
}

fn dev_socket(invocation: &Invocation) -> Option<PathBuf> {
    let state = invocation.variable("XDG_STATE_HOME").map(PathBuf::from);
    let home = || Some(PathBuf::from(invocation.variable("HOME")?).join(".local/state"));
    Some(state.or_else(home)?.join("fleet-dev/run/agent.sock"))
}
