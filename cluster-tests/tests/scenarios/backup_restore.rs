//! A running cluster with 1,000 releases is backed up and restored in a new data directory. The
//! state has the same hash, the frontends start from the artefacts in the backup, and a damaged or
//! truncated file is refused. After a restore without artefacts, no build is shown as available.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::api::{Api, Credentials};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cli::REFUSED;
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::wait;
use fleet_local::{config::Paths, trust::Trust};
use fleet_proto::internal::{TrustRequest, membership_client::MembershipClient};
use fleet_proto::v1;
use fleet_trust::ExpectedPeer;
use futures::{StreamExt as _, TryStreamExt as _};
use tonic::transport::Endpoint;

/// The releases are spread over `ENVIRONMENTS`, because each environment keeps only its newest 20.
const RELEASES: usize = 1_000;
const ENVIRONMENTS: usize = 50;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_restore_has_the_same_state() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    Shop::deploy(&cluster, "one").await?;
    create_releases(&cluster).await?;

    let directory = tempfile::tempdir()?;
    let state_only = create_backup(&cluster, directory.path(), "bare", &[]).await?;
    let complete =
        create_backup(&cluster, directory.path(), "whole", &["--with-artefacts"]).await?;
    ensure!(complete.artefacts > 0, "no artefact is in {complete:?}");
    let releases = releases(&cluster.api(0)?).await?;
    ensure!(
        releases.len() >= RELEASES,
        "only {} releases",
        releases.len()
    );
    let old_credentials = cluster.credentials.clone();
    let old_id = cluster.api(0)?.status().await?.cluster_id;
    cluster.end()?;

    check_restore_without_artefacts(&state_only, &old_id).await?;
    check_restore_with_artefacts(&complete, &releases, &old_credentials).await
}

/// The agent makes the same call, and stores the authorities that it gets.
#[tokio::test(flavor = "multi_thread")]
async fn the_first_response_of_a_restored_node_has_the_new_authority() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let directory = tempfile::tempdir()?;
    let backup = create_backup(&cluster, directory.path(), "bare", &[]).await?;
    cluster.end()?;

    let restored = Cluster::start_unjoined().await?;
    let node = &restored.nodes[0];
    let first_call = async {
        let load = async || Ok(Trust::load(&Paths::new(&node.dir))?);
        let trust = wait::until("the node's certificate", load).await?;
        let endpoint = Endpoint::from_shared(format!("https://{}", node.api()))?;
        // Without a pause, because the state of the backup lasts only for milliseconds.
        let response = loop {
            if let Ok(channel) = trust.connect(&endpoint, ExpectedPeer::Control).await
                && let Ok(response) = MembershipClient::new(channel)
                    .trust(TrustRequest::default())
                    .await
            {
                break response.into_inner();
            }
        };
        let own = trust.credentials().authorities()[0].to_vec();
        ensure!(
            response.authorities == [own],
            "the response has other authorities"
        );
        Ok(())
    };
    let restore = ["cluster", "restore", &backup.path.to_string_lossy()];
    let first_call = async { tokio::time::timeout(wait::DEFAULT_DEADLINE, first_call).await? };
    tokio::try_join!(restored.cli.ok(&restore), first_call)?;
    restored.end()
}

