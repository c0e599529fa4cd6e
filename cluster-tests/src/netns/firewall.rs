//! NAT and blocked ports, by nftables rules in the router of a [`Lan`].

use std::process::Command;

use anyhow::Result;

use super::lan::Lan;
use crate::programs::run;

/// Rules that last until the value is dropped.
#[derive(Debug)]
pub struct Firewall {
    router: String,
    table: String,
}

impl Firewall {
    /// Gives the connections of a node the router's address, and drops those to the node.
    pub fn nat(lan: &Lan, node: usize) -> Result<Firewall> {
        let device = &lan.lan_host(node)?.port;
        let chains = format!(
            "chain outbound {{ type nat hook postrouting priority srcnat; iifname {device} masquerade; }}
             chain inbound {{ type filter hook forward priority filter; oifname {device} ct state new drop; }}"
        );
        Self::add(lan, &chains)
    }

    /// Resets the new and the open connections from and to a node that use one of these TCP ports.
    pub fn block(lan: &Lan, node: usize, ports: impl Iterator<Item = u16>) -> Result<Firewall> {
        let device = &lan.lan_host(node)?.port;
        let ports = Vec::from_iter(ports.map(|it| it.to_string())).join(", ");
        let chains = format!(
            "chain blocked {{
                 tcp dport {{ {ports} }} reject with tcp reset
                 tcp sport {{ {ports} }} reject with tcp reset
             }}
             chain routed {{
                 type filter hook forward priority filter - 1
                 iifname {device} jump blocked
                 oifname {device} jump blocked
             }}"
        );
        Self::add(lan, &chains)
    }

    fn add(lan: &Lan, chains: &str) -> Result<Firewall> {
        let firewall = Firewall {
            router: lan.namespace_name("lan"),
            table: format!("table ip test_{}", rand::random::<u32>()),
        };
        firewall.nft(&format!("{} {{\n{chains}\n}}", firewall.table))?;
        Ok(firewall)
    }

    fn nft(&self, script: &str) -> Result<String> {
        run(Command::new("ip").args(["netns", "exec", &self.router, "nft", script]))
    }
}

impl Drop for Firewall {
    fn drop(&mut self) {
        // The namespace may be gone already.
        drop(self.nft(&format!("delete {}", self.table)));
    }
}
