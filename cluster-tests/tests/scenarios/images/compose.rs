//! Compose files and Heroku apps, with PostgreSQL, Redis and nginx.

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::images::{self, Project, Registry};
use fleet_cluster_tests::wait;
use fleet_cluster_tests::workload::{Load, RunningLoad};
use fleet_proto::v1::ProcessStatus;

use super::{BUSYBOX, expect_no_failures, isolated};

const DATABASES: [&str; 2] = ["notes-db", "cache"];

fn with_images(
    names: &[&str],
    nodes: usize,
    scenario: impl AsyncFnOnce(&Cluster) -> Result<()>,
) -> Result<()> {
    if images::check_machine().is_ok() {
        names
            .iter()
            .try_for_each(|name| images::base_image(name).map(drop))?;
    }
    isolated(
        BUSYBOX,
        Box::pin(async {
            let cluster = Cluster::start(nodes).await?;
            let registry = Registry::start_mirror(&cluster, BUSYBOX).await?;
            names
                .iter()
                .try_for_each(|name| registry.add_base(name).map(drop))?;
            scenario(&cluster).await?;
            cluster.end()
        }),
    )
}

#[test]
#[ignore = "long"]
fn redeploying_the_web_service_restarts_no_database_and_fails_no_request() -> Result<()> {
    with_images(
        &["nginx", "postgres", "python", "redis"],
        2,
        async |cluster| {
            let app = Project::copy_of(cluster, "notes", "cluster-tests/fixtures/compose").await?;
            app.write(
                ".env",
                "\u{feff}WORD=secret\r\nDB_PASSWORD=\"top-${WORD}\"\r\n",
            )?;
            app.write("password.txt", "from-a-file\n")?;
            app.cli
                .expect_failure(2, &["DB_PASSWORD", "--import-env"], &["deploy"])
                .await?;
            app.cli.line("deploy --import-env").await?;
            expect(&app, "/", "one after 1 migrations").await?;
            check_containers(&app).await?;

            let (databases, load) = (
                running(cluster, "notes", &DATABASES).await?,
                load(cluster, &app),
            );
            app.replace("web/app.py", "\"one\"", "\"two\"")?;
            app.write("public/file.txt", "changed")?;
            app.deploy().await?;
            expect(&app, "/", "two after 2 migrations").await?;
            expect(&app, "/public/file.txt", "changed").await?;

            app.replace("web/app.py", "CREATE TABLE", "BROKEN")?;
            let failed = app.cli.run(&["deploy"]).await?;
            ensure!(
                failed.stderr.contains("migrate failed") && failed.stderr.contains("BROKEN"),
                "{failed}"
            );
            app.cli.line("rollback").await?;
            expect(&app, "/", "one after 2 migrations").await?;
            app.wait_for_healthy(4).await?;

            app.cli.line("apps rename notes memos").await?;
            let renamed = Project::open(cluster, "memos")?;
            expect(&renamed, "/", "one after 2").await?;
            expect_no_failures(load).await?;
            ensure!(running(cluster, "memos", &DATABASES).await? == databases);
            let log = renamed.cli.line("logs notes-db --since 1h").await?;
            ensure!(log.contains("ready to accept connections"), "{log}");
            check_data(cluster, &renamed).await
        },
    )
}

async fn check_containers(app: &Project) -> Result<()> {
    expect(app, "/resolved", "one after").await?;
    expect(app, "/public/file.txt", "from the repository").await?;
    expect(app, "/public/assets/file.txt", "from the image").await?;
    let script = "echo \"$GREETING|${UNSET-unset}|${PORT-}$APP$WORD|$(whoami)\"; grep ldap /etc/hosts; touch /scratch/a";
    let seen = app
        .cli
        .ok(&["exec", "web", "--", "sh", "-c", script])
        .await?;
    ensure!(
        seen.stdout == "hello ${NOT_EXPANDED}|unset||nobody\n192.0.2.7 ldap\n",
        "{seen}"
    );
    let script =
        "! touch /srv/public/a && ! grep notes /etc/hosts | grep db && grep -q nginx /proc/1/comm";
    app.cli
        .ok(&["exec", "proxy", "--", "sh", "-c", script])
        .await?;
    let domains = app.cli.json(&["domains"]).await?;
    ensure!(
        domains
            .as_array()
            .is_some_and(|all| all.len() == 1 && all[0]["service"] == "proxy"),
        "{domains}"
    );
    for command in ["builds", "ps"] {
        let shown = app.cli.json(&[command]).await?.to_string();
        ensure!(!shown.contains("top-secret"), "{shown}");
    }
    Ok(())
}

