//! The lock with which `./dev` keeps a second run from replacing the programs of its tests.

use std::process::Command;

use anyhow::Result;
use fleet_cluster_tests::{binaries::source_root, programs::run};

#[test]
fn the_target_directory_is_locked_until_the_script_ends() -> Result<()> {
    run_script(
        r#"bash -ec 'source "$0"; claim_target; ! flock --wait 1 dev.lock true' "$0" && flock --wait 60 dev.lock true"#,
    )
}

#[test]
fn a_script_can_give_up_the_lock() -> Result<()> {
    run_script(r#"source "$0"; claim_target; unlock_target; flock --wait 60 dev.lock true"#)
}

fn run_script(script: &str) -> Result<()> {
    let dir = tempfile::tempdir()?;
    run(Command::new("bash")
        .args(["-c", script])
        .arg(source_root().join("scripts/target.sh"))
        .current_dir(&dir)
        .env("CARGO_TARGET_DIR", dir.path()))
    .map(drop)
}
