//! How visitors find a working node: `fleet cluster dns` with both kinds of provider, the IPv6 sockets
//! of a new node, and the health check.

use std::net::Ipv4Addr;

use anyhow::{Result, ensure};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::{faults, images, netns, wait, workload};

use crate::name_servers::{self, CLOUDFLARE, NameServers, knotc};

const RECORDS: &str = "*.apps 3600 A 192.0.2.1
*.apps 3600 A 198.51.100.7
shop A 192.0.2.1
www CNAME shop
other A 198.51.100.7
";

#[test]
fn only_the_addresses_of_nodes_are_changed_and_never_the_last() -> Result<()> {
    if images::check_machine().is_err() {
        fleet_testing::skip("it needs root");
        return Ok(());
    }
    if !name_servers::are_installed()
        || netns::run_test_isolated(
            "addresses::only_the_addresses_of_nodes_are_changed_and_never_the_last",
        )?
    {
        return Ok(());
    }
    tokio::runtime::Runtime::new()?.block_on(Box::pin(run()))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_a_quorum_fails_the_health_check_if_it_cannot_serve() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let app = images::Project::create(&cluster, "shop").await?;
    let command = "[/bin/sh, -c, 'exec /usr/bin/python3 -m http.server $PORT']";
    app.write(
        "fleet.yml",
        &format!("services: {{web: {{scale: 1, port: 8000, command: {command}}}}}"),
    )?;
    app.deploy().await?;
    let leader = wait::until_within(
        "a leader without the frontend",
        images::DEADLINE,
        async || {
            let leader = cluster.wait_until_ready().await?;
            if !cluster.nodes[leader].frontends().is_empty() {
                faults::kill(&cluster.nodes[leader], Role::Control).await?;
                anyhow::bail!("it has the frontend");
            }
            Ok(leader)
        },
    )
    .await?;
    let check = async || {
        workload::get(
            cluster.nodes[leader].http(),
            "any",
            "/.well-known/fleet/ready",
        )
        .await
    };
    ensure!(check().await.body().is_some());
    for other in [leader + 1, leader + 2] {
        faults::power_off(&cluster.nodes[other % 3]).await?;
    }
    wait::until("the check to fail", async || {
        let outcome = format!("{:?}", check().await.outcome);
        ensure!(outcome.contains("503"), "{outcome}");
        Ok(())
    })
    .await?;
    cluster.end()
}

async fn run() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let dir = cluster.path().to_owned();
    let _servers = NameServers::start(&dir, Ipv4Addr::new(127, 0, 0, 2), RECORDS).await?;
    let cli = cluster.cli.in_dir(&dir);
    let app = crate::domains::deploy(&cluster, "shop").await?;
    for host in ["shop", "www", "other"] {
        app.cli
            .line(&format!(
                "domains add --no-dns-check --no-certificate {host}.example.org"
            ))
            .await?;
    }
    cli.line("cluster domain apps.example.org").await?;
    let update = [
        "cluster",
        "dns",
        "--dns",
        "rfc2136",
        "--dns-server",
        "127.0.0.2",
        "--dns-secret-file",
    ];
    let refused = cli.run(&[&update[..], &["key"]].concat()).await?;
    ensure!(
        refused.code != 0 && refused.stderr.contains("public_addresses"),
        "{refused}"
    );

    set_addresses(&mut cluster, "192.0.2.1,2001:db8::1").await?;
    let over_ipv6 = workload::get("[::1]:80".parse()?, "web.prod.shop.apps.example.org", "/").await;
    ensure!(over_ipv6.body().is_some(), "{:?}", over_ipv6.outcome);
    std::fs::write(dir.join("wrong"), "hmac-sha256:fleet:YWJj\n")?;
    wait::until("the refusal of the key", async || {
        let refused = cli.run(&[&update[..], &["wrong"]].concat()).await?;
        ensure!(
            refused.code != 0 && refused.stderr.contains("refuses the key"),
            "{refused}"
        );
        Ok(())
    })
    .await?;
    let shown = cli.ok(&[&update[..], &["key"]].concat()).await?;
    ensure!(
        shown
            .stderr
            .contains("does not change them: www.example.org"),
        "{shown}"
    );
    let until_zone = async |name: &str, expected: &[&str]| {
        wait::until(name, async || {
            let zone = knotc(&dir, &format!("zone-read example.org {name}"))?;
            let mut found = Vec::from_iter(zone.lines().filter_map(|it| it.splitn(3, ' ').nth(2)));
            found.sort_unstable();
            ensure!(found == expected, "{zone}");
            Ok(())
        })
        .await
    };
    until_zone(
        "*.apps",
        &["60 A 192.0.2.1", "60 A 198.51.100.7", "60 AAAA 2001:db8::1"],
    )
    .await?;
    until_zone("shop", &["60 A 192.0.2.1", "60 AAAA 2001:db8::1"]).await?;
    until_zone("other", &["1 A 198.51.100.7"]).await?;

    // The last address of a family stays.
    set_addresses(&mut cluster, "192.0.2.2").await?;
    until_zone("shop", &["60 A 192.0.2.2", "60 AAAA 2001:db8::1"]).await?;
    until_zone(
        "*.apps",
        &["60 A 192.0.2.2", "60 A 198.51.100.7", "60 AAAA 2001:db8::1"],
    )
    .await?;

    cli.line("cluster domain hosted.example.org").await?;
    cli.line(&format!(
        "cluster dns --dns cloudflare --dns-server {CLOUDFLARE} --dns-secret-file token"
    ))
    .await?;
    until_zone("*.hosted", &["60 A 192.0.2.2"]).await?;
    set_addresses(&mut cluster, "192.0.2.3").await?;
    until_zone("*.hosted", &["60 A 192.0.2.3"]).await?;
    cli.line("cluster dns --off").await?;
    ensure!(
        cli.line("cluster dns")
            .await?
            .contains("changes no address records")
    );
    cluster.end()
}

async fn set_addresses(cluster: &mut Cluster, addresses: &str) -> Result<()> {
    let node = &mut cluster.nodes[0];
    node.variables = vec![("FLEETD_PUBLIC_ADDRESSES", addresses.into())];
    match node.http_port.replace(80) {
        None => node.stop().await?,
        Some(_) => drop(faults::kill(node, Role::Agent).await?),
    }
    node.start().await?;
    cluster.wait_until_ready().await?;
    wait::until("the app", async || {
        let page = workload::get(
            cluster.nodes[0].http(),
            "web.prod.shop.apps.example.org",
            "/",
        )
        .await;
        ensure!(page.body().is_some(), "{:?}", page.outcome);
        Ok(())
    })
    .await
}