/// The volumes of stateful services are restored and moved like all others.
async fn check_data(cluster: &Cluster, app: &Project) -> Result<()> {
    let volumes = app.cli.json(&["volumes"]).await?;
    let named = |name: &str| {
        volumes
            .as_array()
            .into_iter()
            .flatten()
            .find(|it| it["name"] == name)
            .with_context(|| volumes.to_string())
    };
    named("cache:/data")?;
    let other = if named("./data/postgres")?["node"] == "node1" {
        "node2"
    } else {
        "node1"
    };
    app.cli
        .line("snapshot create prod --name before --wait")
        .await?;
    app.cli
        .ok(&[
            "exec",
            "notes-db",
            "--",
            "psql",
            "-U",
            "notes",
            "-c",
            "DELETE FROM migrations",
        ])
        .await?;
    expect(app, "/", "after 0").await?;
    app.cli
        .line("snapshot restore before --no-confirm --wait")
        .await?;
    expect(app, "/", "after 2").await?;
    app.cli
        .line(&format!("volumes move ./data/postgres --to {other}"))
        .await?;
    expect(app, "/", "after 2").await?;
    running(cluster, "memos", &DATABASES).await.map(drop)
}

/// `store` records each start, and whether another one had the volume at that time.
const STORE: &str = r#"
services:
  store:
    image: busybox
    restart: always
    init: true
    command: [sh, -c, 'trap "rmdir /data/lock; exit" TERM;
                       mkdir /data/lock || echo TWICE >>/data/index.html; cat /word >>/data/index.html;
                       ls /usr/sbin/nginx >>/data/index.html; httpd -f -h /data & wait']
    volumes: ["./seed:/data", "./word:/word:ro"]
    x-fleet: {port: 80, mounts: {/data: copy}}
"#;
const FAILING_CHECK: &str = r#"
  check: {image: busybox, command: "false", depends_on: {db: {condition: service_healthy}}, x-fleet: {completion: required}}
"#;

#[test]
fn a_stateful_service_never_runs_twice_and_is_not_downgraded() -> Result<()> {
    with_images(&["nginx"], 1, async |cluster| {
        let app = Project::create(cluster, "store").await?;
        std::fs::create_dir(app.dir.join("seed"))?;
        app.write("seed/index.html", "seed\n")?;
        app.write("word", "a\n")?;
        app.write("compose.yaml", STORE)?;
        app.deploy().await?;
        app.write("seed/index.html", "not used\n")?;
        app.deploy().await?;
        app.write("word", "b\n")?;
        let changed = app.deploy().await?;
        ensure!(
            changed
                .stderr
                .contains("stop before they start again: store"),
            "{changed}"
        );
        app.replace("compose.yaml", "  store:", "  db:")?;
        app.deploy().await?;
        let starts = app.get("db", "/").await?;
        ensure!(starts == "seed\na\nb\nb", "{starts}");

        app.replace(
            "compose.yaml",
            "image: busybox",
            "image: nginx\n    stop_signal: SIGTERM",
        )?;
        app.append("compose.yaml", FAILING_CHECK)?;
        let failed = app.cli.run(&["deploy"]).await?;
        ensure!(failed.stderr.contains("db keeps its new image"), "{failed}");
        let starts = app.get("db", "/").await?;
        ensure!(
            starts.ends_with("b\n/usr/sbin/nginx\nb\n/usr/sbin/nginx") && !starts.contains("TWICE"),
            "{starts}"
        );
        Ok(())
    })
}

const TEMPLATE: &str = r#"
services:
  web:
    image: busybox
    init: true
    entrypoint: /start
    environment:
      - SERVICE_URL_SHOP_80
      - VALUES=$SERVICE_URL_SHOP $SERVICE_FQDN_SHOP $SERVICE_REALBASE64_KEY $SERVICE_PASSWORD_64_DB
    volumes:
      - type: bind
        source: ./start
        target: /start
        content: |
          #!/bin/sh
          echo "${VALUES}" >/index.html
          exec httpd -f -h /
"#;

#[test]
fn a_clone_of_a_coolify_template_has_its_secrets_and_its_own_address() -> Result<()> {
    with_images(&[], 1, async |cluster| {
        let app = Project::create(cluster, "shop").await?;
        app.write("compose.yaml", TEMPLATE)?;
        app.deploy().await?;
        let (first, host) = (app.get("web", "/").await?, app.host("web"));
        let url = format!("http://{host}:{}", cluster.nodes[0].http().port());
        let values = Vec::from_iter(first.split(' '));
        ensure!(
            values[..2] == [&url, &host] && values[2].len() == 44 && values[3].len() == 64,
            "{first}"
        );

        app.cli
            .line("env set SERVICE_URL_SHOP=https://cdn.test")
            .await?;
        let add = [
            "domains",
            "add",
            "shop.test",
            "--no-certificate",
            "--no-dns-check",
        ];
        let added = app.cli.ok(&add).await?;
        ensure!(
            added.stderr.contains("SERVICE_FQDN_SHOP is still"),
            "{added}"
        );
        app.deploy().await?;
        let second = app.get("web", "/").await?;
        ensure!(
            second == format!("https://cdn.test shop.test {}", values[2..].join(" ")),
            "{second}"
        );

        app.cli
            .line("env create copy --source-environment prod --no-snapshot")
            .await?;
        app.cli.line("releases promote -e copy").await?;
        let cloned = app.cli.line("exec -e copy web -- cat /index.html").await?;
        ensure!(cloned == first.replace(".prod.", ".copy."), "{cloned}");
        Ok(())
    })
}

const APP_JSON: &str = r#"{
  "addons": ["heroku-postgresql:essential-0", {"plan": "heroku-redis"}],
  "env": {"SECRET_KEY": {"generator": "secret"}, "GREETING": {"value": "hello"}},
  "formation": {"web": {"quantity": 1}}
}"#;

