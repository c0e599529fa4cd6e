//! The operator token and the cluster key are replaced under load, while the leader is killed.

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::cli::{Cli, REFUSED};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::ssh::SshClient;
use fleet_cluster_tests::writes::Writes;
use fleet_cluster_tests::{app, faults, programs, wait};

use super::server::GitServer;
use super::webhooks::{WebhookSender, field, push_event};
use super::{fleet, push, start, wait_for_version};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn no_request_fails_and_git_keeps_working() -> Result<()> {
    if !SshClient::available() {
        return Ok(());
    }
    let (mut cluster, mut shop) = start(3).await?;
    fleet(
        &cluster,
        "robot add deploy --role deployer --scope shop/prod",
    )
    .await?;
    fleet(&cluster, "access grant deploy --create-apps").await?;
    let robot = cluster.cli.with_env(
        "FLEET_TOKEN",
        &cluster.cli.line("token create load --user deploy").await?,
    );
    let key = SshClient::add(&cluster, "ci", &["--user", "deploy"]).await?;
    let server = GitServer::start(
        shop.repository.dir.clone(),
        &fleet(&cluster, "config publickey").await?,
    )
    .await?;
    fleet(&cluster, &format!("config repo {}", server.url)).await?;
    cluster.cli = cluster.cli.with_env("FLEET_APP", app::APP);
    let (secret, derived) = (
        field(&cluster, "config webhook", "secret").await?,
        derived_secrets(&cluster.cli).await?,
    );
    shop.commit_version("one")?;
    key.ok(&push(&key, "shop@node0: main")).await?;

    let (load, mut writes) = (
        app::traffic(cluster.ingresses(), 50).start(),
        Writes::default(),
    );
    let write = async {
        loop {
            writes.write(&robot).await?;
            load.wait_for_requests(10).await?;
        }
    };
    let token = tokio::select! {
        token = Box::pin(rotate_both(&cluster)) => token?,
        failed = Box::pin(write) => return failed,
    };
    let old = cluster.cli.clone();
    old.expect_failure(REFUSED, &["was replaced"], &["dashboard"])
        .await?;
    old.expect_failure(REFUSED, &["was replaced"], &["cluster", "token", "rotate"])
        .await?;
    adopt_token(&mut cluster, token).await?;
    writes.check(&cluster.cli).await?;
    ensure!(derived_secrets(&cluster.cli).await? == derived);
    shop.commit_version("two")?;
    key.ok(&push(&key, "shop@node1: main")).await?;
    wait_for_version(&cluster, "two").await?;
    let event = push_event("refs/heads/main", &shop.commit_version("three")?);
    WebhookSender {
        cluster: &cluster,
        secret: secret.clone(),
    }
    .github(&event, 202)
    .await?;
    wait_for_version(&cluster, "three").await?;

    let rotated = cluster
        .cli
        .json(&["cluster", "key", "rotate", "--compromised", "--no-confirm"])
        .await?;
    let (token, fingerprint) = rotated["operator_token"]
        .as_str()
        .zip(rotated["ca_fingerprint"].as_str())
        .context("no token")?;
    let ended = [old, robot, cluster.cli.clone()];
    cluster.credentials.ca_fingerprint = fingerprint.to_owned();
    adopt_token(&mut cluster, token.to_owned()).await?;
    wait::until_true("the new CA", async || {
        cluster
            .cli
            .line("cluster ca show")
            .await
            .is_ok_and(|pem| pem.matches("BEGIN").count() == 1)
    })
    .await?;
    for cli in ended {
        cli.with_env("FLEET_CA_FINGERPRINT", fingerprint)
            .expect_failure(REFUSED, &[], &["apps", "--timeout", "60s"])
            .await?;
    }
    ensure!(
        derived_secrets(&cluster.cli)
            .await?
            .iter()
            .all(|new| !derived.contains(new))
    );
    WebhookSender {
        cluster: &cluster,
        secret,
    }
    .github(&event, 401)
    .await?;
    key.fails(
        &push(&key, "shop@node2: main"),
        128,
        "Host key verification failed",
    )
    .await?;
    load.stop_without_failures().await?;
    restart_with_only_the_new_key(&mut cluster).await?;
    cluster.end()
}

/// Returns the new operator token.
async fn rotate_both(cluster: &Cluster) -> Result<String> {
    // The key is on the first node, and is not selected yet or has not replaced the old one.
    let has_new_key =
        async || read(cluster, 0, "cluster-key").is_ok_and(|text| text.lines().count() > 1);
    let kill = kill_leader_after(cluster, wait::until_true("the new key", has_new_key));
    tokio::try_join!(cluster.cli.retry(&["cluster", "key", "rotate"]), kill)?;
    let has_new_token = async || {
        (0..3).any(|node| {
            read(cluster, node, "operator-token").is_ok_and(|it| it.starts_with("fleet_"))
        })
    };
    let kill = kill_leader_after(cluster, wait::until_true("the new token", has_new_token));
    let (token, ()) = tokio::try_join!(
        field(cluster, "cluster token rotate", "operator_token"),
        kill
    )?;
    Ok(token)
}

async fn kill_leader_after(
    cluster: &Cluster,
    moment: impl Future<Output = Result<()>>,
) -> Result<()> {
    let leader = &cluster.nodes[cluster.leader().await?];
    moment.await?;
    faults::wait_for_replacement(leader, &faults::kill(leader, Role::Control).await?).await?;
    cluster.wait_until_ready().await.map(drop)
}

async fn adopt_token(cluster: &mut Cluster, token: String) -> Result<()> {
    let has_it = |node| read(cluster, node, "operator-token").is_ok_and(|stored| stored == token);
    wait::until_true("the token on every node", async || (0..3).all(has_it)).await?;
    cluster.credentials.operator_token = token;
    cluster.update_cli_addresses();
    Ok(())
}

/// Proves that no log entry, Raft snapshot or sealed value needs an older key.
async fn restart_with_only_the_new_key(cluster: &mut Cluster) -> Result<()> {
    for index in 0..3 {
        let keys = read(cluster, index, "cluster-key")?;
        let node = &cluster.nodes[index];
        std::fs::write(
            node.dir.join("trust/cluster-key"),
            keys.lines().last().context("no key")?,
        )?;
        faults::wait_for_replacement(node, &faults::kill(node, Role::Control).await?).await?;
        cluster.wait_until_ready().await?;
    }
    // The new node needs the keys of the CA and of the self-signed certificate.
    cluster.join_one().await?;
    let (host, port) = (app::host("www"), cluster.nodes[3].https().port());
    let mut curl = std::process::Command::new("curl");
    curl.args([
        "-sSfk",
        "--noproxy",
        "*",
        "-m",
        "10",
        "--connect-to",
        "::127.0.0.1:",
        &format!("https://{host}:{port}/"),
    ]);
    wait::until("HTTPS on the new node", async || programs::run(&mut curl)).await?;
    cluster.wait_for_equal_states(4).await.map(drop)
}

async fn derived_secrets(cli: &Cli) -> Result<[String; 3]> {
    Ok([
        cli.line("key host").await?,
        cli.line("config publickey").await?,
        cli.line("config webhook").await?,
    ])
}

fn read(cluster: &Cluster, node: usize, name: &str) -> Result<String> {
    Ok(
        std::fs::read_to_string(cluster.nodes[node].dir.join("trust").join(name))?
            .trim()
            .to_owned(),
    )
}
