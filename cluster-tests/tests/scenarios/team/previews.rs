//! Pull requests at a real Gitea, and the sign-in of their previews.

use std::{process::Command, time::Duration};

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::{
    cluster::Cluster, faults, images::Project, process::Role, programs, releases,
    repository::Repository, wait,
};
use serde_json::{Value, json};

use super::{
    gitea::{Gitea, PASSWORD, between},
    with_input,
};
use crate::domains::curl;

const REPO: &str = "repos/ada/shop";

struct Shop {
    gitea: Gitea,
    app: Project,
    work: Repository,
}

impl Shop {
    async fn connect(cluster: &Cluster, gitea: Gitea) -> Result<Self> {
        let (app, work) = (
            releases::create(cluster).await?,
            Repository::create(&cluster.path().join("work"))?,
        );
        gitea.post("user/repos", &json!({"name": "shop"}))?;
        let token = gitea.post(
            "users/ada/tokens",
            &json!({"name": "fleet", "scopes": ["write:repository", "write:issue"]}),
        )?;
        let hook = app.cli.json(&["config", "webhook"]).await?;
        let config = json!({"url": format!("http://{}{}", cluster.nodes[0].http(), text(&hook["path"])?), "secret": hook["secret"], "content_type": "json"});
        gitea.post(&format!("{REPO}/hooks"), &json!({"type": "gitea", "active": true, "events": ["push", "pull_request"], "config": config}))?;
        work.copy_from(&app.dir)?;
        let mut shop = Self { gitea, app, work };
        shop.push("ada", "main", "VERSION=main")?;
        // Gitea answers 404 until it has recorded the first push.
        wait::until("the first push", async || shop.get("pulls")).await?;
        let cli = &shop.app.cli;
        // With a user, the repository has only the rights of a deployer.
        cli.line("user invite ada").await?;
        cli.line(&format!("config repo {}/ada/shop.git", shop.gitea.url))
            .await?;
        let enable = ["preview", "enable", "--forge", "gitea"];
        with_input(cluster, cli, "wrong")?
            .expect_failure(2, &["401"], &enable)
            .await?;
        with_input(cluster, cli, text(&token["sha1"])?)?
            .ok(&enable)
            .await?;
        Ok(shop)
    }

    fn push(&mut self, owner: &str, branch: &str, variable: &str) -> Result<String> {
        self.work.write(
            "fleet.yml",
            &format!(
                "{}environment: [PREVIEW_URL, {variable}]\n",
                std::fs::read_to_string(self.app.dir.join("fleet.yml"))?
            ),
        )?;
        let commit = self.work.commit(variable)?;
        let url = self
            .gitea
            .url
            .replace("://", &format!("://ada:{PASSWORD}@"));
        programs::run(
            Command::new("git")
                .current_dir(&self.work.dir)
                .env("no_proxy", "*")
                .args([
                    "push",
                    &format!("{url}/{owner}/shop.git"),
                    &format!("HEAD:refs/heads/{branch}"),
                ]),
        )?;
        Ok(commit)
    }

    async fn open(&self, head: &str) -> Result<Value> {
        // Gitea records a pushed branch a moment later.
        wait::until("the branch", async || {
            self.gitea.post(
                &format!("{REPO}/pulls"),
                &json!({"title": "<b>A change</b>", "head": head, "base": "main"}),
            )
        })
        .await
    }

    fn get(&self, path: &str) -> Result<Value> {
        self.gitea
            .call("GET", &format!("{REPO}/{path}"), &json!({}))
    }

    /// Waits until the only comment of a pull request says this, and returns the commit's status.
    async fn reported(&self, number: u32, commit: &str, says: &str) -> Result<Value> {
        wait::until_within(says, Duration::from_secs(120), async || {
            let comments = self.get(&format!("issues/{number}/comments"))?;
            ensure!(
                comments[1].is_null()
                    && text(&comments[0]["body"])?.contains(&format!("{commit:.7} {says}")),
                "{}",
                self.app.cli.line("events").await?
            );
            Ok(())
        })
        .await?;
        Ok(self.get(&format!("commits/{commit}/statuses?sort=leastindex"))?[0].take())
    }

    fn close(&self, number: u32) -> Result<Value> {
        self.gitea.call(
            "PATCH",
            &format!("{REPO}/pulls/{number}"),
            &json!({"state": "closed"}),
        )
    }
}

