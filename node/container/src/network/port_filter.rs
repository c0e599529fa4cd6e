//! The firewall rules that close the ports of a node's frontends. A container binds loopback
//! instead, but a plain process chooses its address itself.
//!
//! The rules name single ports, because other programs, such as sshd, may listen within
//! `frontend_ports`. Each node has its own table, since several can share a machine.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use fleet_model::port::{Protocol, TransportPort};

use super::program::NFT;
use super::{Error, INTERFACE_PREFIX, ruleset};

const NFS_PORT: u16 = 2049;
/// The pause before rules that have failed are tried again.
const RETRY: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    /// Only this machine may connect to these.
    pub ports: BTreeSet<TransportPort>,
    /// Those of `ports` that this machine's containers may reach too.
    pub agent_ports: BTreeSet<u16>,
    /// The addresses of the nodes.
    pub nodes: BTreeSet<IpAddr>,
    /// Only the nodes may connect to the NFS server.
    pub restricts_nfs: bool,
}

struct Applied {
    table: String,
    rules: Rules,
    time: Instant,
    /// The kernel's counter of changes, from before the table was last seen.
    generation: Option<u32>,
    result: Result<(), String>,
}

static APPLIED: Mutex<Option<Applied>> = Mutex::new(None);

fn applied() -> MutexGuard<'static, Option<Applied>> {
    APPLIED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Installs the rules of a node, also if another program has removed them. Cheap if nothing has
/// changed. [`status`] reports a failure.
pub fn apply(cluster: &str, node: u64, rules: Rules) {
    if prerequisites().is_err() {
        return;
    }
    let cluster = cluster.replace(|it: char| !it.is_ascii_alphanumeric(), "");
    let (table, mut applied) = (format!("inet fleet_node_{cluster}_{node}"), applied());
    if let Some(last) = &mut *applied
        && (&last.table, &last.rules) == (&table, &rules)
        && last.is_current()
    {
        return;
    }
    let result = NFT.run_with_input(&["--file", "-"], &rules.script(&table));
    *applied = Some(Applied {
        table,
        rules,
        time: Instant::now(),
        generation: None,
        result: result.map(drop).map_err(|error| error.to_string()),
    });
}

/// Returns why the ports cannot be closed.
pub fn status() -> Result<(), String> {
    prerequisites()?;
    applied().as_ref().map_or(Ok(()), |it| it.result.clone())
}

/// Returns the ports that this process has closed to machines outside the cluster.
#[must_use]
pub fn closed_ports() -> BTreeSet<TransportPort> {
    let applied = applied();
    let rules = applied.iter().filter(|it| it.result.is_ok());
    rules.flat_map(|it| it.rules.closed()).collect()
}

fn prerequisites() -> Result<(), String> {
    match rustix::process::geteuid().is_root() {
        true => NFT
            .path()
            .map(drop)
            .map_err(|error: Error| error.to_string()),
        false => Err("firewall rules need fleetd to run as root".to_owned()),
    }
}

impl Applied {
    fn is_current(&mut self) -> bool {
        if self.result.is_err() {
            return self.time.elapsed() < RETRY;
        }
        if self.rules.closed().next().is_none() {
            return true;
        }
        let before = std::mem::replace(&mut self.generation, ruleset::generation().ok());
        let list = || NFT.run(&["--terse", "list", "table", &self.table]);
        before.is_some() && before == self.generation
            || list().is_ok_and(|it| it.contains("reject"))
    }
}

impl Rules {
    fn closed(&self) -> impl Iterator<Item = TransportPort> {
        let nfs = self.restricts_nfs.then_some(TransportPort::tcp(NFS_PORT));
        self.ports.iter().copied().chain(nfs)
    }

    /// Returns the transaction that replaces the table, or removes it if no port is closed.
    fn script(&self, table: &str) -> String {
        let removal = format!("add table {table}\ndelete table {table}\n");
        if self.closed().next().is_none() {
            return removal;
        }
        let ports = |protocol| {
            let numbers = self
                .closed()
                .filter(move |it| it.protocol == protocol)
                .map(|it| it.number);
            elements(numbers)
        };
        let (tcp, udp) = (ports(Protocol::Tcp), ports(Protocol::Udp));
        let [v4, v6] =
            [true, false].map(|v4| elements(self.nodes.iter().filter(|it| it.is_ipv4() == v4)));
        let agents = elements(self.agent_ports.iter());
        // This turns on connection tracking for the machine, so it is left out if possible.
        let udp_rule = match self.ports.iter().any(|it| it.protocol == Protocol::Udp) {
            true => "udp dport @udp_ports ct direction reply accept",
            false => "",
        };
        // Only SYN is checked, so the connections from before a change continue. Masquerading
        // gives containers the address of their node, but no source port below 1024.
        format!(
            "{removal}table {table} {{
                set tcp_ports {{ type inet_service; {tcp} }}
                set udp_ports {{ type inet_service; {udp} }}
                set agent_ports {{ type inet_service; {agents} }}
                set nodes_v4 {{ type ipv4_addr; {v4} }}
                set nodes_v6 {{ type ipv6_addr; {v6} }}
                chain from_nodes {{
                    tcp dport {NFS_PORT} tcp sport < 1024 accept
                }}
                chain closed {{
                    iif lo accept
                    iifname \"{INTERFACE_PREFIX}*\" tcp dport @agent_ports accept
                    ip saddr @nodes_v4 jump from_nodes
                    ip6 saddr @nodes_v6 jump from_nodes
                    meta l4proto tcp reject with tcp reset
                    reject
                }}
                chain input {{
                    type filter hook input priority filter;
                    tcp flags & (syn | ack) == syn tcp dport @tcp_ports goto closed
                    {udp_rule}
                    udp dport @udp_ports goto closed
                }}
            }}\n"
        )
    }
}

/// nft accepts no empty list.
fn elements(values: impl Iterator<Item = impl Display>) -> String {
    let values: Vec<_> = values.map(|it| it.to_string()).collect();
    match values.is_empty() {
        true => String::new(),
        false => format!("elements = {{ {} }};", values.join(", ")),
    }
}
