//! Accepts SSH connections, on the node's own port and from ingress nodes that relay them.

mod connection;
mod session;

use std::{net::IpAddr, sync::Arc};

use fleet_local::ssh;
use fleet_proto::internal::{
    SshBytes,
    ssh_relay_server::{SshRelay, SshRelayServer},
};
use fleet_ssh::Server;
use futures::{StreamExt as _, stream::BoxStream};
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::{Request, Response, Status, Streaming};

use crate::{auth::ssh_host_key::host_key, context::Context};

pub(super) async fn run(context: Arc<Context>) {
    tokio::join!(follow_host_key(&context), listen(&context));
}

/// The host key changes when a compromised cluster key is replaced.
async fn follow_host_key(context: &Context) {
    let mut keys = context.keys.subscribe();
    keys.mark_changed();
    while keys.changed().await.is_ok() {
        let server = Server::new(host_key(&keys.borrow_and_update()));
        context.ssh_server.send_replace(Some(server.into()));
    }
}

async fn listen(context: &Arc<Context>) {
    if let Some(address) = context.node.settings.ssh_listen {
        let listener = ssh::bind(address).await;
        context.ssh_port.get_or_init(|| address.port());
        ssh::accept(listener, |socket, client| {
            serve(context.clone(), socket, client)
        })
        .await;
    }
}

async fn serve<S>(context: Arc<Context>, stream: S, client: IpAddr)
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let server = context.ssh_server.borrow().clone();
    if let Some(server) = server {
        let connection = connection::Connection::new(context.clone(), client);
        server.serve(stream, client, connection).await;
    }
}

pub(super) fn relay_service(context: Arc<Context>) -> SshRelayServer<impl SshRelay> {
    SshRelayServer::new(Relay(context))
}

struct Relay(Arc<Context>);

#[tonic::async_trait]
impl SshRelay for Relay {
    type RelayStream = BoxStream<'static, Result<SshBytes, Status>>;

    async fn relay(
        &self,
        request: Request<Streaming<SshBytes>>,
    ) -> Result<Response<Self::RelayStream>, Status> {
        let client = request
            .metadata()
            .get(ssh::CLIENT_ADDRESS_METADATA)
            .and_then(|address| address.to_str().ok()?.parse().ok())
            .ok_or_else(|| Status::invalid_argument("the client's address is missing"))?;
        // After this error, the node that relays the connection tries another control node.
        if self.0.ssh_server.borrow().is_none()
            || self.0.consensus.leadership().borrow().leader.is_none()
        {
            return Err(Status::unavailable("this node cannot serve SSH now"));
        }
        let (writer, messages) = ssh::message_writer();
        let stream = tokio::io::join(ssh::message_reader(request.into_inner()), writer);
        tokio::spawn(serve(self.0.clone(), stream, client));
        Ok(Response::new(messages.map(Ok).boxed()))
    }
}
