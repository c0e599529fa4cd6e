//! Killed builds, full disks and pruning of the cache.
//!
//! Each test node has its own disk of 100 MiB.

use std::fs;
use std::path::Path;

use crate::harness::{BASE, Node, assert_error, wait_for};

#[test]
fn a_killed_build_leaves_no_mounts_its_secrets_are_pruned_and_the_next_one_works() {
    let Some(mut node) = Node::new() else { return };
    let root = node.sh("findmnt -nft cgroup2 -o TARGET || true");
    let cgroup = Path::new(&root).join(format!("fleet-builder-test-{}", std::process::id()));
    if root.is_empty() || fs::create_dir(&cgroup).is_err() {
        return fleet_testing::skip("no writable cgroup v2 hierarchy");
    }
    node.cgroup = Some(cgroup.clone());
    node.spec
        .secrets
        .insert("TOKEN".into(), "s3cr3t-value".into());
    let members = || fs::read_to_string(cgroup.join("cgroup.procs")).unwrap();
    let text = format!("{BASE}RUN --mount=type=secret,id=TOKEN echo step $((6*7)); sleep 600\n");
    for log_line in ["STEP 1", "STEP 2", "STEP 3", "step 42"] {
        let job = node.start_build(&text);
        wait_for(log_line, || node.log().contains(log_line));
        if log_line == "step 42" {
            let read = |pid: &str, file| {
                fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default()
            };
            let job_cgroups = read(&job.0.id().to_string(), "cgroup");
            wait_for("the step in the job's cgroups", || {
                members().lines().any(|pid| {
                    read(pid, "cmdline").contains("sleep") && read(pid, "cgroup") == job_cgroups
                })
            });
            assert!(
                !members()
                    .lines()
                    .any(|pid| read(pid, "cmdline").contains("s3cr3t"))
            );
        }
        wait_for("the processes to end", || {
            fs::write(cgroup.join("cgroup.kill"), "1").unwrap();
            members().is_empty()
        });
        assert_eq!(fleet_builder::result(&node.job.output).unwrap(), None);
        // Only the node's own disk is still mounted.
        assert_eq!(node.sh("grep -cF \"$PWD\" /proc/self/mounts"), "1");
    }
    wait_for("the removal of the secret", || {
        fleet_builder::prune(&node.job.cache).unwrap();
        node.sh("grep -rl s3cr3t-value .") == "./job.json"
    });
    node.build(BASE).unwrap();
    assert!(node.log().contains("Using cache"));
    assert_eq!(
        node.sh("find cache/*/root/overlay-containers -mindepth 1 -type d; ls cache/*/tmp"),
        ""
    );
}

#[test]
fn a_build_fails_when_the_disk_is_nearly_full_and_frees_its_space() {
    let Some(mut node) = Node::new() else { return };
    let text = format!("{BASE}RUN dd if=/dev/zero of=/big bs=1M count=90; sleep 600\n");
    assert_error(node.build(&text), &["disk is full"]);
    assert_eq!(node.sh("find cache -name big"), "");
    node.build(BASE).unwrap();
}

#[test]
fn the_cache_is_pruned_by_age_and_by_disk_pressure() {
    let Some(node) = Node::new() else { return };
    node.sh("for days in 1 2 3 15; do
        mkdir -p cache/$days; fallocate -l 5M cache/$days/file; touch -d \"-$days days\" cache/$days
    done");
    // Retry, because `prune` skips an entry while it is locked. A child process that another
    // test has forked can inherit the lock of the previous call, and holds it until it calls exec.
    let prune_to = |expected| {
        wait_for(expected, || {
            fleet_builder::prune(&node.job.cache).unwrap();
            node.sh("ls -m cache") == expected
        })
    };
    prune_to("1, 2, 3");
    node.sh("fallocate -l 70M filler");
    prune_to("1");
}
