//! Python's grpcio, with gRPC server reflection instead of `.proto` files, lists environments and
//! activates a release. Also checks that events name their app.

use std::path::Path;
use std::process::Stdio;

use anyhow::{Result, ensure};
use fleet_cluster_tests::app::{self, Shop};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::python::GRPC;
use serde_json::Value;
use tokio::process::Command;

#[tokio::test(flavor = "multi_thread")]
async fn a_client_needs_no_proto_files() -> Result<()> {
    let python = GRPC.python().await?;
    let cluster = Cluster::start(1).await?;
    let mut sources = Shop::deploy(&cluster, "one").await?;
    let cli = cluster.cli.in_dir(&sources.repository.dir);
    let next = sources.load_version(&cli, "two").await?;

    let script = Path::new("fixtures/reflection.py");
    let authorities = cluster.nodes[0].dir.join("trust/authorities.pem");
    let authorities = authorities.to_string_lossy().into_owned();
    let output = Command::new(python)
        .arg(script)
        .args([
            &cluster.nodes[0].api().to_string(),
            &cluster.credentials.operator_token,
            &authorities,
            app::APP,
            &next,
        ])
        .stdin(Stdio::null())
        .output()
        .await?;
    let stdout = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{stdout}\n{errors}");
    ensure!(stdout.contains("environment prod"), "{stdout}");
    ensure!(stdout.contains("done"), "{stdout}");
    app::expect_version(cluster.nodes[0].http(), "two").await?;
    events_name_their_app(&cluster).await?;
    cluster.end()
}

async fn events_name_their_app(cluster: &Cluster) -> Result<()> {
    let events_command = ["events", "-a", app::APP, "--limit", "1000", "-o", "json"];
    let events: Vec<Value> = serde_json::from_str(&cluster.cli.ok(&events_command).await?.stdout)?;
    for kind in ["app", "build", "rollout"] {
        ensure!(
            events.iter().any(|event| event["kind"] == kind),
            "no {kind}: {events:?}"
        );
    }
    ensure!(
        events.iter().all(|event| event["app"] == app::APP),
        "{events:?}"
    );
    Ok(())
}
