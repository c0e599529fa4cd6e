//! The app that scenarios and the demo deploy: `examples/shop`, in a Git repository of its own.
//!
//! The app has the services `www` and `admin`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use fleet_proto::v1::EnvironmentDescription;

use crate::api::Api;
use crate::binaries::source_root;
use crate::cli::Cli;
use crate::cluster::{Cluster, DOMAIN};
use crate::history::{Exchange, History};
use crate::repository::Repository;
use crate::wait;
use crate::workload::{self, Load};

pub const APP: &str = "shop";

/// The page that returns the version of the app.
pub const VERSION_PAGE: &str = "/version";

/// The sources of the app.
#[derive(Debug)]
pub struct Shop {
    pub repository: Repository,
}

impl Shop {
    /// Creates the repository and the app, and deploys and activates version `label`.
    pub async fn deploy(cluster: &Cluster, label: &str) -> Result<Shop> {
        let mut shop = Shop::create(cluster.path())?;
        go_live(&cluster.cli, &mut shop, label).await?;
        Ok(shop)
    }

    /// Like [`Shop::deploy`], with another `fleet.yml`.
    pub async fn deploy_with_manifest(
        cluster: &Cluster,
        manifest: &str,
        label: &str,
    ) -> Result<Shop> {
        let mut shop = Shop::create(cluster.path())?;
        shop.repository.write("fleet.yml", manifest)?;
        go_live(&cluster.cli, &mut shop, label).await?;
        Ok(shop)
    }

    /// Creates a repository without commits below `root`. Its directory has the name of the app.
    pub fn create(root: &Path) -> Result<Shop> {
        let repository = Repository::create(&root.join(APP))?;
        repository.copy_from(&source_root().join("examples/shop"))?;
        Ok(Shop { repository })
    }

    /// Commits a version and returns the short hash of the commit.
    pub fn commit_version(&mut self, label: &str) -> Result<String> {
        self.repository.write("VERSION", &format!("{label}\n"))?;
        self.repository.commit(&format!("Version {label}"))
    }

    /// Commits a version, then creates and loads its release. Returns the name of the release.
    pub async fn load_version(&mut self, cli: &Cli, label: &str) -> Result<String> {
        let name = self.commit_version(label)?;
        let cli = cli.in_dir(&self.repository.dir);
        create_release(&cli, &name)
            .await
            .context("creating the release")?;
        load(&cli, &name).await.context("loading the release")?;
        Ok(name)
    }
}

/// Returns the public host of a service in `prod`.
pub fn host(service: &str) -> String {
    format!("{service}.prod.{APP}.{DOMAIN}")
}

/// Returns the host of a service in a release that is loaded but not active.
pub fn inactive_host(service: &str, release: &str) -> String {
    format!("{service}.{release}.prod.{APP}.{DOMAIN}")
}

/// Creates a release from a commit in the working directory and waits until it is available.
pub async fn create_release(cli: &Cli, commit: &str) -> Result<()> {
    cli.ok(&["release", "create", commit, "-a", APP, "--wait"])
        .await
        .map(drop)
}

/// Starts a release in `prod` without routing traffic to it, and waits until all of its frontends
/// are healthy.
pub async fn load(cli: &Cli, release: &str) -> Result<()> {
    cli.ok(&["env", "prod", "load", release, "-a", APP, "--wait"])
        .await
        .map(drop)
}

/// Switches traffic to a release that [`load`] has started, and waits until every ingress has
/// confirmed.
pub async fn activate(cli: &Cli, release: &str) -> Result<()> {
    cli.ok(&["env", "prod", "activate", release, "-a", APP, "--wait"])
        .await
        .map(drop)
}

/// Sets the minimum and maximum number of frontends for autoscaling in `prod`.
pub async fn set_limits(cli: &Cli, min: u32, max: u32) -> Result<()> {
    let (min, max) = (min.to_string(), max.to_string());
    let command = [
        "env",
        "prod",
        "autoscaling",
        "limits",
        &min,
        &max,
        "-a",
        APP,
    ];
    cli.ok(&command).await.map(drop)
}

/// Commits a version, then creates, loads and activates its release. If the repository has no
/// commits yet, it first creates the app. Returns the name of the release.
pub async fn go_live(cli: &Cli, shop: &mut Shop, label: &str) -> Result<String> {
    let cli = cli.in_dir(&shop.repository.dir);
    if shop.repository.commits == 0 {
        cli.ok(&["apps", "create", APP]).await?;
    }
    let name = shop.load_version(&cli, label).await?;
    activate(&cli, &name)
        .await
        .context("activating the release")?;
    Ok(name)
}

/// Sets the desired number of frontends of the active release.
pub async fn scale(cli: &Cli, count: u32) -> Result<()> {
    let count = count.to_string();
    let command = ["env", "prod", "autoscaling", "desired", "active", &count];
    cli.ok(&[&command[..], &["-a", APP]].concat())
        .await
        .map(drop)
}

/// Returns the variables of the app.
pub async fn variables(cli: &Cli) -> Result<BTreeMap<String, String>> {
    let json = cli.json(&["env", "-a", APP]).await?;
    let variables = json.get("variables").unwrap_or(&json);
    serde_json::from_value(variables.clone()).with_context(|| json.to_string())
}

/// Waits until `www` has exactly `count` healthy frontends in the active release.
pub async fn wait_for_healthy_www(api: &Api, count: u32) -> Result<()> {
    wait::until(&format!("{count} healthy frontends of www"), async || {
        let healthy = healthy_www(&api.environment(APP, "prod").await?);
        ensure!(healthy == Some(count), "{healthy:?} are healthy");
        Ok(())
    })
    .await
}

/// Returns the number of healthy frontends of `www` in the active release.
fn healthy_www(environment: &EnvironmentDescription) -> Option<u32> {
    let active = environment.releases.iter().find(|release| release.active)?;
    let www = active
        .services
        .iter()
        .find(|service| service.name == "www")?;
    Some(www.healthy)
}

/// Returns a workload, not yet started, of `rate` requests per second for the [`VERSION_PAGE`] of
/// `www`.
pub fn traffic(ingresses: Vec<SocketAddr>, rate: u32) -> Load {
    Load {
        host: host("www"),
        path: VERSION_PAGE.to_owned(),
        ingresses,
        rate,
    }
}

/// Requests the [`VERSION_PAGE`] of `www` once.
pub async fn get_version(ingress: SocketAddr) -> Exchange {
    workload::get(ingress, &host("www"), VERSION_PAGE).await
}

/// Checks that version `label` serves one request to `www`.
pub async fn expect_version(ingress: SocketAddr, label: &str) -> Result<()> {
    let exchange = get_version(ingress).await;
    let version = version_in(exchange.body().unwrap_or_default());
    ensure!(version == label, "expected version {label}: {exchange:?}");
    Ok(())
}

/// Returns the version in a body of [`VERSION_PAGE`], or an empty string if there is none.
pub fn version_in(body: &str) -> String {
    let parsed: Option<serde_json::Value> = serde_json::from_str(body).ok();
    let version = parsed.as_ref().and_then(|page| page.get("version"));
    let version = version.and_then(serde_json::Value::as_str);
    version.unwrap_or_default().to_owned()
}

/// Returns how many responses in a history of [`VERSION_PAGE`] came from version `label`.
pub fn responses_from(history: &History, label: &str) -> usize {
    let bodies = history
        .exchanges
        .iter()
        .filter_map(|exchange| exchange.body());
    bodies.filter(|body| version_in(body) == label).count()
}
