//! Images that were built elsewhere: from a registry, an archive or a backup.
//!
//! An image is pinned when its tag is resolved to a digest, which the release then keeps.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::images::{self, Buildah, Project, Registry};

use super::{BUSYBOX, isolated};

#[test]
fn an_image_is_pulled_once_and_pinned() -> Result<()> {
    isolated(BUSYBOX, async {
        let mut cluster = Cluster::start(2).await?;
        let registry = Registry::start_private().await?;
        let (buildah, base) = (Buildah::new()?, registry.add_base(BUSYBOX)?);
        let server = registry.address().to_string();
        let reference = format!("{server}/team/hello:1");
        let app = Project::example(&cluster, "hello").await?;
        buildah.publish(&app.dir, &base, &format!("docker://{reference}"))?;
        app.replace("fleet.yml", "build: .", &format!("image: {reference}"))?;

        app.cli
            .expect_failure(1, &["fleet registries add"], &["deploy"])
            .await?;
        let password = cluster.path().join("password");
        std::fs::write(&password, format!("{}\n", Registry::PASSWORD))?;
        let login = ["registries", "add", &server, "--username", Registry::USER];
        app.cli.with_stdin(&password).ok(&login).await?;
        app.deploy().await?;
        app.scale(2).await?;
        let images = app.images().await?;
        ensure!(
            images[0]
                .source
                .starts_with(&format!("{reference}@sha256:")),
            "{images:?}"
        );

        app.write("index.html", "the tag has moved")?;
        buildah.publish(&app.dir, &base, &format!("docker://{reference}"))?;
        app.cli.ok(&["restart", "--wait"]).await?;
        app.wait_for_healthy(2).await?;
        app.expect_page("Hello").await?;
        // Exactly three blobs were downloaded: the image's configuration and two layers.
        let downloads = registry.downloads("team/hello")?;
        let distinct: BTreeSet<_> = downloads.iter().collect();
        ensure!(downloads.len() == 3 && distinct.len() == 3, "{downloads:?}");

        app.deploy().await?;
        app.expect_page("the tag has moved").await?;

        drop(registry);
        // Without the registry, a new node must get the first image from the cluster.
        cluster.join_one().await?;
        cluster.wait_until_ready().await?;
        app.cli.ok(&["releases", "rollback"]).await?;
        let frontends = app.scale(3).await?;
        ensure!(
            frontends
                .iter()
                .any(|frontend| frontend.node == cluster.nodes[2].name),
            "{frontends:?}"
        );
        app.expect_page("Hello").await?;
        cluster.end()
    })
}

#[test]
#[ignore = "long"]
fn releases_are_created_from_archives() -> Result<()> {
    isolated(BUSYBOX, async {
        let cluster = Cluster::start(1).await?;
        let registry = Registry::start().await?;
        let (buildah, base) = (Buildah::new()?, registry.add_base(BUSYBOX)?);
        let app = Project::example(&cluster, "hello").await?;
        for (number, format) in ["docker-archive", "oci-archive", "oci"]
            .into_iter()
            .enumerate()
        {
            let path = cluster.path().join(format).display().to_string();
            let page = format!("from {format}.");
            app.write("index.html", &page)?;
            buildah.publish(&app.dir, &base, &format!("{format}:{path}"))?;
            app.write("index.html", "not in the image")?;

            app.cli.ok(&["release", "create", "--image", &path]).await?;
            let name = cluster.api(0)?.newest_build("hello").await?.name;
            for verb in ["load", "activate"] {
                app.cli.ok(&["env", "prod", verb, &name, "--wait"]).await?;
            }
            app.expect_page(&page).await?;
            // The layer of the base image is stored once, although the formats compress it
            // differently.
            let layers = images::layer_blobs(&cluster.nodes)?;
            ensure!(layers.len() == number + 2, "{format}: {layers:?}");
        }
        cluster.end()
    })
}

#[test]
#[ignore = "long"]
fn a_backup_with_artefacts_restores_images() -> Result<()> {
    isolated(BUSYBOX, async {
        let cluster = Cluster::start(1).await?;
        let registry = Registry::start_mirror(&cluster, BUSYBOX).await?;
        Project::example(&cluster, "hello").await?.deploy().await?;
        let directory = tempfile::tempdir()?;
        let backup = directory.path().join("backup");
        cluster
            .cli
            .ok(&[
                "cluster",
                "backup",
                &backup.to_string_lossy(),
                "--with-artefacts",
            ])
            .await?;
        cluster.end()?;
        drop(registry);

        let (restored, _) = Cluster::restore(&backup, &[]).await?;
        Project::open(&restored, "hello")?
            .expect_page("Hello")
            .await?;
        restored.end()
    })
}
