//! Adds and removes the exceptions for containers in iptables-legacy: rules that accept their
//! forwarded traffic. nftables cannot see the rules of iptables-legacy.

use super::program::IPTABLES_LEGACY;
use super::{Error, INTERFACE_PREFIX};

/// Returns whether the legacy filter table is loaded. It does not run iptables-legacy, because that
/// would load the table.
pub(super) fn is_in_use() -> bool {
    let tables = std::fs::read_to_string("/proc/thread-self/net/ip_tables_names");
    tables.is_ok_and(|tables| tables.lines().any(|table| table == "filter"))
        && IPTABLES_LEGACY.path().is_ok()
}

/// Adds the exceptions if they are `needed` and the FORWARD chain denies by default. Otherwise
/// removes them.
pub(super) fn set_exceptions(needed: bool) -> Result<(), Error> {
    if !is_in_use() {
        return Ok(());
    }
    let listing = run("-S")?;
    let needed = needed && denies_by_default(&listing, "FORWARD");
    for direction in ["-i", "-o"] {
        let rule = format!("FORWARD {direction} {INTERFACE_PREFIX}+ -j ACCEPT");
        if listing.contains(&format!("-A {rule}\n")) != needed {
            run(&format!("{} {rule}", if needed { "-I" } else { "-D" }))?;
        }
    }
    Ok(())
}

/// Whether the chain's policy or an unconditional rule drops packets, also in a chain it jumps to.
fn denies_by_default(listing: &str, chain: &str) -> bool {
    let denies = |line: &str| match line.split(' ').collect::<Vec<_>>()[..] {
        ["-P", name, "DROP"] | ["-A", name, "-j", "DROP" | "REJECT", ..] => name == chain,
        ["-A", name, "-j" | "-g", target] => name == chain && denies_by_default(listing, target),
        _ => false,
    };
    listing.lines().any(denies)
}

fn run(arguments: &str) -> Result<String, Error> {
    let arguments = ["--wait", "5"].into_iter().chain(arguments.split(' '));
    IPTABLES_LEGACY.run(&arguments.collect::<Vec<_>>())
}
