//! Reads the machine's nftables rules, including those written by iptables-nft.

use std::io;

use netlink_packet_core::{NlasIterator, parse_u32_be};

use super::program::NFT;
use super::{Error, netlink};

pub(super) struct Ruleset {
    pub(super) chains: Vec<Chain>,
}

#[derive(Default)]
pub(super) struct Chain {
    /// Family and name, such as `ip filter`.
    pub(super) table: String,
    pub(super) name: String,
    /// The line with type, hook and policy. Empty unless this is a base chain.
    declaration: String,
    pub(super) rules: Vec<Rule>,
}

pub(super) struct Rule {
    /// Without `counter`, which iptables-restore adds to every rule.
    pub(super) text: String,
    pub(super) handle: String,
}

impl Ruleset {
    /// Reads the ruleset. It parses the text format, because JSON is a build option of nft and
    /// omits iptables targets.
    pub(super) fn read() -> Result<Self, Error> {
        let listing = NFT.run(&["--handle", "--stateless", "--terse", "list", "ruleset"])?;
        let (mut chains, mut table, mut current_chain) = (Vec::new(), String::new(), None);
        for line in listing.lines() {
            let (text, handle) = line.rsplit_once(" # handle ").unwrap_or((line, ""));
            let mut words: Vec<&str> = text.split_whitespace().collect();
            match (&words[..], &mut current_chain) {
                (["table", family, name, ..], None) => table = format!("{family} {name}"),
                (["chain", name, ..], None) => {
                    current_chain = Some(Chain {
                        table: table.clone(),
                        name: (*name).to_owned(),
                        ..Chain::default()
                    });
                }
                _ if line == "\t}" => chains.extend(current_chain.take()),
                (["type", ..], Some(chain)) => chain.declaration = words.join(" "),
                // Rules with more indentation belong to an anonymous chain.
                (_, Some(chain)) if !handle.is_empty() && !line.starts_with("\t\t\t") => {
                    words.retain(|word| *word != "counter");
                    let (text, handle) = (words.join(" "), handle.to_owned());
                    chain.rules.push(Rule { text, handle });
                }
                _ => {}
            }
        }
        Ok(Self { chains })
    }

    pub(super) fn table(&self, table: &str) -> impl Iterator<Item = &Chain> {
        self.chains.iter().filter(move |chain| chain.table == table)
    }

    pub(super) fn rules(&self, table: &str) -> impl Iterator<Item = &str> {
        let rules = self.table(table).flat_map(|chain| &chain.rules);
        rules.map(|rule| rule.text.as_str())
    }

    /// Whether the chain's policy or an unconditional rule drops packets. The recursion ends
    /// because the kernel rejects loops.
    pub(super) fn denies_by_default(&self, chain: &Chain) -> bool {
        let denies = |rule: &Rule| match rule.text.split(' ').collect::<Vec<_>>()[..] {
            ["drop" | "reject", ..] => true,
            ["log", ref rest @ ..] => rest.contains(&"drop") || rest.contains(&"reject"),
            ["xt", "target", target, ..] | ["#", target, ..] => target.contains("REJECT"),
            ["jump" | "goto", target, ..] => self
                .table(&chain.table)
                .any(|next| next.name == target && self.denies_by_default(next)),
            _ => false,
        };
        chain.declaration.contains("policy drop") || chain.rules.iter().any(denies)
    }
}

impl Chain {
    pub(super) fn filters_forwarded_ipv4(&self) -> bool {
        let ipv4 = self.table.starts_with("ip ") || self.table.starts_with("inet ");
        ipv4 && self.declaration.contains("hook forward")
    }
}

/// A counter that the kernel increments with every change of the ruleset.
pub(super) fn generation() -> io::Result<u32> {
    const GET_GENERATION: i32 = libc::NFNL_SUBSYS_NFTABLES << 8 | libc::NFT_MSG_GETGEN;
    const NFGENMSG: [u8; 4] = [0; 4];
    const NFTA_GEN_ID: u16 = 1;
    let socket = netlink::Socket::open(rustix::net::netlink::NETFILTER)?;
    let reply = socket.query(GET_GENERATION as u16, 0, &NFGENMSG)?.concat();
    let attributes = NlasIterator::new(reply.get(NFGENMSG.len()..).unwrap_or_default());
    let id = attributes
        .flatten()
        .find(|attribute| attribute.kind() == NFTA_GEN_ID);
    parse_u32_be(id.ok_or(io::ErrorKind::InvalidData)?.value()).map_err(io::Error::other)
}
