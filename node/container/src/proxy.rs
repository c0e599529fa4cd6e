//! The port proxy: connects a port of the node to the program in a container.
//!
//! The listening sockets are created in the machine's network namespace. The proxy's only thread
//! runs in the container's, so every connection that it opens starts inside.

mod handoff;
mod listeners;
mod node_port;
mod readiness;
mod relay;
mod server;

use std::io;
use std::path::Path;
use std::thread::{self, JoinHandle};

use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::sync::oneshot;

use self::handoff::Handoff;
use self::node_port::NodePort;
use self::readiness::Readiness;
use self::server::Server;
use crate::network::namespace;

/// A running port proxy. Dropping it stops the proxy without waiting.
pub struct Proxy {
    stop: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

impl Proxy {
    /// Forwards `node_host:node_port` to `inner_port` in the network namespace of `pid`, and offers
    /// direct connections on the unix socket `socket_dir/node_port`.
    ///
    /// Raises this process's limit of open files, because each connection needs two descriptors.
    pub fn start(
        pid: u32,
        node_host: &str,
        node_port: u16,
        inner_port: u16,
        socket_dir: &Path,
    ) -> io::Result<Self> {
        let mut limit = getrlimit(Resource::Nofile);
        limit.current = limit.maximum;
        let _ = setrlimit(Resource::Nofile, limit);

        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let port = NodePort::bind(node_host, node_port)
            .map_err(context(format!("bind port {node_port} of {node_host}")))?;
        let (stop, stop_receiver) = oneshot::channel();
        let thread = namespace::run_in(pid, || {
            let readiness = Readiness::new(inner_port).map_err(context(
                "list TCP sockets (the kernel module tcp_diag is required)",
            ))?;
            let handoff = runtime
                .block_on(async { Handoff::bind(socket_dir, node_port) })
                .map_err(context(format!("listen in {}", socket_dir.display())))?;
            let server = Server::new(port, handoff, readiness);
            thread::Builder::new()
                .name("port-proxy".to_owned())
                .spawn(move || runtime.block_on(server.run(stop_receiver)))
        })
        .map_err(context("enter the container's network namespace"))??;
        Ok(Self { stop, thread })
    }

    /// Stops listening and waits a few seconds at most until the program's last output is sent.
    pub fn finish(self) {
        drop(self.stop);
        let _ = self.thread.join();
    }
}

fn context(action: impl std::fmt::Display) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("cannot {action}: {error}"))
}
