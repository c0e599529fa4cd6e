//! A test in a network of its own, for tests that measure it or must not reach other machines.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};

/// Set where a test runs that was started again.
const ALONE: &str = "FLEET_TEST_ALONE";

/// What every kernel has, and lets every network have: cubic only where it is the machine's own choice.
/// Others pace what they send by what they have seen of the path, and may take a loopback that waits for
/// a busy processor for a slow one.
const CONGESTION_CONTROL: &str = "reno";

/// Runs `test` of this binary again where there is nothing but a loopback; false when this is that run.
///
/// # Errors
/// When it fails there, or no network can be made.
pub fn alone(test: &str) -> Result<bool> {
    rerun_alone(&["--exact", test, "--nocapture", "--test-threads=1"])
}

/// Like [`alone`], for any arguments of this program. Its mounts are not visible outside, but propagate
/// between the processes it starts, as on a machine with systemd.
pub fn rerun_alone(arguments: &[&str]) -> Result<bool> {
    if std::env::var_os(ALONE).is_some() {
        return Ok(false);
    }
    let program = std::env::current_exe().context("finding this test")?;
    let prepare = format!(
        "ip link set lo up && echo {CONGESTION_CONTROL} >/proc/sys/net/ipv4/tcp_congestion_control \
         && mount --make-rshared / && exec \"$0\" \"$@\""
    );
    let status = Command::new("unshare")
        .args(["--net", "--mount", "sh", "-c", &prepare])
        .arg(program)
        .args(arguments)
        .env(ALONE, "1")
        .status()
        .context("starting unshare (util-linux)")?;
    ensure!(
        status.success(),
        "{arguments:?} failed in a network of its own"
    );
    Ok(true)
}
