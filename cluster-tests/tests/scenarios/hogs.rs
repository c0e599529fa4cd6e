//! An idle cluster shares the machine with two busy loops per core. The leader's heartbeats arrive
//! in time, so there is no election. Runs for 20 seconds, or five minutes with `FLEET_LONG=1`.

use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Result, ensure};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::long_run;
use fleet_cluster_tests::programs::KillOnDrop;
use fleet_cluster_tests::wait;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_busy_machine_causes_no_election() -> Result<()> {
    let span = if long_run() {
        Duration::from_secs(300)
    } else {
        Duration::from_secs(20)
    };
    let cluster = Cluster::start(3).await?;
    let leader = cluster.wait_until_ready().await?;
    let cores = std::thread::available_parallelism()?.get();
    let mut busy_loops: Vec<BusyLoop> = (0..2 * cores)
        .map(|_| BusyLoop::start())
        .collect::<Result<_>>()?;
    let result = wait::retry_if_paused(async || {
        let before = cluster.api(leader)?.status().await?;
        wait::holds_for("one term", span, async || {
            for index in 0..3 {
                let status = cluster.api(index)?.status().await?;
                let (term, leader) = (status.term, status.leader_id);
                ensure!(
                    (term, leader) == (before.term, before.leader_id),
                    "node {} has term {term} and leader {leader}, expected term {} and leader {}",
                    status.node_id,
                    before.term,
                    before.leader_id
                );
            }
            Ok(())
        })
        .await
    })
    .await;
    for busy_loop in &mut busy_loops {
        ensure!(
            busy_loop.is_running()?,
            "a busy loop exited early, so the test proves nothing"
        );
    }
    drop(busy_loops);
    result?;
    cluster.end()
}

struct BusyLoop(KillOnDrop);

impl BusyLoop {
    fn start() -> Result<BusyLoop> {
        let child = Command::new("sh")
            .args(["-c", "while :; do :; done"])
            .stdin(Stdio::null())
            .spawn()?;
        Ok(BusyLoop(KillOnDrop(child)))
    }

    fn is_running(&mut self) -> Result<bool> {
        Ok(self.0.0.try_wait()?.is_none())
    }
}