/// The restored cluster has all data and serves requests.
async fn check_restore_with_artefacts(
    backup: &Backup,
    releases: &[String],
    old_credentials: &Credentials,
) -> Result<()> {
    let (mut restored, report) = Cluster::restore(&backup.path, &[]).await?;
    let report = report.json()?;
    ensure!(
        report["state_hash"] == backup.state_hash,
        "{report} is not {backup:?}"
    );
    ensure!(
        report["lost"].as_array().is_some_and(Vec::is_empty),
        "{report}"
    );
    let api = restored.api(0)?;
    let restored_releases = self::releases(&api).await?;
    ensure!(restored_releases == releases, "the releases differ");
    let status = api.status().await?;
    // `generation` is the log epoch.
    ensure!(status.generation == 1, "{status:?}");
    ensure!(status.snapshot_index >= backup.index, "{status:?}");
    // The restored node gets an id that no node of the old cluster can have had.
    ensure!(status.node_id == backup.index + 1, "{status:?}");
    ensure!(
        Api::new(api.address, old_credentials)?
            .status()
            .await
            .is_err(),
        "the old credentials still work"
    );
    let load = app::traffic(restored.ingresses(), 50);
    wait::until("the frontends to start again", async || {
        let frontends = restored.api(0)?.frontends(app::APP).await?;
        let healthy = frontends
            .iter()
            .filter(|frontend| frontend.status() == v1::ProcessStatus::Running)
            .count();
        ensure!(
            healthy == frontends.len() && healthy > 0,
            "{healthy} of {}",
            frontends.len()
        );
        Ok(())
    })
    .await
    .with_context(|| restored.logs())?;
    let load = load.start();
    load.wait_for_requests(100).await?;
    load.stop_without_failures().await?;
    // The restored cluster survives a restart, and nodes can join it.
    restored.nodes[0].stop().await?;
    restored.nodes[0].start().await?;
    restored.leader().await?;
    restored.join_one().await?;
    restored.wait_until_ready().await?;
    restored.wait_for_equal_states(2).await?;
    restored.end()
}

/// Damaged files and an invalid node name are refused. A valid restore has the same state, and
/// reports the builds that have lost their artefacts.
async fn check_restore_without_artefacts(backup: &Backup, old_id: &str) -> Result<()> {
    check_damaged_files_are_refused(backup).await?;
    let refused = Cluster::restore(&backup.path, &["--name", "Node_1"]).await;
    let refused = refused.err().context("an invalid node name was accepted")?;
    let text = format!("{refused:#}");
    ensure!(text.contains("is not a node name"), "{text}");
    let (restored, report) = Cluster::restore(&backup.path, &[]).await?;
    let report = report.json()?;
    ensure!(
        report["state_hash"] == backup.state_hash,
        "{report} is not {backup:?}"
    );
    ensure!(
        report["restored_from"] == *old_id && report["cluster_id"] != *old_id,
        "{report}"
    );
    ensure!(
        report["lost"]
            .as_array()
            .is_some_and(|lost| !lost.is_empty()),
        "{report}"
    );
    let release_list = restored
        .cli
        .ok(&["release", "list", "-a", app::APP])
        .await?;
    ensure!(!release_list.stdout.contains("AVAILABLE"), "{release_list}");
    restored.end()
}

async fn check_damaged_files_are_refused(backup: &Backup) -> Result<()> {
    let bytes = std::fs::read(&backup.path)?;
    let mut flipped = bytes.clone();
    flipped[bytes.len() / 2] ^= 1;
    for (name, bytes, expected_message) in [
        (
            "short",
            &bytes[..bytes.len() - 40],
            "it ends within its trailer",
        ),
        ("flipped", &flipped[..], "checksum"),
        ("script", b"#!/bin/sh", "not a backup file"),
    ] {
        let path = backup.path.with_extension(name);
        std::fs::write(&path, bytes)?;
        let refused = Cluster::restore(&path, &[]).await.err();
        let text = format!("{:#}", refused.context("the damaged backup was accepted")?);
        ensure!(
            text.contains(expected_message) && text.contains(&format!("ended with {REFUSED}")),
            "{name}: {text}"
        );
    }
    Ok(())
}

#[derive(Debug)]
struct Backup {
    path: PathBuf,
    index: u64,
    state_hash: String,
    artefacts: u64,
}

/// Creates a backup and returns what the command reports about it.
async fn create_backup(
    cluster: &Cluster,
    directory: &Path,
    name: &str,
    options: &[&str],
) -> Result<Backup> {
    let path = directory.join(name);
    let file = path.to_string_lossy();
    let mut command = vec!["cluster", "backup", &file, "-o", "json"];
    command.extend(options);
    let report = cluster.cli.ok(&command).await?.json()?;
    let number = |key: &str| report[key].as_u64().context(key.to_owned());
    Ok(Backup {
        index: number("index")?,
        state_hash: report["state_hash"]
            .as_str()
            .context("state_hash")?
            .to_owned(),
        artefacts: number("artefacts")?,
        path,
    })
}

