//! A fault at each step of a backup. The backup completes, and every backup that the bucket lists
//! verifies, both right after the fault and at the end. The long run tries every combination.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::netns::{self, Lan};
use fleet_cluster_tests::process::Role;
use fleet_cluster_tests::s3::{Action, Gate, S3Server};
use fleet_cluster_tests::{faults, long_run, wait};

use super::{Outsider, backup, deploy};

/// The method of a request, a part of its URL, and whether only an empty bucket causes it.
type Step = (&'static str, &'static str, bool);

const STEPS: [Step; 7] = [
    ("GET", "list-type", false),
    ("PUT", "/blobs/", true),
    ("PUT", "partNumber=2", true),
    ("POST", "uploadId", true),
    ("PUT", "/backups/2", false),
    ("GET", "/backups/2", false),
    ("DELETE", "/blobs/", false),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    ControlKilled,
    /// The leader is cut off from the other nodes, but not from the bucket.
    Partition,
    BucketKilled,
    /// The leader's agent and supervisor, and the command line.
    OthersKilled,
}

struct Rig {
    cluster: Cluster,
    server: S3Server,
    gate: Gate,
    outsider: Outsider,
    /// The directory of the cluster in the bucket.
    directory: PathBuf,
    key_id: String,
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_backup_survives_a_fault_at_each_step() -> Result<()> {
    use Fault::{BucketKilled, ControlKilled, OthersKilled, Partition};
    let Some(server) = S3Server::start().await?.filter(|_| Lan::available()) else {
        return Ok(());
    };
    let cluster = Cluster::start_in_namespaces(3).await?;
    let gate = Gate::start(cluster.lan()?.tester_address()?, server.address()).await?;
    // Two parts.
    deploy(&cluster, 8 << 20).await?;
    let (url, endpoint) = (server.url(), gate.endpoint());
    let set_up = backup(&["bucket", &url, "--endpoint", &endpoint]);
    let setup = server.with_keys(&cluster.cli).json(&set_up).await?;
    let text = |field| setup["backup"][field].as_str().context(field);
    let mut rig = Rig {
        outsider: Outsider::new(&server, &setup)?,
        directory: server.directory().join(text("cluster_id")?),
        key_id: text("name")?
            .split_once('-')
            .context("no key id")?
            .1
            .to_owned(),
        cluster,
        server,
        gate,
    };
    let short = [
        (2, ControlKilled),
        (3, BucketKilled),
        (4, Partition),
        (6, OthersKilled),
    ];
    for fault in [ControlKilled, Partition, BucketKilled, OthersKilled] {
        for (index, step) in STEPS.into_iter().enumerate() {
            if long_run() || short.contains(&(index, fault)) {
                let round = Box::pin(rig.round(step, fault)).await;
                round.with_context(|| format!("{fault:?} at {step:?}"))?;
            }
        }
    }
    rig.cluster.end()
}

impl Rig {
    async fn round(&mut self, (method, url, needs_empty_bucket): Step, fault: Fault) -> Result<()> {
        let leader = self.cluster.wait_until_ready().await?;
        if needs_empty_bucket {
            fs::remove_dir_all(&self.directory)?;
        }
        // As an interrupted attempt leaves it. Pruning must delete it.
        let unused = self.directory.join(format!("blobs/{}-unused", self.key_id));
        fs::create_dir_all(self.directory.join("blobs"))?;
        fs::write(&unused, "unused")?;
        self.server.restart().await?;
        let mut is_armed = true;
        self.gate.set_rule(move |request| {
            match request.starts_with(method)
                && request.contains(url)
                && std::mem::take(&mut is_armed)
            {
                true => Action::Hold,
                false => Action::Pass,
            }
        });
        let now = backup(&["now", "--no-snapshot", "--timeout", "300s"]);
        let mut command = self.cluster.cli.spawn(&now)?;
        self.gate.until_held().await?;
        // After the first two faults, the held request arrives when the next leader has finished.
        let node = &self.cluster.nodes[leader];
        let mut partition = None;
        match fault {
            Fault::ControlKilled => drop(faults::kill(node, Role::Control).await?),
            Fault::Partition => {
                let sides = [&[leader][..], &[(leader + 1) % 3, (leader + 2) % 3]];
                partition = Some(netns::Fault::partition(
                    self.cluster.lan()?,
                    &self.cluster.nodes,
                    sides,
                )?);
            }
            Fault::BucketKilled => self.server.restart().await?,
            Fault::OthersKilled => {
                command.kill().await?;
                faults::kill(node, Role::Agent).await?;
                faults::kill(node, Role::Supervisor).await?;
                self.cluster.nodes[leader].start().await?;
            }
        }
        self.verify_all().await?;
        if matches!(fault, Fault::BucketKilled | Fault::OthersKilled) {
            self.gate.open();
        }
        let output = command.wait_with_output().await?;
        let errors = String::from_utf8_lossy(&output.stderr);
        // The restarted server has forgotten the parts of an upload.
        let is_repeated = fault == Fault::BucketKilled && errors.contains("will be repeated");
        ensure!(
            output.status.success() || is_repeated || fault == Fault::OthersKilled,
            "{errors}"
        );
        self.gate.open();
        if let Some(partition) = partition {
            partition.heal(self.cluster.lan()?).await?;
        }
        wait::until("the backup to end by itself", async || {
            let bucket = self.cluster.cli.json(&backup(&["bucket"])).await?;
            ensure!(bucket["problem"].is_null() && !unused.exists(), "{bucket}");
            Ok(())
        })
        .await?;
        ensure!(self.verify_all().await? > 0, "the bucket has no backup");
        Ok(())
    }

    /// Verifies every backup in the bucket, and returns their number.
    async fn verify_all(&self) -> Result<usize> {
        let mut verified = 0;
        for entry in fs::read_dir(self.directory.join("backups"))
            .into_iter()
            .flatten()
        {
            let (path, outsider) = (entry?.path(), &self.outsider);
            let name = path.file_name().context("no name")?.to_string_lossy();
            // rclone writes to another name first.
            if name.ends_with(&self.key_id) {
                let result = outsider
                    .cli
                    .ok(&outsider.verify(&["--backup", &name]))
                    .await;
                // It may have expired meanwhile.
                ensure!(result.is_ok() || !path.exists(), "{result:?}");
                verified += 1;
            }
        }
        Ok(verified)
    }
}
