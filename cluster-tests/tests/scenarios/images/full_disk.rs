//! A full disk fails an upload, a build or an unpack with a specific error, and nothing else.

use std::fs::File;
use std::path::Path;

use anyhow::{Result, ensure};
use fleet_cluster_tests::cli::REFUSED;
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::disk::Disk;
use fleet_cluster_tests::images::{Buildah, Project, Registry};
use fleet_cluster_tests::process::Role;
use rustix::fs::{FallocateFlags, fallocate, statvfs};

use super::resources::Resources;
use super::{BUSYBOX, expect_no_failures, isolated};

#[test]
#[ignore = "long"]
fn a_full_disk_fails_only_the_operation_that_needs_space() -> Result<()> {
    isolated(BUSYBOX, async {
        let directory = tempfile::tempdir()?;
        let _disk = Disk::mount_new(directory.path(), "2G")?;
        scenario(directory.path()).await
    })
}

async fn scenario(disk: &Path) -> Result<()> {
    let cluster = Cluster::start_below(disk).await?;
    let node = &cluster.nodes[0];
    let registry = Registry::start_mirror(&cluster, BUSYBOX).await?;
    let app = Project::example(&cluster, "hello").await?;
    app.deploy().await?;
    let (control, resources) = (node.process(Role::Control)?, Resources::measure(node)?);
    let load = app.load(20);
    let expect_full =
        async |command: &[&str]| app.cli.expect_failure(1, &["disk is full"], command).await;

    app.write("index.html", "pulled")?;
    let reference = format!("{}/hello", registry.address());
    Buildah::new()?.publish(
        &app.dir,
        &registry.add_base(BUSYBOX)?,
        &format!("docker://{reference}"),
    )?;
    app.write("index.html", "built, but not unpacked")?;
    app.cli.ok(&["build"]).await?;

    // Leaves 5 % free, which is less than the 10 % that fleet keeps free for its own state.
    let filler = fill(disk, 5)?;
    expect_full(&["releases", "promote"]).await?;
    // The source of this build is stored already and needs no upload, so the build fails on the
    // worker.
    expect_full(&["build"]).await?;
    app.write("index.html", "after the disk was full")?;
    // These commands need an upload, which is refused.
    for command in [
        &["release", "create", "--image", &reference][..],
        &["deploy"],
    ] {
        app.cli
            .expect_failure(REFUSED, &["disk is full"], command)
            .await?;
    }
    app.cli.ok(&["apps", "create", "other"]).await?;
    drop(filler);

    // There is enough space to begin, and the build itself uses it up.
    let filler = fill(disk, 12)?;
    let disk_filling_step =
        "RUN while head -c 1000000 /dev/zero >>/large; do sleep 0.05; done; false\n";
    app.append("Dockerfile", disk_filling_step)?;
    expect_full(&["deploy"]).await?;
    app.replace("Dockerfile", disk_filling_step, "")?;
    app.expect_page("Hello").await?;
    drop(filler);

    app.deploy().await?;
    app.expect_page("after the disk was full").await?;
    resources.expect_no_leak(node).await?;
    ensure!(control.is_alive(), "the control process has ended");
    expect_no_failures(load).await?;
    cluster.end()
}

/// Leaves `percent` of the file system free until the file is dropped.
fn fill(disk: &Path, percent: u64) -> Result<File> {
    let space = statvfs(disk)?;
    let blocks = space.f_bavail - space.f_blocks * percent / 100;
    let file = tempfile::tempfile_in(disk)?;
    fallocate(&file, FallocateFlags::empty(), 0, blocks * space.f_frsize)?;
    Ok(file)
}
