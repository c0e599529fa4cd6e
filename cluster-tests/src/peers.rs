//! Apps of `fixtures/peer.py`, whose services connect to each other on request.

use std::net::SocketAddr;

use anyhow::{Context as _, Result, bail, ensure};

use crate::cluster::Cluster;
use crate::history::Outcome;
use crate::images::{DEADLINE, Project};
use crate::wait;
use crate::workload::{self, Load, RunningLoad};

/// The base image of the containers.
pub const BASE: &str = "python:3.11";

/// Tests have no name server, so the lookup of an unknown name may last until its timeout.
const DOCKERFILE: &str = r#"FROM python:3.11
ENV RES_OPTIONS="timeout:2 attempts:1"
WORKDIR /app
COPY peer.py .
"#;

/// The status with which a service reports that its action has failed.
const FAILED: u16 = 409;

/// Returns the manifest entry of a service with one container on the node with this index.
/// `arguments` are those of `peer.py`, and start with the name of the service.
pub fn container(arguments: &str, node: usize, keys: &str) -> String {
    service(arguments, node, &format!("build: ., {keys}"))
}

/// Like [`container`], for a plain process.
pub fn plain(arguments: &str, node: usize, keys: &str) -> String {
    service(
        arguments,
        node,
        &format!("build: {{manifest: none}}, {keys}"),
    )
}

fn service(arguments: &str, node: usize, keys: &str) -> String {
    let name = arguments.split(' ').next().unwrap_or_default();
    let command = ["/usr/bin/python3", "-I", "peer.py"].into_iter();
    let command = Vec::from_iter(command.chain(arguments.split(' ')));
    format!(
        "  {name}: {{command: {command:?}, scale: 1, nodeSelectorLabels: {{at: n{node}}}, {keys}}}\n"
    )
}

/// Creates and deploys an app. `head` has the keys of the manifest other than `services`.
pub async fn deploy(
    cluster: &Cluster,
    name: &str,
    head: &str,
    services: &[String],
) -> Result<Project> {
    for (index, node) in cluster.nodes.iter().enumerate() {
        let label = format!("at=n{index}");
        cluster
            .cli
            .ok(&["node", "labels", "set", &node.name, &label])
            .await?;
    }
    // A deploy needs a ready worker for each label.
    wait::until("ready nodes", async || {
        let nodes = cluster.api(0)?.nodes().await?;
        let are_ready = nodes
            .iter()
            .all(|it| it.state() == fleet_proto::v1::NodeState::Ready);
        ensure!(are_ready, "{nodes:?}");
        Ok(())
    })
    .await?;
    let (app, services) = (Project::create(cluster, name).await?, services.concat());
    if services.contains("build: .") {
        app.write("Dockerfile", DOCKERFILE)?;
    }
    app.write("peer.py", include_str!("../fixtures/peer.py"))?;
    app.write("fleet.yml", &format!("{head}\nservices:\n{services}"))?;
    app.deploy().await.with_context(|| cluster.logs())?;
    Ok(app)
}

/// One service, through one ingress. Paths name the actions of `peer.py`.
#[derive(Debug)]
pub struct Peer {
    ingress: SocketAddr,
    host: String,
}

impl Peer {
    /// `ingress` is the index of a node.
    pub fn new(cluster: &Cluster, ingress: usize, app: &Project, service: &str) -> Peer {
        Peer {
            ingress: cluster.nodes[ingress].http(),
            host: app.host(service),
        }
    }

    /// Runs an action once, and returns its result.
    pub async fn ask(&self, path: &str) -> Result<String> {
        self.request(path, 200).await
    }

    /// Checks that the service responds and that its action fails. Returns the exception.
    pub async fn expect_failure(&self, path: &str) -> Result<String> {
        self.request(path, FAILED).await
    }

    async fn request(&self, path: &str, expected: u16) -> Result<String> {
        match workload::get(self.ingress, &self.host, path).await.outcome {
            Outcome::Response { status, body } if status == expected => Ok(body),
            other => bail!(
                "{}{path:.100}: {other:?} instead of status {expected}",
                self.host
            ),
        }
    }

    /// Runs an action once, and checks its result.
    pub async fn expect(&self, path: &str, expected: &str) -> Result<()> {
        let result = self.ask(path).await?;
        ensure!(
            result == expected,
            "{}{path:.100} is {result:?}, not {expected:?}",
            self.host
        );
        Ok(())
    }

    /// Repeats an action until it has this result.
    pub async fn wait_for(&self, path: &str, expected: &str) -> Result<()> {
        wait::until_within("an action to succeed", DEADLINE, async || {
            self.expect(path, expected).await
        })
        .await
    }

    /// Runs an action 20 times per second.
    pub fn load(&self, path: &str) -> RunningLoad {
        Load {
            host: self.host.clone(),
            path: path.to_owned(),
            ingresses: vec![self.ingress],
            rate: 20,
        }
        .start()
    }
}
