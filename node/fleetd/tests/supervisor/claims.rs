//! Exclusive claims, and freezing the processes that have a claim.
//!
//! The supervisor refuses to start a second process with an exclusive claim of the same name.
//! Freezing pauses processes until they are thawed.

use std::{fs, os::unix::fs::PermissionsExt as _, time::Duration};

use fleet_supervisor::{Cgroups, Claim, ExitStatus, ProcessSpec, Refusal};

use super::harness::{Supervisor, eventually, exe, id, sh, skip, wait_for_output};

const VOLUME: &str = "volume 1";

fn spec_with_claim(name: &str, exclusive: bool, script: &str) -> ProcessSpec {
    let mut spec = sh(name, script);
    let name = VOLUME.into();
    spec.claims.push(Claim { name, exclusive });
    spec
}

#[tokio::test]
async fn an_exclusive_claim_survives_a_supervisor_crash_and_ends_with_its_process() {
    let mut supervisor = Supervisor::start().await;
    let client = supervisor.client.clone();
    let start = async |name, exclusive| {
        client
            .start(spec_with_claim(name, exclusive, "sleep 600"))
            .await
    };
    start("f-1", true).await.unwrap();
    start("f-2", false).await.unwrap();
    supervisor.crash().await;
    supervisor.recover().await;
    let refused = start("f-3", true).await.unwrap_err();
    assert_eq!(refused.to_string(), "volume 1 is in use by process f-1");
    client.kill(&id("f-1")).await.unwrap();
    start("f-3", true).await.unwrap();
    supervisor.finish().await;
}

#[tokio::test]
async fn a_freeze_ends_on_thaw_disconnect_crash_or_stop() {
    check_freezing(Supervisor::start().await).await;
}

#[tokio::test]
async fn freezing_works_without_cgroups() {
    if !rustix::process::geteuid().is_root() {
        return skip("hiding the cgroups needs root");
    }
    let directory = tempfile::tempdir().unwrap();
    let wrapper = directory.path().join("fleetd");
    let hide = r#"umount -l /sys/fs/cgroup; exec "$0" "$@""#;
    let script = format!(
        "#!/bin/sh\nexec unshare -m sh -c '{hide}' {:?} \"$@\"\n",
        exe()
    );
    // Write in a child process. A file that this process writes could still be open in a child that
    // another test has forked, and executing it would fail with ETXTBSY.
    let mut write = std::process::Command::new("sh");
    write
        .args(["-c", r#"printf %s "$0" > "$1""#, &script])
        .arg(&wrapper);
    assert!(write.status().unwrap().success());
    fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o755)).unwrap();
    let supervisor = Supervisor::start_from(&wrapper).await;
    assert_eq!(supervisor.capabilities.cgroups, Cgroups::None);
    check_freezing(supervisor).await;
}

async fn check_freezing(mut supervisor: Supervisor) {
    let (client, directory) = (supervisor.client.clone(), supervisor.dir.path().to_owned());
    let length = |name: &str| fs::metadata(directory.join(name)).map_or(0, |file| file.len());
    let wait_for_writes = async |name: &str| {
        let target = length(name) + 3;
        eventually("the process writes", || length(name) >= target).await;
    };
    for name in ["f-1", "f-2"] {
        let script = format!(
            "trap 'exit 7' TERM; echo ready; while echo >> {name}; do sleep 0.01; done & wait"
        );
        let mut spec = spec_with_claim(name, false, &script);
        spec.cwd.clone_from(&directory);
        spec.claims.retain(|_| name == "f-1");
        client.start(spec).await.unwrap();
        wait_for_output(&supervisor, name, "ready").await;
    }

    let frozen = client.freeze(VOLUME).await.unwrap();
    let before = length("f-1");
    wait_for_writes("f-2").await;
    assert_eq!(length("f-1"), before);
    let refused = client
        .start(spec_with_claim("f-3", false, "true"))
        .await
        .unwrap_err();
    // `Internal` means that the client should retry.
    assert_eq!(refused.refusal(), Some(Refusal::Internal));
    frozen.thaw().await.unwrap();
    wait_for_writes("f-1").await;

    // Dropping the freeze closes its connection, as if the client had died.
    drop(client.freeze(VOLUME).await.unwrap());
    wait_for_writes("f-1").await;

    let frozen = client.freeze(VOLUME).await.unwrap();
    supervisor.crash().await;
    supervisor.recover().await;
    wait_for_writes("f-1").await;
    frozen.thaw().await.unwrap_err();

    let frozen = client.freeze(VOLUME).await.unwrap();
    let stopped = client.stop(&id("f-1"), Duration::from_secs(20)).await;
    assert_ne!(
        stopped.unwrap().exit.unwrap().status(),
        ExitStatus::Signal(9)
    );
    let refused = frozen.thaw().await.unwrap_err();
    assert_eq!(refused.refusal(), Some(Refusal::Conflict));
    supervisor.finish().await;
}
