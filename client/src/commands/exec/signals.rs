//! Signals that the client receives while it is attached to a remote command.

use futures::stream::{self, BoxStream, StreamExt as _};
use rustix::process::Signal;
use tokio::signal::unix::{SignalKind, signal};

use super::exit_with;
use crate::failure::{Failure, Result};

/// The signals that make the client end a remote command.
pub(crate) const INTERRUPTS: [Signal; 3] = [Signal::HUP, Signal::INT, Signal::TERM];

/// Catches the signals from now on, except those that this process already ignores, as under
/// `nohup`.
pub(crate) fn catch(signals: &[Signal]) -> Result<BoxStream<'static, Signal>> {
    let ignored = ignored_signals().unwrap_or(0);
    let mut streams = vec![stream::pending().boxed()];
    for &kind in signals {
        if ignored & (1 << (kind.as_raw() - 1)) != 0 {
            continue;
        }
        let mut receiver = signal(SignalKind::from_raw(kind.as_raw()))
            .map_err(|error| Failure::failed(format!("cannot handle signals: {error}")))?;
        let receiver = stream::poll_fn(move |task| receiver.poll_recv(task));
        streams.push(receiver.map(move |()| kind).boxed());
    }
    Ok(stream::select_all(streams).boxed())
}

/// Returns a mask in which bit N - 1 is set if this process ignores signal N.
fn ignored_signals() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let mask = status
        .lines()
        .find_map(|line| line.strip_prefix("SigIgn:"))?;
    u64::from_str_radix(mask.trim(), 16).ok()
}

/// Returns a `Failure` with the exit code that a shell reports for this signal.
pub(crate) fn ended_by(signal: Signal) -> Failure {
    exit_with(128 + signal.as_raw())
}
