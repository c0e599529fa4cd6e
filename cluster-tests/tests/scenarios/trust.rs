//! Authentication of nodes: join tokens, CA rotation, and invalid credentials on every internal
//! port.

mod callers;
mod ports;

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::cli::{Cli, Output};
use fleet_cluster_tests::cli::{REFUSED, USAGE};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::wait;
use fleet_trust::JoinToken;

/// The one error for these four causes, so that a caller cannot tell them apart.
const INVALID_TOKEN: &str = "the join token is wrong, expired, revoked or used up";

#[tokio::test(flavor = "multi_thread")]
async fn a_token_admits_one_machine_and_a_certificate_identifies_one_node() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    for name in ["one", "two"] {
        let machine = cluster.start_unjoined_named(name).await?;
        cluster.nodes.push(machine);
    }
    let machines = [1, 2].map(|index| cluster.cli_on(&cluster.nodes[index]));
    let address = cluster.nodes[0].api().to_string();

    damaged_and_foreign_tokens_are_detected(&cluster, &machines[0], &address).await?;
    wrong_unknown_and_revoked_tokens_are_refused_alike(&cluster, &machines[0], &address).await?;
    an_expired_token_is_refused(&cluster, &machines[0], &address).await?;
    let token = cluster.token(&["--role", "worker"]).await?;
    let refusal = join(&machines[0], &address, &token, &[]).await?;
    ensure!(refusal.code == REFUSED, "{refusal}");
    ensure!(
        refusal.stderr.contains("is for worker, not for control"),
        "{refusal}"
    );
    let node = two_machines_at_once(&machines, &address, &token).await?;
    ensure!(
        cluster.api(0)?.nodes().await?.len() == 2,
        "more than one machine joined"
    );

    let worker = 1 + node;
    callers::all_ports_require_authentication(&cluster, worker).await?;
    callers::a_removed_node_is_refused(&cluster, worker).await?;
    cluster.end()
}

async fn join(machine: &Cli, address: &str, token: &str, extra_flags: &[&str]) -> Result<Output> {
    let command = [&["node", "join", address, "--token", token], extra_flags].concat();
    machine.run(&command).await
}

/// A flipped bit breaks the checksum of the token, so the client sends nothing.
async fn damaged_and_foreign_tokens_are_detected(
    cluster: &Cluster,
    machine: &Cli,
    address: &str,
) -> Result<()> {
    let token = cluster.token(&[]).await?;
    // Positions in the roles, the fingerprint, the id, the secret and the checksum.
    let positions = [
        6,
        token.len() / 3,
        token.len() / 2,
        token.len() - 20,
        token.len() - 1,
    ];
    for position in positions {
        let mut damaged = token.clone().into_bytes();
        damaged[position] ^= 1;
        let damaged = String::from_utf8(damaged)?;
        let refusal = join(machine, address, &damaged, &[]).await?;
        ensure!(refusal.code == USAGE, "{refusal}");
        ensure!(
            refusal.stderr.contains("a character of this join token"),
            "{refusal}"
        );
    }
    // A well-formed token with the fingerprint of a different CA belongs to another cluster.
    let mut foreign_token: JoinToken = token.parse()?;
    let other_authority = fleet_trust::Authority::generate("c1", std::time::SystemTime::now())?;
    foreign_token.authority = other_authority.fingerprint();
    let refusal = join(machine, address, &foreign_token.reveal(), &[]).await?;
    ensure!(refusal.stderr.contains("certificate"), "{refusal}");
    Ok(())
}

async fn wrong_unknown_and_revoked_tokens_are_refused_alike(
    cluster: &Cluster,
    machine: &Cli,
    address: &str,
) -> Result<()> {
    let real: JoinToken = cluster.token(&[]).await?.parse()?;
    let unknown = JoinToken::generate(real.roles.clone(), real.authority);
    let mut wrong = JoinToken::generate(real.roles.clone(), real.authority);
    wrong.id.clone_from(&real.id);
    let mut errors = Vec::new();
    for token in [wrong, unknown] {
        let refusal = join(machine, address, &token.reveal(), &[]).await?;
        ensure!(
            refusal.code == REFUSED && refusal.stderr.contains(INVALID_TOKEN),
            "{refusal}"
        );
        errors.push(refusal.stderr);
    }
    errors.dedup();
    ensure!(
        errors.len() == 1,
        "wrong and unknown tokens have different errors: {errors:?}"
    );
    cluster
        .cli
        .ok(&["node", "token", "revoke", &real.id])
        .await?;
    let refusal = join(machine, address, &real.reveal(), &[]).await?;
    ensure!(refusal.stderr == errors[0], "revoked: {refusal}");
    Ok(())
}

