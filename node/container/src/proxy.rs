//! The proxies of a container. The port proxy connects ports of the node to the program in the
//! container, and the link proxy connects the program to its links.
//!
//! Each proxy has one thread. A proxy listens in one network namespace (the node's or the
//! container's) and its thread runs in the other, so its outgoing connections start in that other
//! namespace.

mod handoff;
mod link;
mod link_file;
mod listeners;
mod node_port;
mod readiness;
mod relay;
mod server;
mod sockets;
mod udp;

use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};

use fleet_model::port::Protocol;
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio::task::JoinSet;

use self::handoff::Handoff;
pub use self::link_file::LinkFile;
use self::node_port::NodePort;
use self::readiness::Readiness;
use self::server::Server;
use crate::network::{links, namespace};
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
    /// Forwards ports of the node into the network namespace of `pid`. For each TCP port, it also
    /// listens on the unix socket `<socket_dir>/<node_port>`, where the node's ingress gets sockets
    /// that are connected directly to the program.
    pub fn for_ports(pid: u32, ports: &Ports) -> io::Result<Self> {
        let mut builder = Builder::new()?;
        for port in &ports.all {
            builder.add_port(pid, ports, port)?;
        }
        namespace::run_in(pid, || builder.start("port-proxy")).map_err(context(ENTER_NAMESPACE))?
    }

    /// Serves the links in `file` in the network namespace of `pid`.
    pub fn for_links(pid: u32, file: LinkFile) -> io::Result<Self> {
        links::redirect(pid, file.links()).map_err(io::Error::other)?;
        let mut builder = Builder::new()?;
        namespace::run_in(pid, || builder.add_links(file)).map_err(context(ENTER_NAMESPACE))??;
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
                let handoff = Handoff::bind(&ports.socket_dir, node_port)
                    .map_err(context(format!("listen in {}", ports.socket_dir.display())))?;
                self.tasks
                    .spawn(Server::new(socket, handoff, readiness).run(stop));
            }
            Protocol::Udp => {
                let socket = sockets::bind_on_node(host, node_port, sockets::bind_udp)
                    .map_err(cannot_bind)?;
                let mut targets = udp::Targets::default();
                let current_targets = move || {
                    if readiness.is_due() && readiness.check().is_ok() {
                        targets = readiness.target().iter().map(|t| t.to_string()).collect();
                    }
                    targets.clone()
                };
                self.tasks.spawn(udp::relay(socket, current_targets, stop));
            }
        }
        Ok(())
    }

    fn add_links(&mut self, file: LinkFile) -> io::Result<()> {
        let _runtime = self.runtime.enter();
        let protocols: Vec<_> = file.links().iter().map(|l| l.port.protocol).collect();
        let file = Arc::new(Mutex::new(file));
        for (index, protocol) in protocols.into_iter().enumerate() {
            let (file, address, stop) =
                (file.clone(), links::listener(index), self.stop.subscribe());
            let targets = move || {
                let mut file = file.lock().unwrap_or_else(PoisonError::into_inner);
                file.targets(index)
            };
            match protocol {
                Protocol::Tcp => {
                    // The kernel lowers the backlog to `somaxconn`.
                    let listener = sockets::bind_tcp(address)?.listen(u16::MAX.into())?;
                    self.tasks.spawn(link::relay(listener, targets, stop))
                }
                Protocol::Udp => {
                    let socket = sockets::bind_udp(address)?;
                    self.tasks.spawn(udp::relay(socket, targets, stop))
                }
            };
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
