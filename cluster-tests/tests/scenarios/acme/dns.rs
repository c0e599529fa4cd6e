//! Certificates of added domains, and DNS-01, with Knot for the zone and Unbound as the resolver.

use std::{fs, path::Path, process::Command};

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::programs::{installed, run};
use fleet_cluster_tests::{netns, wait};

use super::pebble::Pebble;
use crate::domains::{curl, deploy};

const SECRET: &str = "dGhlIGtleSBvZiBhIHRlc3QsIG9mIDMyIGJ5dGVzLi4=";
const ZONE: &str = "$ORIGIN example.org.
$TTL 1
@ SOA ns hostmaster 1 60 60 60 1
@ NS ns
ns A 127.0.0.2
ingress A 127.0.0.4
shop A 127.0.0.1
_acme-challenge.delegated NS ingress
_acme-challenge.alias CNAME proofs
_acme-challenge.updated TXT \"of another program\"
";

#[test]
#[ignore = "long"]
fn wildcards_and_added_domains_get_certificates() -> Result<()> {
    if ["knotd", "knotc", "unbound", "pebble"]
        .iter()
        .any(|it| installed(it).is_none())
        || fleet_cluster_tests::images::check_machine().is_err()
    {
        fleet_testing::skip("it needs root, knot, unbound and pebble");
        return Ok(());
    }
    if netns::run_test_isolated("acme::dns::wildcards_and_added_domains_get_certificates")? {
        return Ok(());
    }
    tokio::runtime::Runtime::new()?.block_on(async {
        let cluster = Cluster::start_configured(1, "dns_listen = \"127.0.0.4:53\"\n").await?;
        let (dir, node) = (cluster.path(), &cluster.nodes[0]);
        let mut pebble =
            Pebble::with_resolver(dir, node.http(), node.https(), 86_400, Some("127.0.0.3:53"))
                .await?;
        start_servers(dir, &mut pebble).await?;
        fs::write(dir.join("root.pem"), pebble.root().await?)?;
        Box::pin(order_wildcards(&cluster, &pebble))
            .await
            .with_context(|| pebble.log())?;
        Box::pin(add_domains(&cluster))
            .await
            .with_context(|| pebble.log())?;
        drop(pebble);
        cluster.end()
    })
}

async fn order_wildcards(cluster: &Cluster, pebble: &Pebble) -> Result<()> {
    let dir = cluster.path();
    fs::write(dir.join("key"), format!("hmac-sha256:fleet:{SECRET}\n"))?;
    fs::write(dir.join("wrong"), "hmac-sha256:fleet:YWJj\n")?;
    fs::write(dir.join("token"), "the-token\r\n")?;
    let update = "--dns rfc2136 --dns-server 127.0.0.2 --dns-secret-file";
    let methods = [
        ("delegated", "--challenge dns-01"),
        ("updated", &format!("{update} key")),
        ("alias", &format!("{update} key --dns-resolver 127.0.0.2")),
        (
            "hosted",
            "--dns cloudflare --dns-server http://127.0.0.1:81 --dns-secret-file token",
        ),
        ("refused", &format!("{update} wrong")),
    ];
    for (name, method) in methods {
        let authority = format!(
            "--acme --directory {} --directory-ca {}",
            pebble.directory(),
            pebble.server_ca.display()
        );
        let hosts = format!("--domain {name}.example.org --domain *.{name}.example.org");
        cluster
            .cli
            .in_dir(dir)
            .line(&format!("cert add {name} {authority} {hosts} {method}"))
            .await?;
        wait::until(name, async || {
            let shown = cluster.cli.run(&["cert", "show", name]).await?.to_string();
            ensure!(
                shown.contains(if name == "refused" {
                    "refuses the key fleet"
                } else {
                    "BEGIN CERTIFICATE"
                }),
                "{shown}"
            );
            Ok(())
        })
        .await?;
    }
    let zone = knotc(dir, "zone-read example.org")?;
    ensure!(
        zone.matches("TXT").count() == 1 && zone.contains("of another program"),
        "{zone}"
    );
    Ok(())
}

