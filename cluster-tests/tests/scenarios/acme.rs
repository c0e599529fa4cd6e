//! ACME certificates are issued and renewed with both challenge types. The ingress of a follower
//! serves the challenges, and the leader is killed before the renewal. A rejected order is reported
//! with the error of the CA.

mod faults;
mod pebble;

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::app::{self, APP, Shop};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::{faults::kill, wait};
use serde_json::Value;

use self::pebble::{BLOCKED, Pebble};
use crate::certificates::client::{Client, plain_head};

/// The domain of prod. Its certificate is ordered without naming it.
const DOMAIN: &str = "shop.example.org";
const OTHER: &str = "other.example.org";

/// The certificates that use HTTP-01 and TLS-ALPN-01.
const BOTH: [&str; 2] = ["pages", "shakes"];

#[tokio::test(flavor = "multi_thread")]
async fn certificates_are_given_and_renewed_whoever_leads_and_whoever_is_asked() -> Result<()> {
    if let Some(missing) = pebble::missing() {
        eprintln!("{missing} is not installed (package pebble): nothing is ordered");
        return Ok(());
    }
    let cluster = Cluster::start(3).await?;
    with_a_domain(&cluster).await?;
    let leader = cluster.leader().await?;
    // The CA sends all challenges to a follower.
    let asked = &cluster.nodes[(leader + 1) % 3];
    let pebble = Pebble::start(cluster.path(), asked.http(), asked.https(), pebble::LIFE).await?;
    let told = all_of_it(&cluster, &pebble).await;
    told.with_context(|| pebble.log())?;
    drop(pebble);
    cluster.end()
}

async fn all_of_it(cluster: &Cluster, pebble: &Pebble) -> Result<()> {
    ordered(cluster, pebble).await?;
    for name in BOTH {
        given(cluster, name).await?;
    }
    shown(cluster, pebble).await?;
    refused(cluster, pebble).await?;

    // Neither maintenance mode nor the HTTPS redirect, which is on by now, blocks a renewal. The
    // new leader renews with the account from the replicated state.
    cluster
        .cli
        .ok(&["env", "prod", "maintenance", "ON", "-a", APP])
        .await?;
    let leader = cluster.leader().await?;
    kill(&cluster.nodes[leader], Role::Control).await?;
    tokio::try_join!(renewed(cluster, BOTH[0]), renewed(cluster, BOTH[1]))?;
    cluster
        .cli
        .ok(&["env", "prod", "maintenance", "OFF", "-a", APP])
        .await?;
    shown(cluster, pebble).await?;
    told(cluster).await
}

async fn with_a_domain(cluster: &Cluster) -> Result<()> {
    let mut sources = Shop::create(cluster.path())?;
    let path = sources.repository.dir.join("fleet.yml");
    let manifest = std::fs::read_to_string(&path)?;
    let port = "    port: 8000\n";
    ensure!(manifest.contains(port), "another manifest: {manifest}");
    let with = manifest.replace(port, &format!("{port}    domain: {DOMAIN}\n"));
    sources.repository.write("fleet.yml", &with)?;
    app::go_live(&cluster.cli, &mut sources, "one").await?;
    Ok(())
}

/// Orders one certificate for the environment's domain with HTTP-01, and one for an explicit host
/// with TLS-ALPN-01.
async fn ordered(cluster: &Cluster, pebble: &Pebble) -> Result<()> {
    let [pages, shakes] = BOTH;
    let directory = pebble.directory();
    let ca = pebble.server_ca.display().to_string();
    let from = ["--acme", "--directory", &directory, "--directory-ca", &ca];
    let add = |name| [&["cert", "add", name], &from[..]].concat();
    let mail = ["--email", "ops@example.org"];
    let said = cluster.cli.ok(&[&add(pages)[..], &mail].concat()).await?;
    ensure!(
        said.stdout
            .contains("waits for an environment with a domain"),
        "{said}"
    );
    let named = ["--challenge", "tls-alpn-01", "--domain", OTHER];
    cluster.cli.ok(&[&add(shakes)[..], &named].concat()).await?;
    cluster
        .cli
        .ok(&["env", "prod", "cert", pages, "-a", APP])
        .await?;
    Ok(())
}

