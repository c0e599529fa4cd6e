//! Writes fleet's nftables table, and exceptions in the tables of other firewalls: rules that
//! accept the traffic of containers.

use std::collections::BTreeSet;

use super::program::{FIREWALL_CMD, NFT};
use super::ruleset::{Chain, Ruleset};
use super::veth::NO_LINK_LOCAL_GROUP;
use super::{Error, INTERFACE_PREFIX};

const TABLE: &str = "inet fleet";
const FIREWALLD_TABLE: &str = "inet firewalld";

/// Keeps containers from the metadata services of clouds, which hand out the node's credentials.
const LINK_LOCAL_RULES: [&str; 5] = [
    "ct direction reply return",
    // Some clouds have their resolver at such an address.
    "meta l4proto { tcp, udp } th dport 53 return",
    "ip daddr 169.254.0.0/16 reject",
    // Azure's WireServer.
    "ip daddr 168.63.129.16 tcp dport { 80, 32526 } reject",
    // Alibaba Cloud. Only this port, because VPNs assign addresses from the same range.
    "ip daddr 100.100.100.200 tcp dport 80 reject",
];

/// Replaces the table in one transaction, unless it already has all rules. `restricted` names the
/// interfaces that must forward nothing but replies to containers.
pub(super) fn ensure_table(ruleset: &Ruleset, restricted: &BTreeSet<String>) -> Result<(), Error> {
    let chains = chains(restricted);
    // Versions of nft print rules differently. So only the per-interface restrictions, which are
    // simple, are compared as text, and the other rules are counted.
    let present: Vec<&str> = ruleset.rules(TABLE).collect();
    let expected: usize = chains.iter().map(|(_, _, rules)| rules.len()).sum();
    let is_restricted = |name: &String| present.contains(&restriction(name).as_str());
    if present.len() == expected && restricted.iter().all(is_restricted) {
        return Ok(());
    }
    let mut script = format!("add table {TABLE}\ndelete table {TABLE}\ntable {TABLE} {{\n");
    for (name, declaration, rules) in chains {
        script += &format!("chain {name} {{\n{declaration}\n{}\n}}\n", rules.join("\n"));
    }
    apply(&(script + "}\n"))
}

pub(super) fn remove_table(ruleset: &Ruleset) -> Result<(), Error> {
    match ruleset.table(TABLE).next() {
        Some(_) => apply(&format!("delete table {TABLE}\n")),
        None => Ok(()),
    }
}

/// Name, declaration and rules of each chain.
fn chains(restricted: &BTreeSet<String>) -> [(&'static str, &'static str, Vec<String>); 5] {
    let [from, to] = container_matches();
    // Some routes, such as those of a VPN, have a smaller MTU than the default route.
    let clamp_mss = "tcp flags & (syn | rst) == syn tcp option maxseg size set rt mtu";
    let check_link_local = format!("{from} iifgroup {NO_LINK_LOCAL_GROUP} jump link_local");
    let mut forward = vec![
        check_link_local.clone(),
        format!("{from} {clamp_mss}"),
        format!("{to} {clamp_mss}"),
        format!("{to} ct state established,related accept"),
        format!("{to} drop"),
        // Invalid packets are not masqueraded and would leave with the container's address.
        format!("{from} ct state invalid drop"),
        // The restrictions below apply only to IPv4.
        "meta nfproto ipv6 accept".to_owned(),
    ];
    for name in restricted {
        // With br_netfilter, frames between the ports of a bridge pass this hook too.
        let bridged = format!(r#"iifname "{name}" oifname "{name}" meta iifkind "bridge" accept"#);
        forward.extend([bridged, restriction(name)]);
    }
    [
        ("link_local", "", LINK_LOCAL_RULES.map(Into::into).into()),
        (
            "input",
            "type filter hook input priority filter;",
            vec![check_link_local],
        ),
        (
            "prerouting",
            "type filter hook prerouting priority raw;",
            // Drop packets of containers with a forged source address.
            vec![format!("{from} fib saddr . iif oif missing drop")],
        ),
        (
            "forward",
            "type filter hook forward priority filter;",
            forward,
        ),
        (
            "postrouting",
            "type nat hook postrouting priority srcnat;",
            vec![
                // NFS servers trust the ports below 1024 of a node, and a container can bind them.
                // Masquerading would keep such a source port, so force a higher one.
                format!("{from} tcp dport 2049 masquerade to :1024-65535"),
                format!("{from} masquerade"),
            ],
        ),
    ]
}

fn restriction(interface: &str) -> String {
    format!(r#"iifname "{interface}" drop"#)
}

/// Matches for packets from and to containers.
fn container_matches() -> [String; 2] {
    ["iifname", "oifname"].map(|key| format!(r#"{key} "{INTERFACE_PREFIX}*""#))
}

/// Adds or removes the rules that accept container traffic in the chains of other firewalls. A
/// packet must pass every chain of a hook, so `accept` in fleet's table is not enough. An error in
/// one chain does not keep the others from being updated.
pub(super) fn set_exceptions(ruleset: &Ruleset, needed: bool) -> Result<(), Error> {
    let mut result = Ok(());
    for chain in &ruleset.chains {
        if chain.table == TABLE || !chain.filters_forwarded_ipv4() {
            continue;
        }
        let updated = if chain.table == FIREWALLD_TABLE && FIREWALL_CMD.path().is_ok() {
            set_firewalld_zone(ruleset, needed)
        } else {
            set_accept_rules(chain, needed && ruleset.denies_by_default(chain))
        };
        result = result.and(updated.map_err(|cause| Error::Chain {
            chain: format!("{} {}", chain.table, chain.name),
            cause: Box::new(cause),
        }));
    }
    result
}

/// The rules match interfaces only, because iptables-nft cannot read a table that has a native
/// `ct state` match. fleet's table checks the connection state.
fn set_accept_rules(chain: &Chain, needed: bool) -> Result<(), Error> {
    let Chain { table, name, .. } = chain;
    let mut script = String::new();
    for text in container_matches().map(|packets| format!("{packets} accept")) {
        let mut present = chain.rules.iter().filter(|rule| rule.text == text);
        if !needed {
            let handles = present.map(|rule| &rule.handle);
            script.extend(handles.map(|n| format!("delete rule {table} {name} handle {n}\n")));
        } else if present.next().is_none() {
            script += &format!("insert rule {table} {name} {text}\n");
        }
    }
    apply(&script)
}

/// Adds the container interfaces to firewalld's trusted zone, or removes them. Rules cannot be
/// inserted directly, because firewalld can make its table read-only for other processes.
/// Interfaces that the operator has assigned to another zone stay there.
fn set_firewalld_zone(ruleset: &Ruleset, needed: bool) -> Result<(), Error> {
    let [from, _] = container_matches();
    let mut rules = ruleset.rules(FIREWALLD_TABLE);
    let action = match needed {
        true if !rules.any(|rule| rule.contains(&from)) => "add",
        false if rules.any(|rule| rule.contains(&from) && rule.ends_with("_trusted")) => "remove",
        _ => return Ok(()),
    };
    let change = format!("--{action}-interface={INTERFACE_PREFIX}+");
    FIREWALL_CMD.run(&["--zone=trusted", &change]).map(drop)
}

fn apply(script: &str) -> Result<(), Error> {
    if !script.is_empty() {
        NFT.run_with_input(&["--file", "-"], script)?;
    }
    Ok(())
}