async fn add_domains(cluster: &Cluster) -> Result<()> {
    let (shop, blog) = (
        deploy(cluster, "shop").await?,
        deploy(cluster, "blog").await?,
    );
    let root = cluster.path().join("root.pem");
    let get = async |host: &str| {
        anyhow::Ok(
            curl(
                cluster,
                &format!("--cacert {} https://{host}.example.org", root.display()),
            )
            .await?
            .1,
        )
    };
    shop.cli.line("domains add *.delegated.example.org").await?;
    ensure!(get("any.delegated").await?.starts_with("shop"));

    let added = shop.cli.ok(&["domains", "add", "shop.example.org"]).await?;
    ensure!(
        added.stderr.contains("resolves to the ingresses")
            && added.stdout.contains("Certificate: issued"),
        "{added}"
    );
    ensure!(
        get("shop").await?.starts_with("shop")
            && curl(cluster, "shop.example.org").await?.0.contains(" 308 ")
    );
    let moved = blog.cli.line("domains add shop.example.org --move").await?;
    ensure!(
        !moved.contains("Certificate") && get("shop").await?.starts_with("blog"),
        "{moved}"
    );

    let late = ["domains", "add", "late.example.org"];
    shop.cli
        .expect_failure(1, &["has no address in DNS", "is not issued"], &late)
        .await?;
    for line in [
        "zone-begin example.org",
        "zone-set example.org late 1 A 127.0.0.1",
        "zone-commit example.org",
    ] {
        knotc(cluster.path(), line)?;
    }
    shop.cli.retry(&late).await?;
    get("late").await?;
    shop.cli.line("domains remove late.example.org").await?;
    let list = cluster.cli.line("cert list").await?;
    ensure!(
        list.contains("shop.example.org") && !list.contains("late.example.org"),
        "{list}"
    );
    Ok(())
}

fn program(name: &str) -> Result<Command> {
    installed(name)
        .map(Command::new)
        .context("it is not installed")
}

fn knotc(dir: &Path, line: &str) -> Result<String> {
    run(program("knotc")?
        .arg("-s")
        .arg(dir.join("knot.sock"))
        .args(line.split(' ')))
}

async fn start_servers(dir: &Path, pebble: &mut Pebble) -> Result<()> {
    let path = dir.display();
    let knot = format!(
        "server:\n  rundir: {path}\n  listen: 127.0.0.2@53\ndatabase:\n  storage: {path}\n\
         key:\n  - id: fleet\n    algorithm: hmac-sha256\n    secret: {SECRET}\n\
         acl:\n  - id: update\n    key: fleet\n    action: update\n\
         zone:\n  - domain: example.org\n    file: {path}/zone\n    acl: update\n"
    );
    let unbound = "server:\n interface: 127.0.0.3\n username: \"\"\n chroot: \"\"\n pidfile: \"\"\n directory: \"\"\n \
                   use-syslog: no\n do-not-query-localhost: no\n module-config: iterator\n cache-max-ttl: 1\n use-caps-for-id: yes\n\
                   stub-zone:\n name: example.org\n stub-addr: 127.0.0.2\n";
    for (name, text) in [
        ("zone", ZONE),
        ("knot.conf", &knot),
        ("unbound.conf", unbound),
        ("resolv.conf", "nameserver 127.0.0.3\n"),
    ] {
        fs::write(dir.join(name), text)?;
    }
    // The test has its own mounts.
    run(Command::new("mount")
        .arg("--bind")
        .arg(dir.join("resolv.conf"))
        .arg("/etc/resolv.conf"))?;
    pebble.run(program("knotd")?.arg("-c").arg(dir.join("knot.conf")))?;
    pebble.run(
        program("unbound")?
            .args(["-d", "-c"])
            .arg(dir.join("unbound.conf")),
    )?;
    pebble.run(
        Command::new("/usr/bin/python3")
            .args(["fixtures/cloudflare_api.py", "81"])
            .args(installed("knotc"))
            .arg(dir.join("knot.sock")),
    )?;
    wait::until("the servers", async || {
        knotc(dir, "zone-read example.org")?;
        Ok(tokio::net::TcpStream::connect("shop.example.org:81")
            .await
            .map(drop)?)
    })
    .await
    .with_context(|| pebble.log())
}
