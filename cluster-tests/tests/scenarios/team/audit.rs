//! The audit log is complete, is forwarded, and survives a restore.

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::wait;
use fleet_proto::v1::SetAutoscalingLimitsRequest;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::Value;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::{IDLE_APP, invite, prints, project, refused};

/// More than two segments.
const CHANGES: usize = 1_100;

#[tokio::test(flavor = "multi_thread")]
async fn records_are_filtered_forwarded_and_restored() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let (syslog, forwarded) = start_syslog().await?;
    cluster
        .cli
        .line(&format!("notifications add {syslog} --type audit"))
        .await?;
    let app = project(&cluster, "shop", IDLE_APP).await?;
    let (ada, token) = invite(&cluster, "ada", "admin", "shop").await?;
    for line in [
        "env set PASSWORD=sesame",
        "deploy",
        "env get PASSWORD",
        "exec web -- echo sesame",
    ] {
        ada.in_dir(&app.dir).line(line).await?;
    }
    refused(&ada, "env destroy prod --no-confirm", &[]).await?;
    refused(&ada, "node list", &[]).await?;
    let kept_token = ada.line("token create script").await?;
    let api = cluster.api(0)?;
    // Each is sent twice, and recorded once.
    let change = async |number: usize| {
        let request_id = (number / 2).to_string();
        let request = SetAutoscalingLimitsRequest {
            request_id,
            app: "shop".to_owned(),
            environment: "qa".to_owned(),
            min: 1,
            max: 2,
        };
        api.environments()
            .set_autoscaling_limits(request)
            .await
            .map(drop)
    };
    stream::iter(0..2 * CHANGES)
        .map(&change)
        .buffer_unordered(32)
        .try_collect::<()>()
        .await?;

    let expected = [
        "SignIn.Redeem",
        "variables=PASSWORD",
        "reveal=true",
        "exec echo",
        "Environments.Destroy",
        "PERMISSION_DENIED",
    ];
    wait::until("the refusal", async || {
        prints(&cluster.cli, "audit --user ada", &expected).await
    })
    .await?;
    ensure!(
        !prints(&ada, "audit --failed", &["Environments.Destroy"])
            .await?
            .contains("Nodes.List")
    );
    let all = cluster.cli.json(&["audit", "--limit", "5000"]).await?;
    let records = all.as_array().context("no list")?;
    ensure!(
        records
            .iter()
            .zip(1..)
            .all(|(record, sequence)| record["sequence"] == sequence)
    );
    let is_change = |record: &&Value| record["action"] == "Environments.SetAutoscalingLimits";
    ensure!(
        records.iter().filter(is_change).count() == CHANGES && !all.to_string().contains("sesame")
    );
    wait::until_true("all records at the syslog server", async || {
        (1..=records.len()).all(|sequence| {
            forwarded
                .borrow()
                .contains(&format!("\"sequence\":{sequence},"))
        })
    })
    .await?;

    let file = cluster.path().join("backup");
    cluster
        .cli
        .line(&format!("cluster backup {}", file.display()))
        .await?;
    let (restored, output) = Cluster::restore(&file, &[]).await?;
    ensure!(output.stdout.contains("fleet token list"), "{output}");
    let again = restored.cli.json(&["audit", "--limit", "5000"]).await?;
    ensure!(
        again
            .as_array()
            .is_some_and(|again| again.starts_with(records))
    );
    ensure!(
        restored
            .cli
            .with_env("FLEET_TOKEN", &kept_token)
            .line("env get PASSWORD")
            .await?
            == "sesame"
    );
    refused(&restored.cli.with_env("FLEET_TOKEN", &token), "apps", &[]).await?;
    restored.end()?;
    cluster.end()
}

async fn start_syslog() -> Result<(String, watch::Receiver<String>)> {
    let (listener, (sender, received)) = (
        TcpListener::bind("127.0.0.1:0").await?,
        watch::channel(String::new()),
    );
    let url = format!("tcp://{}", listener.local_addr()?);
    tokio::spawn(async move {
        while let Ok((mut socket, _)) = listener.accept().await {
            let mut text = String::new();
            drop(socket.read_to_string(&mut text).await);
            sender.send_modify(|all| *all += &text);
        }
    });
    Ok((url, received))
}
