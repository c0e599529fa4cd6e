//! Listens on the loopback ports in the table of frontends. They serve the callers that cannot pass
//! a socket: plain processes, UDP, and keepers of 0.2.0.

use std::{
    collections::BTreeMap,
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::{Arc, Mutex},
};

use fleet_model::{ids::FrontendId, port::Protocol};
use rustix::net::{SocketType, sockopt};
use tokio::{
    net::{TcpListener, UdpSocket},
    sync::watch,
};

use super::{outbound, state::Gateway};
use crate::{
    files::{Frontends, LoopbackPort},
    local::Connect,
    lock, sockets, udp,
};

/// A port closes when its sender is dropped. It has none while it cannot be opened.
type Open = BTreeMap<(FrontendId, LoopbackPort), Option<watch::Sender<()>>>;

#[derive(Default)]
pub(super) struct LoopbackPorts(Mutex<Open>);

impl LoopbackPorts {
    /// Reads the tables, and opens and closes ports to match. Returns the frontends with a port that
    /// cannot be opened.
    pub(super) fn update(&self, gateway: &Arc<Gateway>) -> Vec<FrontendId> {
        let mut open = lock(&self.0);
        let (mut before, frontends) = (std::mem::take(&mut *open), gateway.tables().frontends);
        if gateway.retired.is_cancelled() {
            return Vec::new();
        }
        for (id, frontend) in &frontends.all {
            for port in &frontend.loopback_ports {
                let key = (*id, port.clone());
                let known = before.remove(&key);
                let is_new = known.is_none();
                let result = known
                    .flatten()
                    .map_or_else(|| listen(gateway, *id, port), Ok);
                if is_new && let Err(error) = &result {
                    tracing::error!(%error, frontend = %id, port = port.number, "cannot listen; retrying");
                }
                open.insert(key, result.ok());
            }
        }
        let failed = open.iter().filter(|(_, sender)| sender.is_none());
        failed.map(|((id, _), _)| *id).collect()
    }
}

fn listen(
    gateway: &Arc<Gateway>,
    caller: FrontendId,
    port: &LoopbackPort,
) -> io::Result<watch::Sender<()>> {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port.number));
    let bind = |kind| {
        let socket = sockets::open(address, kind)?;
        // A new gateway listens before the old one stops. Only the same user can share the port.
        sockopt::set_socket_reuseport(&socket, true)?;
        sockopt::set_socket_reuseaddr(&socket, kind == SocketType::STREAM)?;
        rustix::net::bind(&socket, &address)?;
        io::Result::Ok(socket)
    };
    let connect = Connect {
        caller,
        destination: port.destination.clone(),
        port: port.port.number,
    };
    let ((open, mut closed), shared) = (watch::channel(()), gateway.clone());
    match port.port.protocol {
        Protocol::Tcp => {
            let socket = bind(SocketType::STREAM)?;
            sockets::KEEPALIVE.apply(&socket)?;
            // The kernel lowers the backlog to `somaxconn`.
            rustix::net::listen(&socket, i32::MAX)?;
            let listener = TcpListener::from_std(socket.into())?;
            let serve =
                move |program| shared.spawn(outbound::relay(&shared, connect.clone(), program));
            let closed = async move { closed.changed().await };
            gateway
                .tasks
                .spawn(sockets::accept_until(listener, closed, serve));
        }
        Protocol::Udp => {
            let socket = UdpSocket::from_std(bind(SocketType::DGRAM)?.into())?;
            let mut last: (Arc<Frontends>, udp::Targets) = Default::default();
            let targets = move || {
                let frontends = shared.dialer.frontends.get();
                if !Arc::ptr_eq(&frontends, &last.0) {
                    last = (
                        frontends.clone(),
                        outbound::udp_targets(&frontends, &connect),
                    );
                }
                last.1.clone()
            };
            gateway.tasks.spawn(udp::relay(
                socket,
                Some(gateway.dialer.clone()),
                targets,
                closed,
            ));
        }
    }
    Ok(open)
}
