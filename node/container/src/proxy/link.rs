//! Accepts what a container sends to the host names of its links. The keeper passes TCP connections
//! to the gateway, and relays UDP to the loopback ports of the gateway.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use fleet_model::port::{Protocol, TransportPort};
use fleet_network::files::Watched;
use fleet_network::{local, sockets, udp};
use rustix::net::sockopt;
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, TcpStream, unix::pipe};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::link_file::{ClosedHost, LinkFile};
use super::relay::FLUSH_TIMEOUT;
use super::short_paths::ShortPaths;
use crate::network::{links, namespace};

/// How often the file and the ports of neighbors are checked.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The links of a container that has not started yet.
pub struct Links {
    path: PathBuf,
    file: Arc<Watched<LinkFile>>,
    /// The index of a host name determines its address, so none is ever removed.
    hosts: watch::Sender<Vec<String>>,
}

impl Links {
    #[must_use]
    pub fn open(path: PathBuf) -> Self {
        let file = Arc::new(Watched::<LinkFile>::new(path.clone()));
        let hosts = watch::Sender::new(file.get().hosts().into_iter().cloned().collect());
        Self { path, file, hosts }
    }

    /// Returns the names for [`hosts`](crate::network::hosts).
    #[must_use]
    pub fn hosts(&self) -> Vec<String> {
        self.hosts.borrow().clone()
    }
}

pub(super) struct LinkProxy {
    links: Links,
    changes: pipe::Receiver,
    short_paths: Option<ShortPaths>,
    /// The last one of `short_paths`, which is logged once.
    error: Option<String>,
    pid: u32,
    /// The container's `/etc/hosts`.
    hosts_file: PathBuf,
    /// The host index and the port of each UDP listener. `None` until the container has a link.
    udp_ports: Option<BTreeSet<(usize, u16)>>,
    closed: Vec<ClosedHost>,
    tasks: JoinSet<()>,
    stop: watch::Receiver<()>,
}

impl LinkProxy {
    pub(super) async fn new(
        pid: u32,
        links: Links,
        hosts_file: PathBuf,
        short_paths: bool,
        stop: watch::Receiver<()>,
    ) -> io::Result<Self> {
        let mut proxy = Self {
            changes: LinkFile::changes(&links.path)?,
            short_paths: ShortPaths::new(pid).filter(|_| short_paths),
            error: None,
            links,
            pid,
            hosts_file,
            udp_ports: None,
            closed: Vec::new(),
            tasks: JoinSet::new(),
            stop,
        };
        let file = proxy.links.file.get();
        proxy.add_links(&file)?;
        proxy.update_short_paths(&file).await;
        Ok(proxy)
    }

    pub(super) async fn run(mut self) {
        let (mut last, mut changes) = (Arc::default(), [0; 64]);
        loop {
            tokio::select! {
                biased;
                _ = self.stop.changed() => break,
                _ = timeout(POLL_INTERVAL, self.changes.read(&mut changes)) => {}
            }
            let file = self.links.file.get();
            // Before a host opens, so that a program that waits for it gets the short path.
            self.update_short_paths(&file).await;
            if !Arc::ptr_eq(&file, &last)
                && let Err(error) = self.add_links(&file)
            {
                crate::log(format!(
                    "warning: cannot update the links; restart the service: {error}"
                ));
            }
            last = file;
        }
        self.tasks.join_all().await;
    }

    async fn update_short_paths(&mut self, file: &LinkFile) {
        // With its first host name, the container gets the rules that guard the paths.
        let hosts = self.links.hosts();
        if let Some(paths) = self.short_paths.as_mut().filter(|_| !hosts.is_empty())
            && let Err(error) = paths.update(file.gateway.as_ref(), &hosts).await
            && self.error.replace(error.to_string()) != self.error
        {
            crate::log(format!("warning: cannot update a short path: {error}"));
        }
    }

