//! The app in `fixtures/version`. It replies with its version to every request and WebSocket
//! message.

use anyhow::Result;

use crate::binaries::source_root;
use crate::cluster::{Cluster, DOMAIN};
use crate::repository::Repository;

pub const APP: &str = "sample";

/// Returns the public host of the service `web`.
pub fn host() -> String {
    format!("web.prod.{APP}.{DOMAIN}")
}

/// Loads one release for each label and activates the first. Returns the labels with the release
/// names.
pub async fn deploy(cluster: &Cluster, labels: &[&str]) -> Result<Vec<(String, String)>> {
    deploy_with_manifest(cluster, None, labels).await
}

/// Like [`deploy`], optionally with another manifest.
pub async fn deploy_with_manifest(
    cluster: &Cluster,
    manifest: Option<&str>,
    labels: &[&str],
) -> Result<Vec<(String, String)>> {
    let mut sources = Repository::create(&cluster.path().join(APP))?;
    sources.copy_from(&source_root().join("cluster-tests/fixtures/version"))?;
    if let Some(manifest) = manifest {
        sources.write("fleet.yml", manifest)?;
    }
    let cli = cluster.cli.in_dir(&sources.dir);
    cli.ok(&["apps", "create", APP]).await?;
    let mut releases = Vec::new();
    for label in labels {
        sources.write("VERSION", label)?;
        let name = sources.commit(label)?;
        cli.ok(&["release", "create", &name, "-a", APP, "--wait"])
            .await?;
        cli.ok(&["env", "prod", "load", &name, "-a", APP, "--wait"])
            .await?;
        releases.push(((*label).to_owned(), name));
    }
    cli.ok(&[
        "env",
        "prod",
        "activate",
        &releases[0].1,
        "-a",
        APP,
        "--wait",
    ])
    .await?;
    Ok(releases)
}