/// Each change of a variable creates a release.
async fn create_releases(cluster: &Cluster) -> Result<()> {
    let api = cluster.api(0)?;
    let environment_calls = futures::stream::iter(0..ENVIRONMENTS).map(|number| {
        let mut environments = api.environments();
        async move {
            let request = v1::CreateEnvironmentRequest {
                request_id: format!("environment-{number}"),
                app: app::APP.to_owned(),
                name: format!("qa{number}"),
                ..Default::default()
            };
            environments.create(request).await.map(drop)
        }
    });
    environment_calls
        .buffer_unordered(8)
        .try_collect::<()>()
        .await?;
    let release_calls = futures::stream::iter(0..RELEASES).map(|index| {
        let mut variables = api.variables();
        async move {
            let request = v1::SetVariablesRequest {
                request_id: format!("release-{index}"),
                app: app::APP.to_owned(),
                environment: format!("qa{}", index % ENVIRONMENTS),
                variables: BTreeMap::from([(format!("KEY_{index}"), index.to_string())]),
                ..Default::default()
            };
            variables.set(request).await.map(drop)
        }
    });
    release_calls
        .buffer_unordered(16)
        .try_collect::<()>()
        .await?;
    Ok(())
}

/// Returns the sorted ids of the releases in the `qa` environments.
async fn releases(api: &Api) -> Result<Vec<String>> {
    let mut all = Vec::new();
    for number in 0..ENVIRONMENTS {
        let releases = api.releases(app::APP, &format!("qa{number}")).await?;
        all.extend(releases.into_iter().map(|release| release.id));
    }
    all.sort();
    Ok(all)
}

/// A schedule takes its first backup immediately. A failure is reported, and a corrected schedule
/// works.
#[tokio::test(flavor = "multi_thread")]
async fn backups_are_taken_by_schedule() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let list_backups = async || cluster.cli.json(&["cluster", "backup", "list"]).await;
    let schedule = ["cluster", "backup", "schedule", "60s", "--keep", "2"];
    // Not even root can create a file in /proc.
    let unwritable = [&schedule[..], &["--dir", "/proc/backups"]].concat();
    cluster.cli.ok(&unwritable).await?;
    wait::until("a failure to be reported", async || {
        let list = list_backups().await?;
        ensure!(
            list["failure"].is_string() && list["backups"] == serde_json::json!([]),
            "{list}"
        );
        Ok(())
    })
    .await
    .with_context(|| cluster.logs())?;
    let events = cluster.api(0)?.events().await?;
    let reported = events
        .iter()
        .any(|event| event.text.starts_with("backup failed on node node1"));
    ensure!(reported, "no event of the failure: {events:?}");

    cluster.cli.ok(&schedule).await?;
    let first_backup = wait::until("a backup to be taken", async || {
        let list = list_backups().await?;
        let first_backup = list["backups"]
            .as_array()
            .and_then(|backups| backups.first());
        first_backup.cloned().with_context(|| list.to_string())
    })
    .await?;
    let path = PathBuf::from(first_backup["path"].as_str().context("path")?);
    ensure!(
        path.starts_with(cluster.nodes[0].dir.join("backups")),
        "{first_backup}"
    );
    let metadata = std::fs::metadata(&path)?;
    ensure!(
        Some(metadata.len()) == first_backup["bytes"].as_u64(),
        "{first_backup}, {} bytes",
        metadata.len()
    );
    ensure!(
        metadata.permissions().mode() & 0o777 == 0o600,
        "{metadata:?}"
    );
    let directory = tempfile::tempdir()?;
    let copy = directory.path().join("copy");
    std::fs::copy(&path, &copy)?;
    cluster
        .cli
        .ok(&["cluster", "backup", "schedule", "off"])
        .await?;
    cluster.end()?;
    let (restored, report) = Cluster::restore(&copy, &[]).await?;
    ensure!(
        report.json()?["state_hash"] == first_backup["state_hash"],
        "{report} is not {first_backup}"
    );
    restored.end()
}