/// Tokens expire by the timestamps in the Raft log, not by the test's clock. The creation time of a
/// later token shows when the log has passed the expiry.
async fn an_expired_token_is_refused(
    cluster: &Cluster,
    machine: &Cli,
    address: &str,
) -> Result<()> {
    let short = create_token(cluster, &["--ttl", "500ms"]).await?;
    wait::until("the token to expire", async || {
        let later = create_token(cluster, &["--ttl", "500ms"]).await?;
        ensure!(
            later.created > short.expires,
            "the time of the log is {}",
            later.created
        );
        Ok(())
    })
    .await?;
    let refusal = join(machine, address, &short.token, &[]).await?;
    ensure!(
        refusal.code == REFUSED && refusal.stderr.contains(INVALID_TOKEN),
        "{refusal}"
    );
    Ok(())
}

/// Returns the index of the machine that joined.
async fn two_machines_at_once(machines: &[Cli; 2], address: &str, token: &str) -> Result<usize> {
    let role = ["--role", "worker"];
    let (one, two) = tokio::try_join!(
        join(&machines[0], address, token, &role),
        join(&machines[1], address, token, &role),
    )?;
    let (winner, refusal) = match (one.code, two.code) {
        (0, REFUSED) => (0, two),
        (REFUSED, 0) => (1, one),
        _ => anyhow::bail!("exactly one success was expected: {one}\n{two}"),
    };
    ensure!(refusal.stderr.contains(INVALID_TOKEN), "{refusal}");
    // The token is also refused without a race, because it is used up.
    let replayed = join(&machines[1 - winner], address, token, &role).await?;
    ensure!(replayed.code == REFUSED, "{replayed}");
    ensure!(replayed.stderr == refusal.stderr, "{replayed}");
    Ok(winner)
}

struct CreatedToken {
    token: String,
    created: String,
    expires: String,
}

async fn create_token(cluster: &Cluster, options: &[&str]) -> Result<CreatedToken> {
    let command = [&["node", "token", "create", "-o", "json"], options].concat();
    let response = cluster.cli.ok(&command).await?.json()?;
    let field = |name: &str| {
        let text = response[name].as_str().map(str::to_owned);
        text.with_context(|| format!("no {name} in {response}"))
    };
    Ok(CreatedToken {
        token: field("token")?,
        created: field("made")?,
        expires: field("expires")?,
    })
}

/// The CA of a running cluster is rotated. Every node gets a new certificate, and no node trusts
/// the old CA afterwards.
#[tokio::test(flavor = "multi_thread")]
async fn the_ca_is_rotated_while_the_cluster_runs() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let before = callers::certificates(&cluster)?;
    let rotation = cluster.cli.json(&["cluster", "ca", "rotate"]).await?;
    let new = rotation["ca_fingerprint"]
        .as_str()
        .context("no fingerprint")?;
    let old = cluster.credentials.ca_fingerprint.clone();
    ensure!(new != old, "the CA did not change");
    cluster
        .cli
        .expect_failure(REFUSED, &["being replaced"], &["cluster", "ca", "rotate"])
        .await?;
    // During the rotation, a client must trust both CAs.
    let both = cluster
        .cli
        .with_env("FLEET_CA_FINGERPRINT", &format!("{old},{new}"));
    let within = Duration::from_secs(120);
    wait::until_within("the old authority to be dropped", within, async || {
        let status = both.json(&["cluster", "status"]).await?;
        let trusted = &status["ca_fingerprints"];
        ensure!(
            *trusted == serde_json::json!([new]),
            "{trusted} {}",
            status["rotation"]
        );
        Ok(())
    })
    .await?;
    let after = callers::certificates(&cluster)?;
    ensure!(
        before
            .iter()
            .zip(&after)
            .all(|(before, after)| before != after),
        "a node kept its certificate"
    );
    let only_new = cluster.cli.with_env("FLEET_CA_FINGERPRINT", new);
    wait::until("every node to present its new certificate", async || {
        for node in &cluster.nodes {
            let one = only_new.with_env("FLEET_ADDRESSES", &node.api().to_string());
            one.ok(&["node", "list"]).await?;
        }
        Ok(())
    })
    .await?;
    for index in 0..cluster.nodes.len() {
        let address = cluster.nodes[(index + 1) % 3].api();
        callers::old_certificates_are_refused(&before[index], &after[index], address).await?;
    }
    cluster.end()
}
