//! Keeps the firewall and IP forwarding in the state that the machine's containers need.

use std::fs::File;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::forwarding::Forwarding;
use super::ruleset::{self, Ruleset};
use super::{Error, iptables, nftables};

/// A lock file that serializes firewall changes by all fleetd processes on the machine.
const LOCK: &str = "/run/fleet-network.lock";
/// How often to retry after an error, and to check iptables-legacy, which has no change counter.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How long to wait for veth pairs to disappear. The kernel removes a pair shortly after the last
/// process of its namespace has exited.
const TEARDOWN_TIMEOUT: Duration = Duration::from_secs(1);

static LAST_RUN: Mutex<Option<Run>> = Mutex::new(None);

struct Run {
    /// The state before the run, so that a change during the run causes another run.
    state: State,
    time: Instant,
    result: Result<(), String>,
}

#[derive(PartialEq, Eq)]
struct State {
    forwarding: Forwarding,
    /// The kernel's counter of changes to the nftables ruleset.
    generation: u32,
    has_iptables_legacy: bool,
}

/// Adds missing firewall rules and enables forwarding if the machine has containers, and undoes
/// both otherwise.
pub(super) fn reconcile() -> Result<(), Error> {
    let _lock = lock().map_err(Error::io(format!("lock {LOCK}")))?;
    let forwarding = Forwarding::read()?;
    let ruleset = Ruleset::read()?;
    let needed = forwarding.has_containers;
    // In this order, forwarding is never enabled without the table that restricts it.
    if needed {
        nftables::ensure_table(&ruleset, &forwarding.restricted)?;
        forwarding.enable()?;
    } else {
        forwarding.disable()?;
        nftables::remove_table(&ruleset)?;
    }
    // Exceptions are rules in the chains of other firewalls that accept the traffic of containers.
    nftables::set_exceptions(&ruleset, needed).and(iptables::set_exceptions(needed))
}

/// Calls [`reconcile`] if the [`State`] has changed or a recheck is due. Otherwise returns the last
/// result.
pub(super) fn reconcile_if_changed() -> Result<(), String> {
    let forwarding = Forwarding::read().map_err(|error| error.to_string())?;
    if !forwarding.has_containers && !forwarding.is_modified() {
        return Ok(());
    }
    let state = State {
        forwarding,
        generation: ruleset::generation().map_err(|e| format!("cannot query nftables: {e}"))?,
        has_iptables_legacy: iptables::is_in_use(),
    };
    let mut last = LAST_RUN.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(run) = last.as_ref().filter(|run| run.state == state) {
        let expires = state.has_iptables_legacy || run.result.is_err();
        if !expires || run.time.elapsed() < RECHECK_INTERVAL {
            return run.result.clone();
        }
    }
    let result = reconcile().map_err(|error| error.to_string());
    // Forwarding has no change counter. If this run changed it, do not cache the result: the old
    // state would match again after another program disabled forwarding.
    let is_stable = Forwarding::read().is_ok_and(|now| now == state.forwarding);
    *last = is_stable.then(|| Run {
        state,
        time: Instant::now(),
        result: result.clone(),
    });
    result
}

/// Undoes fleet's changes, unless containers remain after [`TEARDOWN_TIMEOUT`].
pub(super) fn remove_if_unused() -> Result<(), Error> {
    if !rustix::process::geteuid().is_root() || !Path::new(LOCK).exists() {
        return Ok(());
    }
    let start = Instant::now();
    while Forwarding::read()?.has_containers {
        if start.elapsed() > TEARDOWN_TIMEOUT {
            return Ok(());
        }
        std::thread::sleep(TEARDOWN_TIMEOUT / 20);
    }
    reconcile()
}

fn lock() -> std::io::Result<File> {
    let mut options = File::options();
    let file = options.create(true).append(true).mode(0o600).open(LOCK)?;
    file.lock()?;
    Ok(file)
}
