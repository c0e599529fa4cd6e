//! A cluster with a marker in every kind of secret.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::s3::S3Server;

use super::{IDLE_APP, add_certificate, project, servers::MailServer, with_input};

pub(super) const OWN: &str = "shop";
pub(super) const FOREIGN: &str = "payroll";
pub(super) const OUTPUT: &str = "marker-output";

const MANIFEST: &str = r#"
configs: [{id: main, value: "${PLAIN} ${HIDDEN}"}]
resources: {main: {type: postgres}, other: {type: postgres}}
timers: {main: {schedule: "0 3 29 2 *", service: web, command: "true"}}
services:
  web:
    command: [/bin/sh, -c, '[ -z "$FAIL" ] || { echo marker-"output"; exit 1; }; exec sleep 600']
    scale: 1
    environment: ["*"]
    resources: [main, other]
    configMounts: [{id: main, dir: /etc/app, filename: app.conf}]
"#;

pub(super) struct Planted {
    pub(super) cluster: Cluster,
    /// Each secret, by its kind.
    pub(super) secrets: BTreeMap<&'static str, String>,
    _bucket: Option<S3Server>,
}

pub(super) async fn start() -> Result<Planted> {
    let cluster = Cluster::start_configured(2, "resource_packages = \"postgres\"").await?;
    let mut secrets = BTreeMap::new();
    let mut mark = |kind| {
        secrets
            .entry(kind)
            .or_insert(format!("marker-{kind}"))
            .clone()
    };
    let (cli, nowhere) = (
        &cluster.cli,
        format!("http://{}", cluster.nodes[1].ports.spare()),
    );
    project(&cluster, FOREIGN, IDLE_APP)
        .await?
        .cli
        .line("deploy -e qa")
        .await?;
    let app = project(&cluster, OWN, MANIFEST).await?;
    for line in [
        format!(
            "env set -e qa PLAIN={} OTHER_URL=postgres://u:{}@localhost/x",
            mark("variable"),
            mark("url")
        ),
        format!("env set -e qa --secret HIDDEN={}", mark("write-only")),
        format!("env set -e prod PLAIN={}", mark("protected")),
        format!("config set other -e qa --value {}", mark("config")),
        format!(
            "env logs qa --otlp {nowhere} --otlp-header key={}",
            mark("collector")
        ),
        format!(
            "notifications add {nowhere}/{} --format slack --no-test -a {OWN}",
            mark("channel")
        ),
        "deploy -e qa".to_owned(),
    ] {
        app.cli.line(&line).await?;
    }
    app.cli
        .expect_failure(
            1,
            &[OUTPUT],
            &["env", "set", "-e", "qa", "FAIL=1", "--promote"],
        )
        .await?;
    for (input, line) in [
        (
            mark("registry"),
            "registries add localhost:1 --username u".to_owned(),
        ),
        (
            format!("SELECT '{}';", mark("script")),
            "config sql add main".to_owned(),
        ),
        (
            mark("provider"),
            format!(
                "sso add hub --github --issuer {nowhere} --client-id x --url {nowhere} --require-group x"
            ),
        ),
    ] {
        with_input(&cluster, &app.cli, &input)?.line(&line).await?;
    }
    MailServer::start(&cluster, &mark("mail")).await?;

    let url = app.cli.line("resources url main -e qa").await?;
    secrets.insert(
        "database",
        url.split([':', '@'])
            .nth(2)
            .context("no password")?
            .to_owned(),
    );
    let webhook = app.cli.json(&["config", "webhook"]).await?;
    secrets.insert(
        "webhook",
        webhook["secret"].as_str().context("no secret")?.to_owned(),
    );
    secrets.insert(
        "join token",
        cluster
            .token(&[])
            .await?
            .split('.')
            .nth(4)
            .context("no secret")?
            .to_owned(),
    );
    secrets.insert("operator", cluster.credentials.operator_token.clone());
    secrets.insert(
        "cluster key",
        std::fs::read_to_string(cluster.nodes[0].dir.join("trust/cluster-key"))?
            .trim()
            .to_owned(),
    );
    secrets.insert(
        "certificate",
        add_certificate(&cluster, "shop.example.org").await?.1,
    );
    let bucket = S3Server::start().await?;
    if let Some(bucket) = &bucket {
        let line = format!(
            "cluster backup bucket {} --endpoint {} -o json",
            bucket.url(),
            bucket.endpoint()
        );
        let output = bucket.with_keys(cli).line(&line).await?;
        let recovery_key = output
            .split('"')
            .find(|word| word.starts_with("AGE-SECRET-KEY"))
            .context("no recovery key")?;
        secrets.extend([
            ("bucket", S3Server::SECRET_KEY.to_owned()),
            ("recovery key", recovery_key.to_owned()),
        ]);
    }
    Ok(Planted {
        cluster,
        secrets,
        _bucket: bucket,
    })
}
