//! The proxies of a container. The port proxy connects ports of the node to the program in the
//! container, and the link proxy connects the program to its links.
//!
//! Each proxy has one thread. A proxy listens in one network namespace (the node's or the
//! container's) and its thread runs in the other, so its outgoing connections start in that other
//! namespace.

mod handoff;
mod link;
mod link_file;
mod node_port;
mod readiness;
mod relay;
mod resolver;
mod server;
mod short_paths;

use std::io;
use std::path::PathBuf;
use std::thread::{self, JoinHandle};

use fleet_model::port::Protocol;
use fleet_network::{handoff::node_port_socket, sockets, udp};
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio::task::JoinSet;

use self::handoff::Handoff;
use self::link::LinkProxy;
pub use self::link::Links;
pub use self::link_file::{ClosedHost, GatewayLinks, LinkFile, Neighbor};
use self::node_port::NodePort;
use self::readiness::Readiness;
use self::server::Server;
use crate::network::namespace;
use crate::spec::{Port, Ports};

const ENTER_NAMESPACE: &str = "enter the container's network namespace";

/// A running proxy. Dropping it stops the proxy without waiting.
pub struct Proxy {
    stop: watch::Sender<()>,
    thread: JoinHandle<()>,
}

/// A proxy whose thread has not started.
struct Builder {
    tasks: JoinSet<()>,
    runtime: Runtime,
    stop: watch::Sender<()>,
}

impl Proxy {
    /// Forwards ports of the node into the network namespace of `pid`. It also serves
    /// [`fleet_network::handoff`].
    pub fn for_ports(pid: u32, ports: &Ports, short_paths: bool) -> io::Result<Self> {
        let mut builder = Builder::new()?;
        for port in &ports.all {
            builder.add_port(pid, ports, port)?;
        }
        if let Some(path) = &ports.any_port_socket {
            let _runtime = builder.runtime.enter();
            let handoff = Handoff::bind(path.clone())
                .map_err(context(format!("listen on {}", path.display())))?;
            builder
                .tasks
                .spawn(handoff.serve_any_port(short_paths, builder.stop.subscribe()));
        }
        namespace::run_in(pid, || builder.start("port-proxy")).map_err(context(ENTER_NAMESPACE))?
    }

    /// Serves `links` in the network namespace of `pid`, and adds later ones to `hosts_file`.
    pub fn for_links(
        pid: u32,
        links: Links,
        hosts_file: PathBuf,
        short_paths: bool,
    ) -> io::Result<Self> {
        let mut builder = Builder::new()?;
        let proxy = LinkProxy::new(
            pid,
            links,
            hosts_file,
            short_paths,
            builder.stop.subscribe(),
        );
        let proxy = builder.runtime.block_on(proxy)?;
        builder
            .tasks
            .spawn_on(proxy.run(), builder.runtime.handle());
        builder.start("link-proxy")
    }

    /// Stops listening and waits a few seconds at most until the program's last output is sent.
    pub fn finish(self) {
        drop(self.stop);
        let _ = self.thread.join();
    }
}

impl Builder {
    /// Also raises this process's limit of open files: each connection needs two descriptors.
    fn new() -> io::Result<Self> {
        let mut limit = getrlimit(Resource::Nofile);
        limit.current = limit.maximum;
        let _ = setrlimit(Resource::Nofile, limit);
        Ok(Self {
            tasks: JoinSet::new(),
            runtime: tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()?,
            stop: watch::Sender::new(()),
        })
    }

    fn add_port(&mut self, pid: u32, ports: &Ports, port: &Port) -> io::Result<()> {
        let _runtime = self.runtime.enter();
        let (host, node_port, stop) = (&ports.node_host, port.node_port, self.stop.subscribe());
        let protocol = port.protocol;
        let cannot_bind = context(format!("bind port {node_port}/{protocol} of {host}"));
        // `Readiness` finds the address on which the program listens for this port.
        let mut readiness = namespace::run_in(pid, || Readiness::new(ports, port))
            .map_err(context(ENTER_NAMESPACE))?
            .map_err(context(format!(
                "list sockets (the kernel module {protocol}_diag is required)"
            )))?;
        match protocol {
            Protocol::Tcp => {
                let socket = NodePort::bind(host, node_port).map_err(cannot_bind)?;
                let handoff = Handoff::bind(node_port_socket(&ports.socket_dir, node_port))
                    .map_err(context(format!("listen in {}", ports.socket_dir.display())))?;
                self.tasks
                    .spawn(Server::new(socket, handoff, readiness).run(stop));
            }
            Protocol::Udp => {
                let socket = sockets::bind_udp((sockets::listen_address(host), node_port).into())
                    .map_err(cannot_bind)?;
                let mut targets = udp::Targets::default();
                let current_targets = move || {
                    if readiness.is_due() && readiness.check().is_ok() {
                        targets = readiness
                            .target()
                            .iter()
                            .filter_map(|it| it.to_string().parse().ok())
                            .collect();
                    }
                    targets.clone()
                };
                self.tasks
                    .spawn(udp::relay(socket, None, current_targets, stop));
            }
        }
        Ok(())
    }

    /// Starts the thread in the caller's network namespace.
    fn start(self, name: &str) -> io::Result<Proxy> {
        let Self {
            tasks,
            runtime,
            stop,
        } = self;
        let thread = thread::Builder::new()
            .name(name.to_owned())
            .spawn(move || {
                runtime.block_on(tasks.join_all());
                // Dropping the runtime would wait for a DNS lookup that is still running.
                runtime.shutdown_background();
            })?;
        Ok(Proxy { stop, thread })
    }
}

fn context(action: impl std::fmt::Display) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("cannot {action}: {error}"))
}