    /// Sets up the host names and UDP ports that are new, and opens or closes hosts.
    fn add_links(&mut self, file: &LinkFile) -> io::Result<()> {
        let (mut hosts, mut new_hosts) = (self.links.hosts(), file.hosts());
        let known = hosts.len();
        for host in &hosts {
            new_hosts.remove(host);
        }
        hosts.extend(
            new_hosts
                .into_iter()
                .take(links::MAX_ADDRESSES - known)
                .cloned(),
        );
        if hosts.is_empty() {
            return Ok(());
        }
        if self.udp_ports.is_none() {
            // The kernel lowers the backlog to `somaxconn`.
            let listener =
                self.inside(|| sockets::bind_tcp(links::TCP_LISTENER)?.listen(u16::MAX.into()))?;
            let (file, hosts) = (self.links.file.clone(), self.links.hosts.subscribe());
            self.tasks
                .spawn(accept(listener, file, hosts, self.stop.clone()));
            let socket = self.inside(|| sockets::bind_udp(links::TCP_LISTENER))?;
            self.tasks.spawn(super::resolver::serve(
                socket,
                self.links.hosts.subscribe(),
                self.stop.clone(),
            ));
        }
        let mut rules = self
            .udp_ports
            .is_none()
            .then(links::table)
            .unwrap_or_default();
        self.udp_ports.get_or_insert_default();
        for link in file
            .links
            .iter()
            .filter(|it| it.port.protocol == Protocol::Udp)
        {
            for (index, host) in hosts
                .iter()
                .enumerate()
                .filter(|(_, it)| link.hosts.contains(it))
            {
                rules += &self.add_udp_port(index, host.clone(), link.port)?;
            }
        }
        if file.closed != self.closed {
            let indexes: BTreeMap<_, _> = hosts.iter().zip(0..).collect();
            let closed = file.closed.iter();
            rules += &links::closed_rules(
                closed.filter_map(|it| Some((*indexes.get(&it.name)?, &it.open_ports))),
            );
        }
        if !rules.is_empty() {
            self.inside(|| links::apply(&rules).map_err(io::Error::other))?;
        }
        self.closed.clone_from(&file.closed);
        let lines = links::hosts(&hosts, known);
        self.links.hosts.send_replace(hosts);
        if lines.is_empty() {
            return Ok(());
        }
        // Append, because the program may have added lines of its own.
        let mut hosts_file = File::options().append(true).open(&self.hosts_file)?;
        hosts_file.write_all(format!("\n{lines}").as_bytes())
    }

    /// Returns the rule that leads to the new listener, or nothing if the port is known.
    fn add_udp_port(
        &mut self,
        index: usize,
        host: String,
        port: TransportPort,
    ) -> io::Result<String> {
        let ports = self.udp_ports.get_or_insert_default();
        let address = links::udp_listener(ports.len());
        if ports.len() == links::MAX_ADDRESSES || !ports.insert((index, port.number)) {
            return Ok(String::new());
        }
        let (socket, file) = (
            self.inside(|| sockets::bind_udp(address))?,
            self.links.file.clone(),
        );
        let targets = move || {
            let file = file.get();
            file.targets(&host, port)
                .iter()
                .filter_map(|it| it.parse().ok())
                .collect()
        };
        self.tasks
            .spawn(udp::relay(socket, None, targets, self.stop.clone()));
        Ok(links::udp_rule(index, port.number, address))
    }

    fn inside<T: Send>(&self, work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
        let runtime = Handle::current();
        namespace::run_in(self.pid, || {
            let _runtime = runtime.enter();
            work()
        })?
    }
}

async fn accept(
    listener: TcpListener,
    file: Arc<Watched<LinkFile>>,
    hosts: watch::Receiver<Vec<String>>,
    mut stop: watch::Receiver<()>,
) {
    let unflushed = watch::Sender::new(());
    let serve = |program: TcpStream| {
        // A connection that cannot be forwarded is reset.
        let _ = program.set_zero_linger();
        let Ok(to) = sockopt::ip_original_dst(&program) else {
            return;
        };
        let Some(host) = hosts.borrow().get(links::index(*to.ip())).cloned() else {
            return;
        };
        let (file, unflushed) = (file.get(), unflushed.subscribe());
        tokio::spawn(async move {
            // The keeper does not exit before the gateway has the connection.
            let _unflushed = unflushed;
            let gateway = file.gateway.as_ref().ok_or(io::ErrorKind::NotFound)?;
            let found = gateway.hosts.iter().find(|(name, _)| *name == host);
            let connect = local::Connect {
                caller: gateway.caller,
                destination: found.ok_or(io::ErrorKind::NotFound)?.1.clone(),
                port: to.port(),
            };
            local::pass(&gateway.socket, connect, &program).await
        });
    };
    sockets::accept_until(listener, stop.changed(), serve).await;
    let _ = timeout(FLUSH_TIMEOUT, unflushed.closed()).await;
}
