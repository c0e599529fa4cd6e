//! Network faults between nodes. Each node has a network namespace, and all their traffic passes
//! through one more namespace, the router.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, ensure};

use super::lan::{Lan, ip_in};
use crate::node::Node;
use crate::programs::run;
use crate::wait;

/// Silently drops the packets from one node to another, in this direction only.
///
/// Its destructor restores the link. [`Fault::heal`] also checks that packets were lost.
#[derive(Debug)]
pub struct Cut {
    router_namespace: String,
    /// The router's device that leads to the sink, a namespace that discards all packets.
    device: String,
    /// The routing table that sends everything to `device`.
    table: String,
    /// The arguments of `ip rule` that select the packets for `table`.
    rule: Vec<String>,
    what: String,
}

impl Cut {
    fn create(lan: &Lan, from: usize, to: usize) -> Result<Cut> {
        let number = lan.cut_count.get() + 1;
        lan.cut_count.set(number);
        let (from_host, to_host) = (lan.lan_host(from)?, lan.lan_host(to)?);
        let cut = Cut {
            router_namespace: lan.namespace_name("lan"),
            device: format!("sink{number}"),
            // This number identifies the routing table and is also the priority of the rule, which
            // must precede the kernel's default rules.
            table: (1_000 + number).to_string(),
            rule: ["iif", &from_host.port, "to", &to_host.address.to_string()]
                .map(str::to_owned)
                .to_vec(),
            what: format!("node{} to node{}", from + 1, to + 1),
        };
        let namespace_option = ["-n", cut.router_namespace.as_str()];
        let (device, table) = (cut.device.as_str(), cut.table.as_str());
        let sink = lan.namespace_name("sink");
        let peer = ["type", "veth", "peer", "name", device, "netns", &sink];
        ip_in(
            namespace_option,
            &[&["link", "add", device][..], &peer].concat(),
        )?;
        // Without ARP, packets are sent to the sink immediately.
        ip_in(
            namespace_option,
            &["link", "set", "dev", device, "arp", "off", "up"],
        )?;
        ip_in(["-n", &sink], &["link", "set", "dev", device, "up"])?;
        ip_in(
            namespace_option,
            &["route", "add", "default", "dev", device, "table", table],
        )?;
        ip_in(namespace_option, &cut.rule_command("add"))?;
        Ok(cut)
    }

    fn rule_command(&self, verb: &'static str) -> Vec<&str> {
        let mut command = vec!["rule", verb, "pref", &self.table];
        command.extend(self.rule.iter().map(String::as_str));
        command.extend(["lookup", &self.table]);
        command
    }

    /// Returns the number of dropped packets.
    fn dropped_packets(&self) -> Result<u64> {
        let show = [
            "-n",
            &self.router_namespace,
            "-j",
            "-s",
            "link",
            "show",
            "dev",
            &self.device,
        ];
        let text = run(std::process::Command::new("ip").args(show))?;
        let links: serde_json::Value = serde_json::from_str(&text)?;
        let sent = &links[0]["stats64"]["tx"]["packets"];
        let sent = sent.as_u64();
        sent.ok_or_else(|| anyhow::anyhow!("no packet count in {text}"))
    }
}

impl Drop for Cut {
    fn drop(&mut self) {
        // If these commands fail, the rule and the device are removed later with the namespace.
        let namespace_option = ["-n", self.router_namespace.as_str()];
        drop(ip_in(namespace_option, &self.rule_command("del")));
        drop(ip_in(
            namespace_option,
            &["link", "del", "dev", &self.device],
        ));
    }
}

/// Cuts that were verified to block connections.
#[derive(Debug)]
pub struct Fault {
    pub what: String,
    /// Each cut, with the index of its source node and an address on its target node.
    cuts: Vec<(Cut, usize, SocketAddr)>,
}

impl Fault {
    /// Cuts every link `(from, to)` and checks that a connection over it fails. `from` and `to` are
    /// indexes into `nodes`, and `what` names the fault in messages.
    pub fn cut(
        lan: &Lan,
        nodes: &[Node],
        what: &str,
        pairs: impl IntoIterator<Item = (usize, usize)>,
    ) -> Result<Fault> {
        let mut cuts = Vec::new();
        for (from, to) in pairs {
            cuts.push((Cut::create(lan, from, to)?, from, nodes[to].api()));
        }
        ensure!(!cuts.is_empty(), "{what} cuts no link");
        let fault = Fault {
            what: what.to_owned(),
            cuts,
        };
        for (cut, reached) in fault.probe_all(lan)? {
            ensure!(!reached, "{what}: {} still connects", cut.what);
        }
        Ok(fault)
    }

    /// Cuts all links between the two sides.
    pub fn partition(lan: &Lan, nodes: &[Node], sides: [&[usize]; 2]) -> Result<Fault> {
        let [left, right] = sides;
        let crossing = left.iter().flat_map(|l| right.iter().map(|r| (*l, *r)));
        let pairs = crossing.flat_map(|(left, right)| [(left, right), (right, left)]);
        Fault::cut(lan, nodes, &format!("{left:?} | {right:?}"), pairs)
    }

    /// Cuts all links except those between neighbours in a ring.
    pub fn ring(lan: &Lan, nodes: &[Node]) -> Result<Fault> {
        let count = nodes.len();
        let distance = |a: usize, b: usize| (a + count - b) % count;
        let all = (0..count).flat_map(|a| (0..count).map(move |b| (a, b)));
        let non_neighbours = all.filter(|(a, b)| ![0, 1, count - 1].contains(&distance(*a, *b)));
        Fault::cut(lan, nodes, "a ring", non_neighbours)
    }

    /// Tries to connect across each cut, and returns whether the connection succeeded.
    fn probe_all(&self, lan: &Lan) -> Result<Vec<(&Cut, bool)>> {
        std::thread::scope(|scope| {
            let attempts: Vec<_> = self
                .cuts
                .iter()
                .map(|(cut, from, to)| {
                    let lan_host = lan.lan_host(*from).cloned();
                    let attempt = scope.spawn(move || lan_host?.reaches(*to));
                    (cut, attempt)
                })
                .collect();
            let results = attempts.into_iter().map(|(cut, attempt)| {
                let reached = attempt.join();
                let reached = reached.map_err(|_| anyhow::anyhow!("an attempt panicked"))?;
                Ok((cut, reached?))
            });
            results.collect()
        })
    }

    /// Restores the links, and fails unless every cut dropped packets and every link works again.
    /// Returns the number of dropped packets.
    pub async fn heal(self, lan: &Lan) -> Result<u64> {
        let mut lost = 0;
        for (cut, _, _) in &self.cuts {
            let dropped_packets = cut.dropped_packets()?;
            ensure!(
                dropped_packets > 0,
                "{}: {} dropped no packet",
                self.what,
                cut.what
            );
            lost += dropped_packets;
        }
        let links: Vec<_> = self
            .cuts
            .into_iter()
            .map(|(_, from, to)| (from, to))
            .collect();
        for (from, to) in links {
            let lan_host = lan.lan_host(from)?.clone();
            wait::until_within("a healed network", Duration::from_secs(10), async || {
                let (lan_host, to) = (lan_host.clone(), to);
                let reached = tokio::task::spawn_blocking(move || lan_host.reaches(to)).await??;
                ensure!(reached, "{} does not reach {to}", node_name(from));
                Ok(())
            })
            .await?;
        }
        Ok(lost)
    }
}

fn node_name(index: usize) -> String {
    format!("node{}", index + 1)
}
