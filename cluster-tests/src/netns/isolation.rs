//! Runs a test in its own network namespace, for tests that measure the network or must not reach
//! other machines.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};

/// Set in the environment of the process inside the namespace, to a file in which it
/// confirms its start. A test program succeeds also if no test has the name that it got.
const INSIDE_NAMESPACE: &str = "FLEET_TEST_ALONE";

/// The TCP congestion control in the namespace. Every kernel has reno and allows it in every
/// namespace; cubic is allowed only if it is the machine's default. Algorithms that pace their
/// packets can mistake the loopback device of a busy machine for a slow link.
const CONGESTION_CONTROL: &str = "reno";

/// Runs `test` of this binary again in a namespace that has only a loopback device. Returns `true`
/// if the test passed there, and `false` if this process is already inside the namespace.
pub fn run_test_isolated(test: &str) -> Result<bool> {
    rerun_isolated(&["--exact", test, "--include-ignored", "--nocapture"])
}

/// Like [`run_test_isolated`], for any arguments of this program. The mounts of the new process are
/// not visible outside, but propagate between the processes that it starts, as on a machine with
/// systemd.
pub fn rerun_isolated(arguments: &[&str]) -> Result<bool> {
    if let Some(proof) = std::env::var_os(INSIDE_NAMESPACE) {
        std::fs::write(proof, "started")?;
        return Ok(false);
    }
    let program = std::env::current_exe().context("finding the running program")?;
    let prepare = format!(
        "ip link set lo up && echo {CONGESTION_CONTROL} >/proc/sys/net/ipv4/tcp_congestion_control \
         && mount --make-rshared / && exec \"$0\" \"$@\""
    );
    let proof = tempfile::NamedTempFile::new()?;
    let status = Command::new("unshare")
        .args(["--net", "--mount", "sh", "-c", &prepare])
        .arg(program)
        .args(arguments)
        .env(INSIDE_NAMESPACE, proof.path())
        .status()
        .context("starting unshare (util-linux)")?;
    ensure!(
        status.success(),
        "{arguments:?} failed in its network namespace"
    );
    let has_started = proof.as_file().metadata()?.len() > 0;
    ensure!(has_started, "{arguments:?} ran nothing");
    Ok(true)
}