#[test]
#[ignore = "long"]
fn a_procfile_and_app_json_are_enough() -> Result<()> {
    with_images(
        &["postgres:17", "python:3.11", "redis:7.2"],
        1,
        async |cluster| {
            let app =
                Project::copy_of(cluster, "notes", "cluster-tests/fixtures/compose/web").await?;
            std::fs::remove_file(app.dir.join("Dockerfile"))?;
            app.write(
                "Procfile",
                "web: gunicorn app:app\nrelease: python3 app.py\n",
            )?;
            app.write("requirements.txt", "flask\ngunicorn\n")?;
            app.write(".tool-versions", "nodejs 20.1.0\npython 3.11.2\n")?;
            app.write("app.json", APP_JSON)?;
            app.deploy().await?;
            app.expect_page("one after 1 migrations").await?;
            let secret = app
                .cli
                .ok(&["exec", "web", "--", "sh", "-c", "echo $SECRET_KEY"])
                .await?
                .stdout;
            app.deploy().await?;
            app.expect_page("one after 2 migrations").await?;
            ensure!(
                secret.trim().len() == 64
                    && secret.trim() == app.cli.line("env get SECRET_KEY").await?,
                "{secret}"
            );
            Ok(())
        },
    )
}

async fn expect(app: &Project, path: &str, text: &str) -> Result<()> {
    app.poll("proxy", path, text).await.map(drop)
}

fn load(cluster: &Cluster, app: &Project) -> RunningLoad {
    Load {
        host: app.host("proxy"),
        path: "/".to_owned(),
        ingresses: cluster.ingresses(),
        rate: 10,
    }
    .start()
}

/// Returns the ids of the frontends of `services`, once each has exactly one.
async fn running(cluster: &Cluster, app: &str, services: &[&str]) -> Result<Vec<String>> {
    wait::until("one frontend of each database", async || {
        let mut all = cluster.api(0)?.frontends(app).await?;
        all.retain(|it| services.contains(&&*it.service));
        ensure!(
            all.len() == services.len()
                && all.iter().all(|it| it.status() == ProcessStatus::Running),
            "{all:?}"
        );
        Ok(all.into_iter().map(|it| it.id).collect())
    })
    .await
}