fn text(value: &Value) -> Result<&str> {
    value
        .as_str()
        .with_context(|| format!("{value} is no text"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pull_request_is_opened_updated_and_closed() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let Some(gitea) = Gitea::start(&cluster).await? else {
        fleet_testing::skip("Gitea is not installed; ./dev test --rest installs it");
        return cluster.end();
    };
    let mut shop = Shop::connect(&cluster, gitea).await?;
    shop.gitea.post("orgs", &json!({"username": "acme"}))?;
    shop.gitea
        .post(&format!("{REPO}/forks"), &json!({"organization": "acme"}))?;
    shop.push("acme", "cart", "VERSION=fork")?;
    shop.open("acme:cart").await?;

    let commit = shop.push("ada", "cart", "VERSION=first")?;
    shop.open("cart").await?;
    let status = shop
        .reported(2, &commit, "is ready: http://pr-2--shop.")
        .await?;
    ensure!(
        status["status"] == "success" && status["context"] == "fleet/shop",
        "{status}"
    );
    let url = text(&status["target_url"])?;
    let cookie = sign_in(&cluster, &shop.app, url).await?;
    let page =
        async |path: &str| anyhow::Ok(curl(&cluster, &format!("-b {cookie} {url}{path}")).await?.1);
    ensure!(page("/").await? == "first" && page("/url").await? == url);

    let commit = shop.push("ada", "cart", "GATE=nonsense")?;
    ensure!(
        shop.reported(2, &commit, "has failed").await?["status"] == "failure"
            && page("/").await? == "first"
    );
    let commit = shop.push("ada", "cart", "VERSION=second")?;
    shop.reported(2, &commit, "is ready").await?;
    shop.app.cli.line("env sleep-after pr-2 5").await?;
    releases::until_nothing_runs(&cluster).await?;
    ensure!(
        curl(&cluster, url).await?.0.contains(" 403 ")
            && shop.app.cli.json(&["preview"]).await?[0]["status"] == "asleep"
    );
    ensure!(page("/").await? == "second");

    let other = shop.push("ada", "other", "VERSION=other")?;
    shop.open("other").await?;
    shop.reported(3, &other, "is ready").await?;
    ensure!(
        curl(
            &cluster,
            &format!("-b {cookie} {}", url.replace("pr-2", "pr-3"))
        )
        .await?
        .0
        .contains(" 403 ")
    );
    shop.close(2)?;
    shop.reported(2, &commit, "was removed.").await?;

    // This webhook is lost. A new leader compares at once, so the test need not wait 10 minutes.
    shop.app.cli.line("config webhook --rotate").await?;
    shop.close(3)?;
    faults::kill(&cluster.nodes[0], Role::Control).await?;
    shop.reported(3, &other, "was removed.").await?;
    wait::until("no previews", async || {
        ensure!(shop.app.cli.json(&["preview"]).await? == json!([]));
        Ok(())
    })
    .await?;
    ensure!(cluster.frontends().is_empty() && shop.get("issues/1/comments")? == json!([]));
    ensure!(shop.app.cli.line("audit").await?.contains("3=closed"));
    cluster.end()
}

/// Returns the cookie that a link sets.
async fn sign_in(cluster: &Cluster, app: &Project, url: &str) -> Result<String> {
    let (head, _) = curl(cluster, &format!("-H Accept:text/html {url}/cart?a=1")).await?;
    ensure!(
        head.contains("://dashboard.")
            && head.contains("/apps/shop/pr-2/visit?url=http%3a%2f%2fpr-2--shop"),
        "{head}"
    );
    let (link, jar) = (
        app.cli.json(&["preview", "share", "pr-2"]).await?,
        cluster.path().join("jar"),
    );
    let token = text(&link["token"])?;
    let (head, _) = curl(
        cluster,
        &format!(
            "-H Accept:text/html -c {} {}&a=1",
            jar.display(),
            text(&link["url"])?
        ),
    )
    .await?;
    ensure!(head.contains(&format!("location: {url}/?a=1\r")), "{head}");
    let cookie = format!(
        "fleet_access={}",
        between(&std::fs::read_to_string(jar)?, "fleet_access\t", "\n")?
    );
    for proof in [
        format!("-b own=1;{cookie}"),
        format!("-b own=1 -H Fleet-Access:{token}"),
    ] {
        let (_, seen) = curl(cluster, &format!("{proof} {url}/headers")).await?;
        ensure!(seen.contains("own=1") && !seen.contains("ccess"), "{seen}");
    }
    ensure!(
        curl(cluster, &format!("-H Fleet-Access:9{token} {url}"))
            .await?
            .0
            .contains(" 403 ")
    );
    Ok(cookie)
}
