//! A control node with many real workers on one machine.

use std::{
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use fleet_proto::v1::NodeState;
use rustix::process::Signal;

use super::{PROGRAM, Scheduler, kill_all};
use crate::{
    cluster::Cluster,
    images::{self, Project},
    process::{Process, Role},
    programs, wait,
};

#[derive(Debug)]
pub struct Fleet {
    pub cluster: Cluster,
    pub project: Project,
}

impl Fleet {
    pub async fn start(workers: usize) -> Result<Self> {
        let mut cluster = Cluster::start_configured(1, "roles = ['control']").await?;
        for number in 0..workers {
            let node = cluster
                .start_unjoined_named(&format!("w{number:03}"))
                .await?;
            cluster.join_with_role(node, "worker", &[]).await?;
        }
        let project = Project::create(&cluster, "sleepers").await?;
        let fleet = Self { cluster, project };
        fleet.wait_for_unready(0).await.map(|()| fleet)
    }

    /// Returns the bytes of artefacts that the control node has sent.
    pub async fn sent_bytes(&self) -> Result<usize> {
        self.cluster.nodes[0]
            .control_metric("fleet_control_artefact_sent_bytes_total")
            .await
    }

    pub fn end(self) -> Result<()> {
        // Node by node, each search would read all processes of the others.
        kill_all(self.path());
        self.cluster.end()
    }

    /// Returns the time until the leader has noticed it.
    pub(super) async fn freeze_worker(&self) -> Result<Duration> {
        self.cluster.nodes[1]
            .process(Role::Agent)?
            .signal(Signal::STOP)?;
        let began = Instant::now();
        self.wait_for_unready(1).await.map(|()| began.elapsed())
    }

    /// Starts a container on each worker, and describes what the control node has sent.
    pub(super) async fn distribute(&self, image: &Path) -> Result<String> {
        let layout = self.path().join("image").display().to_string();
        programs::run(Command::new("skopeo").args([
            "copy",
            &format!("dir:{}", image.display()),
            &format!("oci:{layout}"),
        ]))?;
        let began = Instant::now();
        self.project
            .write("fleet.yml", &manifest(self.cluster.nodes.len() - 1, 3_600))?;
        self.project.cli.ok(&["deploy", "--image", &layout]).await?;
        let size = images::layer_blobs(&self.cluster.nodes)?
            .values()
            .sum::<u64>() as f64;
        Ok(format!(
            "the control node sends {:.2} copies of {:.1} MB; all run after {:.1?}",
            self.sent_bytes().await? as f64 / size,
            size / 1e6,
            began.elapsed()
        ))
    }

    async fn wait_for_unready(&self, count: usize) -> Result<()> {
        let api = self.cluster.api(0)?;
        wait::until(&format!("{count} nodes that are not ready"), async || {
            let mut nodes = api.nodes().await?;
            nodes.retain(|it| it.state() != NodeState::Ready);
            ensure!(nodes.len() == count, "{nodes:?}");
            Ok(())
        })
        .await
    }
}

impl Scheduler for Fleet {
    async fn deploy(&self, instances: usize, seconds: u32) -> Result<()> {
        self.project
            .write("fleet.yml", &manifest(instances, seconds))?;
        self.project.cli.line("deploy").await.map(drop)
    }

    fn path(&self) -> &Path {
        self.cluster.path()
    }

    fn control(&self) -> Result<Process> {
        self.cluster.nodes[0].process(Role::Control)
    }
}

fn manifest(instances: usize, seconds: u32) -> String {
    format!("services: {{sleep: {{command: [{PROGRAM}, '{seconds}'], scale: {instances}}}}}")
}
