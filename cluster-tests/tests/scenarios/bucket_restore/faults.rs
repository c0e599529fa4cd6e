//! A restore is repeated after a fault at each of its steps.

use std::net::Ipv4Addr;

use anyhow::{Result, ensure};
use fleet_cluster_tests::cli::REFUSED;
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::disk::Disk;
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::s3::{Action, Gate, S3Server};
use fleet_cluster_tests::{faults, wait};
use tokio::process::Child;

use super::{Backup, in_volume, start_with_notes};

const FILL: &str = "head -c 12M /dev/urandom > note";
const CHECKSUM: &str = "sha256sum note";

/// The requests that begin the steps of the download: the listing, the state and the blobs.
const DOWNLOAD_STEPS: [&str; 3] = ["list-type", "Z-", "/blobs/"];

#[derive(Clone, Copy, Debug)]
enum Victim {
    Command,
    Process(Role),
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_restore_continues_after_a_fault_at_any_step() -> Result<()> {
    let Some(s3) = S3Server::start().await? else {
        return Ok(());
    };
    let real = start_with_notes(FILL).await?;
    let checksum = in_volume(&real.cli, CHECKSUM).await?;
    let gate = Gate::start(Ipv4Addr::LOCALHOST, s3.address()).await?;
    let mut backup = Backup::set_up(&real, s3).await?;
    backup.endpoint = gate.endpoint();
    real.end()?;

    let mut spare = Cluster::start_unjoined().await?;
    a_small_disk_is_refused_before_the_download(&backup, &gate, &spare).await?;
    for step in DOWNLOAD_STEPS {
        interrupt_download(&backup, &gate, &mut spare, step).await?;
    }
    complete_blobs_are_not_downloaded_again(&backup, &gate, &mut spare).await?;
    finish(&backup, spare, &checksum).await?;

    let roles = [Role::Agent, Role::Supervisor, Role::Control].map(Victim::Process);
    for victim in roles.into_iter().chain([Victim::Command]) {
        // First when the node has become a member, and then while the data is loaded.
        let mut spare = Cluster::start_unjoined().await?;
        let command = backup.with_keys(&spare.cli).spawn(&backup.restore(&[]))?;
        let has_control = async || spare.nodes[0].process(Role::Control);
        wait::until("the control process", has_control).await?;
        kill(&mut spare, command, victim).await?;
        let command = backup.with_keys(&spare.cli).spawn(&backup.restore(&[]))?;
        wait::until("the load to begin", async || {
            let events = spare.cli.ok(&["events", "-a", "notes"]).await?;
            ensure!(events.stdout.contains("restoring volume"), "{events}");
            Ok(())
        })
        .await?;
        kill(&mut spare, command, victim).await?;
        finish(&backup, spare, &checksum).await?;
    }
    Ok(())
}

async fn a_small_disk_is_refused_before_the_download(
    backup: &Backup,
    gate: &Gate,
    spare: &Cluster,
) -> Result<()> {
    let _disk = Disk::mount_new(&spare.nodes[0].dir.join("blobs"), "16M")?;
    let cli = backup.with_keys(&spare.cli);
    cli.expect_failure(REFUSED, &["MiB are needed"], &backup.restore(&[]))
        .await?;
    ensure!(blob_requests(gate) == 0);
    Ok(())
}

async fn interrupt_download(
    backup: &Backup,
    gate: &Gate,
    spare: &mut Cluster,
    step: &'static str,
) -> Result<()> {
    let (cli, restore) = (backup.with_keys(&spare.cli), backup.restore(&[]));
    let at_step = move |action| {
        move |request: &str| match request.contains(step) {
            true => action,
            false => Action::Pass,
        }
    };
    for victim in [Victim::Command, Victim::Process(Role::Agent)] {
        gate.set_rule(at_step(Action::Hold));
        let command = cli.spawn(&restore)?;
        gate.until_held().await?;
        if matches!(victim, Victim::Process(_)) {
            faults::kill(&spare.nodes[0], Role::Supervisor).await?;
        }
        kill(spare, command, victim).await?;
        // The held requests must not complete this attempt, and the next must not wait for it.
        gate.set_rule(at_step(Action::Drop));
        cli.expect_failure(REFUSED, &["cannot reach the bucket"], &restore)
            .await?;
        gate.open();
        ensure!(spare.cli.json(&["node", "status"]).await?["initialised"] == false);
    }
    Ok(())
}

async fn complete_blobs_are_not_downloaded_again(
    backup: &Backup,
    gate: &Gate,
    spare: &mut Cluster,
) -> Result<()> {
    let (cli, restore) = (backup.with_keys(&spare.cli), backup.restore(&[]));
    let files = backup.s3.files();
    let blobs = files
        .iter()
        .filter(|it| it.parent().is_some_and(|it| it.ends_with("blobs")));
    let (blobs, mut seen) = (blobs.count(), 0);
    gate.set_rule(move |request| {
        seen += usize::from(request.contains("/blobs/"));
        if seen > 1 { Action::Hold } else { Action::Pass }
    });
    let command = cli.spawn(&restore)?;
    let objects = spare.nodes[0].dir.join("blobs/objects");
    let has_one = async || std::fs::read_dir(&objects).is_ok_and(|mut it| it.next().is_some());
    wait::until_true("one blob to be stored", has_one).await?;
    kill(spare, command, Victim::Process(Role::Agent)).await?;
    gate.open();
    gate.take_requests();
    cli.ok(&restore).await?;
    let requests = blob_requests(gate);
    ensure!(
        (1..blobs).contains(&requests),
        "{requests} requests for {blobs} blobs"
    );
    Ok(())
}

fn blob_requests(gate: &Gate) -> usize {
    let requests = gate.take_requests();
    requests.iter().filter(|it| it.contains("/blobs/")).count()
}

/// Kills the victim, and waits for the end of the command, whatever its result.
async fn kill(spare: &mut Cluster, mut command: Child, victim: Victim) -> Result<()> {
    match victim {
        Victim::Command => command.start_kill()?,
        Victim::Process(role) => {
            faults::kill(&spare.nodes[0], role).await?;
            if role == Role::Agent {
                spare.nodes[0].start().await?;
            }
        }
    }
    command.wait_with_output().await?;
    Ok(())
}

async fn finish(backup: &Backup, spare: Cluster, checksum: &str) -> Result<()> {
    let cli = backup.with_keys(&spare.cli);
    let result = cli.json(&backup.restore(&["--resume"])).await?;
    ensure!(result["data"][0]["status"] == "LOADED", "{result}");
    ensure!(in_volume(&spare.cli, CHECKSUM).await? == checksum);
    spare.end()
}
