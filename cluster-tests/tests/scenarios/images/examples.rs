//! Example apps are deployed, then changed, rolled back and scaled under load. No request may fail.

use anyhow::{Result, ensure};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::images::{Project, Registry};

use super::{expect_no_failures, isolated};

/// Requests per second.
const RATE: u32 = 200;

#[test]
#[ignore = "long"]
fn express() -> Result<()> {
    exercise("express", "node:20-slim", "server.js")
}

#[test]
#[ignore = "long"]
fn flask() -> Result<()> {
    exercise("flask", "python:3.11-slim", "app.py")
}

#[test]
#[ignore = "long"]
fn go() -> Result<()> {
    exercise("go", "golang:1", "main.go")
}

#[test]
#[ignore = "long"]
fn nginx() -> Result<()> {
    exercise("nginx", "nginx:stable", "public/index.html")
}

#[test]
#[ignore = "long"]
fn sinatra() -> Result<()> {
    exercise("sinatra", "ruby:3.1", "app.rb")
}

/// `name` is the example, `base` its base image, and `source` the file that contains its greeting.
fn exercise(name: &str, base: &str, source: &str) -> Result<()> {
    isolated(base, async {
        let cluster = Cluster::start(2).await?;
        let _registry = Registry::start_mirror(&cluster, base).await?;
        let app = Project::example(&cluster, name).await?;
        app.deploy().await?;
        app.expect_page("Hello from").await?;
        let load = app.load(RATE);

        app.replace(source, "Hello from", "Changed")?;
        app.deploy().await?;
        app.expect_page("Changed").await?;

        app.cli.ok(&["releases", "rollback"]).await?;
        app.expect_page("Hello from").await?;

        // Four containers on two nodes: those that share a node must not conflict over their port.
        let frontends = app.scale(4).await?;
        for node in &cluster.nodes {
            ensure!(
                frontends.iter().any(|frontend| frontend.node == node.name),
                "{frontends:?}"
            );
        }
        load.wait_for_requests(RATE as usize).await?;
        app.scale(2).await?;
        expect_no_failures(load).await?;
        cluster.end()
    })
}