/// Returns the JSON output of `cert show`.
async fn look(cluster: &Cluster, name: &str) -> Result<Value> {
    cluster.cli.json(&["cert", "show", name]).await
}

fn chain(seen: &Value) -> &str {
    seen["chain"].as_str().unwrap_or_default()
}

/// Waits until the certificate has been issued, and returns its current chain.
async fn given(cluster: &Cluster, name: &str) -> Result<String> {
    wait::until(&format!("{name} to be given"), async || {
        let seen = look(cluster, name).await?;
        ensure!(!chain(&seen).is_empty(), "{seen}");
        let issuer = seen["issuer"].as_str().unwrap_or_default();
        ensure!(issuer.starts_with("Pebble"), "{seen}");
        Ok(chain(&seen).to_owned())
    })
    .await
}

/// Waits until the current certificate has been replaced.
async fn renewed(cluster: &Cluster, name: &str) -> Result<()> {
    let first = given(cluster, name).await?;
    let within = wait::GENEROUS + std::time::Duration::from_secs(pebble::LIFE.into());
    wait::until_within(&format!("{name} to be renewed"), within, async || {
        let seen = look(cluster, name).await?;
        ensure!(chain(&seen) != first.as_str(), "{seen}");
        ensure!(seen["acme"]["failures"] == 0, "{seen}");
        Ok(())
    })
    .await
}

/// Every ingress serves the certificate and redirects plain HTTP to HTTPS.
async fn shown(cluster: &Cluster, pebble: &Pebble) -> Result<()> {
    let client = Client::trusting_pem(&[&pebble.root().await?])?;
    for node in &cluster.nodes {
        wait::until("the certificate to be shown", async || {
            let answer = client.get(node.https(), DOMAIN, app::VERSION_PAGE).await;
            let (status, body) = answer?;
            ensure!(
                status == 200 && app::version_in(&body) == "one",
                "{status} {body}"
            );
            let head = plain_head(node.http(), DOMAIN, "/").await?;
            ensure!(head.starts_with("HTTP/1.1 308"), "{head}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

/// A rejected order is shown in the list and is not retried immediately.
async fn refused(cluster: &Cluster, pebble: &Pebble) -> Result<()> {
    let directory = pebble.directory();
    let add = ["cert", "add", "blocked", "--acme", "--domain", BLOCKED];
    cluster
        .cli
        .ok(&[&add[..], &["--directory", &directory]].concat())
        .await?;
    let seen = wait::until("a refusal", async || {
        let seen = look(cluster, "blocked").await?;
        ensure!(seen["acme"]["failures"] == 1, "{seen}");
        Ok(seen)
    })
    .await?;
    let error = seen["acme"]["last_error"].as_str().unwrap_or_default();
    ensure!(error.starts_with("rejectedIdentifier: "), "{seen}");
    ensure!(seen["acme"]["state"] == "due", "{seen}");
    let listed = cluster.cli.ok(&["cert", "list"]).await?.stdout;
    ensure!(
        listed.contains("tried again") && listed.contains("rejectedIdentifier"),
        "{listed}"
    );
    Ok(())
}

async fn told(cluster: &Cluster) -> Result<()> {
    let events = cluster.cli.ok(&["events"]).await?.stdout;
    for sentence in [
        "certificate pages issued",
        "certificate pages renewed",
        "certificate shakes renewed",
        "certificate blocked was not issued: rejectedIdentifier",
    ] {
        ensure!(events.contains(sentence), "{sentence}: {events}");
    }
    // The account that the first order created is still in use.
    let seen = look(cluster, BOTH[0]).await?;
    ensure!(seen["acme"]["email"] == "ops@example.org", "{seen}");
    Ok(())
}
