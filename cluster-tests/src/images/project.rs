//! An app in a cluster, and the directory that it is deployed from.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use fleet_proto::v1;

use super::DEADLINE;
use crate::api::Api;
use crate::binaries::source_root;
use crate::cli::{Cli, Output};
use crate::cluster::{Cluster, DOMAIN};
use crate::repository::copy_tree;
use crate::wait;
use crate::workload::{self, Load, RunningLoad};

/// An app under test. `scale`, `expect_page` and `load` use its service `web`.
#[derive(Debug)]
pub struct Project {
    pub dir: PathBuf,
    /// Runs `fleet` in `dir`. The name of that directory selects the app.
    pub cli: Cli,
    name: String,
    api: Api,
    ingresses: Vec<SocketAddr>,
}

impl Project {
    /// Creates the app `name` from a copy of `examples/<name>`.
    pub async fn example(cluster: &Cluster, name: &str) -> Result<Project> {
        Self::copy_of(cluster, name, &format!("examples/{name}")).await
    }

    /// Creates the app `name` from a directory of the repository.
    pub async fn copy_of(cluster: &Cluster, name: &str, path: &str) -> Result<Project> {
        let project = Self::create(cluster, name).await?;
        copy_tree(&source_root().join(path), &project.dir)?;
        Ok(project)
    }

    /// Creates an app with an empty directory. To save time, it turns off the guard period, in
    /// which a new release is watched for failures after a deploy.
    pub async fn create(cluster: &Cluster, name: &str) -> Result<Project> {
        let project = Self::open(cluster, name)?;
        project.cli.ok(&["apps", "create"]).await?;
        project.cli.ok(&["env", "guard", "prod", "0"]).await?;
        Ok(project)
    }

    /// Opens an app that exists already.
    pub fn open(cluster: &Cluster, name: &str) -> Result<Project> {
        let dir = cluster.path().join(name);
        std::fs::create_dir_all(&dir)?;
        Ok(Project {
            cli: cluster.cli.in_dir(&dir),
            dir,
            name: name.to_owned(),
            api: cluster.api(0)?,
            ingresses: cluster.ingresses(),
        })
    }

    pub fn write(&self, file: &str, text: &str) -> Result<()> {
        std::fs::write(self.dir.join(file), text).with_context(|| format!("writing {file}"))
    }

    pub fn append(&self, file: &str, text: &str) -> Result<()> {
        self.write(
            file,
            &(std::fs::read_to_string(self.dir.join(file))? + text),
        )
    }

    pub fn replace(&self, file: &str, old: &str, new: &str) -> Result<()> {
        let text = std::fs::read_to_string(self.dir.join(file))?;
        ensure!(text.contains(old), "{file} does not contain {old:?}");
        self.write(file, &text.replace(old, new))
    }

    pub async fn deploy(&self) -> Result<Output> {
        self.cli.ok(&["deploy", "--verbose"]).await
    }

    /// Sets the number of frontends and waits until they run.
    pub async fn scale(&self, count: usize) -> Result<Vec<v1::Process>> {
        let n = count.to_string();
        self.cli
            .ok(&["scale", "web", "--count", &n, "--min", &n, "--max", &n])
            .await?;
        self.wait_for_healthy(count).await
    }

    /// Waits until the app has exactly `count` frontends that have not ended, all of them healthy.
    pub async fn wait_for_healthy(&self, count: usize) -> Result<Vec<v1::Process>> {
        use v1::ProcessStatus::{Complete, Failed, Running};
        wait::until_within(
            &format!("{count} healthy frontends"),
            DEADLINE,
            async || {
                let mut frontends = self.api.frontends(&self.name).await?;
                frontends.retain(|frontend| !matches!(frontend.status(), Complete | Failed));
                let healthy = frontends
                    .iter()
                    .all(|frontend| frontend.status() == Running);
                ensure!(healthy && frontends.len() == count, "{frontends:?}");
                Ok(frontends)
            },
        )
        .await
    }

    /// Returns the images of the newest build.
    pub async fn images(&self) -> Result<Vec<v1::BuildImage>> {
        Ok(self.api.newest_build(&self.name).await?.images)
    }

    pub fn host(&self, service: &str) -> String {
        format!("{service}.prod.{}.{DOMAIN}", self.name)
    }

    /// Returns the body of the first successful response.
    pub async fn get(&self, service: &str, path: &str) -> Result<String> {
        self.poll(service, path, "").await
    }

    /// Waits until the page `/` contains `text`.
    pub async fn expect_page(&self, text: &str) -> Result<()> {
        self.poll("web", "/", text).await.map(drop)
    }

    /// Waits for a response with `text`.
    pub async fn poll(&self, service: &str, path: &str, text: &str) -> Result<String> {
        let host = self.host(service);
        wait::until_within(&format!("{text:?} at {host}{path}"), DEADLINE, async || {
            let exchange = workload::get(self.ingresses[0], &host, path).await;
            let body = exchange.body().filter(|body| body.contains(text));
            body.map(str::to_owned)
                .with_context(|| format!("{:?}", exchange.outcome))
        })
        .await
    }

    /// Requests `/` through all ingresses, `rate` times per second.
    pub fn load(&self, rate: u32) -> RunningLoad {
        Load {
            host: self.host("web"),
            path: "/".to_owned(),
            ingresses: self.ingresses.clone(),
            rate,
        }
        .start()
    }
}
