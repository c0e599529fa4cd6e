//! Rollouts of an app whose services call each other.

use anyhow::{Result, ensure};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::images::{Project, Registry};
use fleet_cluster_tests::workload::Load;

use super::{BUSYBOX, expect_no_failures, isolated};

/// `api` declares no port and is slow to start, and `seed` waits for its port. All services exit at once on SIGTERM.
const COMPOSE: &str = r#"
x-app: &app {build: ., init: true, restart: always}
services:
  web:
    <<: *app
    command: httpd -f -p 8000 -h /www
    ports: ["8000"]
    depends_on: {seed: {condition: service_completed_successfully}}
  seed:
    build: .
    command: sh -c 'until nc -w 1 api 8000 -e true; do sleep 0.1; done; wget -qO- api:8000/cgi-bin/work'
  api: {<<: *app, command: sh -c 'sleep 3; exec httpd -f -p 8000 -h /www'}
  worker: {<<: *app, command: sleep 3600, volumes: ["mail:/mail"]}
volumes: {mail: {}}
"#;

const DOCKERFILE: &str =
    "FROM busybox\nCOPY order work version /www/cgi-bin/\nRUN chmod +x /www/cgi-bin/*\n";

const ORDER: &str = r#"#!/bin/sh
version=$(wget -qO- http://api:8000/cgi-bin/work) && [ "$version" ] || printf 'Status: 502 Bad Gateway\r\n'
printf 'Content-Type: text/plain\r\n\r\n%s' "$version"
"#;

const WORK: &str = r"#!/bin/sh
sleep 2
printf 'Content-Type: text/plain\r\n\r\n'
cat /www/cgi-bin/version
";

#[test]
fn replacing_an_internal_service_fails_no_call_and_a_rehearsal_starts_no_worker() -> Result<()> {
    isolated(BUSYBOX, async {
        let cluster = Cluster::start(2).await?;
        let _registry = Registry::start_mirror(&cluster, BUSYBOX).await?;
        let app = Project::create(&cluster, "shop").await?;
        for (file, text) in [
            ("compose.yaml", COMPOSE),
            ("Dockerfile", DOCKERFILE),
            ("order", ORDER),
            ("work", WORK),
            ("version", "one"),
        ] {
            app.write(file, text)?;
        }
        app.deploy().await?;
        let path = "/cgi-bin/order";
        app.poll("web", path, "one").await?;
        let load = Load {
            host: app.host("web"),
            path: path.to_owned(),
            ingresses: Vec::from_iter(cluster.nodes.iter().map(|it| it.http())),
            rate: 4,
        }
        .start();

        app.write("version", "two")?;
        app.deploy().await?;
        app.poll("web", path, "two").await?;
        app.cli.line("restart api --wait").await?;
        expect_no_failures(load).await?;

        let rehearse = ["deploy", "--rehearse", "--dry-run", "-o", "json"];
        let output = app.cli.ok(&rehearse).await?;
        ensure!(
            output.stderr.contains("runs api, seed, web with"),
            "{output}"
        );
        let plan = output.json()?;
        let started = plan["rehearsal"]["healthy"].to_string();
        ensure!(
            started.contains("web") && !started.contains("worker"),
            "{plan}"
        );
        cluster.end()
    })
}
