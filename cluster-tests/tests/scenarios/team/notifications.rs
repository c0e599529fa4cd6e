//! Problems and their ends reach every kind of channel, also across the loss of the leader.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context as _, Result, ensure};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::{faults, wait};
use hyper::Request;
use ring::hmac;
use serde_json::Value;
use tokio::sync::watch;

use super::servers::{self, MailServer, header};
use super::{prints, project, refused, with_input};

const BROKEN_BUILD: &str = "services: {web: {build: {command: [/bin/sh, -c, 'echo sesame; exit 3']}, command: /bin/false}}";
const WITH_TIMER: &str = r#"
timers: {report: {schedule: "0 3 29 2 *", service: web, command: [/bin/sh, -c, 'echo sesame; exit $CODE']}}
services: {web: {command: [/bin/sh, -c, 'echo sesame; [ $CODE != 9 ] && exec sleep 600'], scale: 1, environment: [CODE=1]}}
"#;

#[derive(Default)]
struct Inbox {
    requests: watch::Sender<Vec<Request<String>>>,
    is_down: AtomicBool,
}

impl Inbox {
    /// Waits until each channel has received `text`.
    async fn expect(&self, mail: &MailServer, text: &str) -> Result<()> {
        wait::until(text, async || {
            for received in ["/slack", "/discord", "/hook"]
                .map(|path| self.bodies(path))
                .into_iter()
                .chain([mail.received()?])
            {
                ensure!(
                    received.contains(text) && !received.contains("sesame"),
                    "{received}"
                );
            }
            Ok(())
        })
        .await
    }

    fn bodies(&self, path: &str) -> String {
        self.requests
            .borrow()
            .iter()
            .filter(|it| it.uri().path() == path)
            .map(|it| it.body().as_str())
            .collect()
    }

    fn verify_signatures(&self, secret: &str) -> Result<()> {
        let key = hmac::Key::new(
            hmac::HMAC_SHA256,
            &BASE64_STANDARD.decode(secret.trim_start_matches("whsec_"))?,
        );
        for request in self
            .requests
            .borrow()
            .iter()
            .filter(|it| it.uri() == "/hook")
        {
            let signed = [
                header(request, "webhook-id"),
                header(request, "webhook-timestamp"),
                request.body(),
            ]
            .join(".");
            ensure!(
                header(request, "webhook-signature")
                    == format!(
                        "v1,{}",
                        BASE64_STANDARD.encode(hmac::sign(&key, signed.as_bytes()))
                    )
            );
        }
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn problems_and_their_ends_are_delivered() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let (cli, inbox) = (cluster.cli.clone(), Arc::new(Inbox::default()));
    let (mail, secret) = add_channels(&cluster, inbox.clone()).await?;
    let app = project(&cluster, "shop", BROKEN_BUILD).await?;
    for _ in 0..3 {
        app.cli.expect_failure(1, &[], &["deploy"]).await?;
    }
    app.write("fleet.yml", WITH_TIMER)?;
    app.cli.line("deploy").await?;
    inbox.expect(&mail, "of shop succeeded (2 failures").await?;
    app.cli.run(&["timers", "run", "report"]).await?;
    inbox
        .expect(&mail, "Timer report of shop/prod failed")
        .await?;
    app.cli
        .expect_failure(1, &[], &["env", "set", "CODE=9", "--promote"])
        .await?;
    inbox.expect(&mail, "to shop/prod was rolled back").await?;
    app.cli
        .retry(&["env", "set", "CODE=0", "--promote"])
        .await?;
    app.cli.line("timers run report").await?;
    inbox.expect(&mail, "Resolved: Deployed").await?;
    inbox.expect(&mail, "Resolved: Timer report").await?;

    // The old leader cannot deliver this, so the next one must.
    inbox.is_down.store(true, Ordering::SeqCst);
    with_input(&cluster, &cli, "<!channel> @everyone")?
        .line("notifications send --type development Tonight")
        .await?;
    wait::until("the problem", async || {
        prints(&cli, "cluster status", &["receives no notifications"]).await
    })
    .await?;
    let leader = cluster.leader().await?;
    faults::power_off(&cluster.nodes[leader]).await?;
    inbox.is_down.store(false, Ordering::SeqCst);
    inbox.expect(&mail, "Tonight").await?;
    let node = format!("Node {} is ", cluster.nodes[leader].name);
    inbox.expect(&mail, &node).await?;
    cluster.nodes[leader].start().await?;
    inbox
        .expect(&mail, &format!("Resolved: {node}lost"))
        .await?;

    ensure!(
        inbox
            .bodies("/slack")
            .contains("&lt;!channel&gt; @\u{200b}everyone")
    );
    ensure!(
        inbox
            .bodies("/discord")
            .contains(r#""allowed_mentions":{"parse":[]}"#)
    );
    ensure!(
        inbox
            .requests
            .borrow()
            .iter()
            .any(|it| it.uri() == "/discord?wait=true")
    );
    inbox.verify_signatures(&secret)?;
    cli.line("notifications remove --type development ops@example.org")
        .await?;
    let listed = prints(&cli, "notifications list", &["ops@example.org"]).await?;
    ensure!(
        listed.matches("development").count() == 3 && !listed.contains("/slack"),
        "{listed}"
    );
    drop(mail);
    cluster.end()
}

/// Also returns the secret of the webhook.
async fn add_channels(cluster: &Cluster, inbox: Arc<Inbox>) -> Result<(MailServer, String)> {
    let cli = &cluster.cli;
    refused(
        cli,
        "notifications add ops@example.org",
        &["fleet notifications smtp"],
    )
    .await?;
    let mail = MailServer::start(cluster, "open door").await?;
    for (scheme, password, reason) in [
        ("smtp+plain", "wrong", "535"),
        ("smtp", "open door", "STARTTLS"),
    ] {
        let result = mail.configure(cluster, scheme, password).await;
        ensure!(format!("{result:?}").contains(reason), "{result:?}");
    }
    let url = servers::http(move |_, request| {
        if inbox.is_down.load(Ordering::SeqCst) || request.uri() == "/gone" {
            return (503, Value::Null);
        }
        inbox.requests.send_modify(|all| all.push(request));
        (200, Value::Null)
    })
    .await?;
    refused(
        cli,
        &format!("notifications add {url}/gone --format slack"),
        &["503", "nothing was added"],
    )
    .await?;
    for arguments in [
        "--type development ops@example.org",
        "--type operations ops@example.org",
        &format!("{url}/slack --format slack"),
        &format!("{url}/discord --format discord"),
    ] {
        cli.line(&format!("notifications add {arguments}")).await?;
    }
    let hook = cli
        .json(&["notifications", "add", &format!("{url}/hook")])
        .await?;
    Ok((
        mail,
        hook["secret"].as_str().context("no secret")?.to_owned(),
    ))
}
