//! Each fault at each step of a move.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::cli::Cli;
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::faults::{self, Frozen};
use fleet_cluster_tests::netns::{Fault as Partition, Lan};
use fleet_cluster_tests::process::{self, Role};
use fleet_cluster_tests::wait;
use fleet_proto::v1::{self, MovePhase, NodeState, volumes_client::VolumesClient};

use super::{VOLUME, Writer, deploy, node_of};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    Copying,
    Stopping,
    FinalPass,
    Starting,
}

#[derive(Clone, Copy, Debug)]
enum Side {
    Source,
    Destination,
    Leader,
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill(Side, &'static [Role]),
    /// It lasts until the node is suspect, and in the final pass until it is lost.
    Partition(Side),
}

const FAULTS: [Fault; 7] = [
    Fault::Kill(Side::Source, &[Role::Agent]),
    Fault::Kill(Side::Destination, &[Role::Agent]),
    Fault::Kill(Side::Source, &[Role::Supervisor, Role::Ingress]),
    Fault::Kill(Side::Destination, &[Role::Supervisor, Role::Ingress]),
    Fault::Kill(Side::Leader, &[Role::Control]),
    Fault::Partition(Side::Source),
    Fault::Partition(Side::Destination),
];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn no_fault_while_copying_or_stopping_loses_a_write() -> Result<()> {
    campaign([Step::Copying, Step::Stopping]).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn no_fault_in_the_final_pass_or_while_starting_loses_a_write() -> Result<()> {
    campaign([Step::FinalPass, Step::Starting]).await
}

async fn campaign(steps: [Step; 2]) -> Result<()> {
    if !Lan::available() {
        return Ok(());
    }
    let mut cluster = Cluster::start_in_namespaces(3).await?;
    let app = deploy(&cluster).await?;
    let mut writer = Writer::new(app.host("files"));
    // The thread ends when `running` is dropped.
    let (running, dirs) = (Arc::new(()), cluster.dirs());
    let is_running = Arc::downgrade(&running);
    let watcher = std::thread::spawn(move || watch_writers(&dirs, &is_running));
    for (fault, step) in FAULTS
        .into_iter()
        .flat_map(|it| steps.map(|step| (it, step)))
    {
        let source = node_of(&cluster, &app.cli, VOLUME).await?;
        // The third node has the ingress that the client uses.
        let (nodes, ingress) = (
            [source, (source + 1) % 3],
            cluster.nodes[(source + 2) % 3].http(),
        );
        let load = writer.start(ingress).await?;
        let outcome = interrupt(&mut cluster, &app.cli, nodes, step, fault).await;
        let outcome =
            outcome.with_context(|| format!("{fault:?} at {step:?}\n{}", cluster.logs()))?;
        eprintln!("{fault:?} at {step:?}: {}", outcome.text);
        let expected = nodes[usize::from(outcome.phase() == MovePhase::Complete)];
        ensure!(node_of(&cluster, &app.cli, VOLUME).await? == expected);
        writer.check(load, ingress).await?;
    }
    drop(running);
    let copies = watcher.join().ok().context("the watcher panicked")??;
    ensure!(copies > 1, "the watcher saw {copies} copies in use");
    eprintln!(
        "{copies} copies were in use, one at a time; {}",
        writer.history
    );
    cluster.wait_for_equal_states(3).await?;
    cluster.end()
}

/// Fails if processes have two copies of the volume at once. Returns how many copies it has seen.
fn watch_writers(dirs: &[PathBuf], is_running: &Weak<()>) -> Result<usize> {
    let (mut seen, mut at_once) = (BTreeSet::new(), BTreeSet::new());
    wait::blocking(Duration::from_secs(3_600), || {
        let all: Vec<_> = dirs.iter().flat_map(|dir| process::of_node(dir)).collect();
        // An ended process has no variables, so these were all alive after the last was listed.
        at_once = all
            .iter()
            .filter_map(|it| it.variable("FLEET_MOUNT_DATA"))
            .collect();
        seen.extend(at_once.iter().cloned());
        at_once.len() > 1 || is_running.strong_count() == 0
    });
    ensure!(at_once.len() <= 1, "in use at once: {at_once:?}");
    Ok(seen.len())
}

/// Begins a move between `nodes`, injects the fault at the step, and returns the ended move.
async fn interrupt(
    cluster: &mut Cluster,
    cli: &Cli,
    nodes: [usize; 2],
    step: Step,
    fault: Fault,
) -> Result<v1::DataMove> {
    let (observer, leader) = ((nodes[0] + 2) % 3, cluster.leader().await?);
    let frozen = reach(cluster, cli, nodes[1], step).await?;
    let index = |side| match side {
        Side::Source => nodes[0],
        Side::Destination => nodes[1],
        Side::Leader => leader,
    };
    match fault {
        Fault::Kill(side, roles) => {
            let node = &mut cluster.nodes[index(side)];
            for role in roles {
                faults::kill(node, *role).await?;
            }
            drop(frozen);
            if roles == [Role::Agent] {
                node.start().await?;
            }
        }
        Fault::Partition(side) => {
            let (lan, victim) = (cluster.lan()?, index(side));
            let others = [(victim + 1) % 3, (victim + 2) % 3];
            let partition = Partition::partition(lan, &cluster.nodes, [&[victim], &others])?;
            drop(frozen);
            wait::until("the partition to be noticed", async || {
                let all = cluster.api(observer)?.nodes().await?;
                let node = all.iter().find(|it| it.name == cluster.nodes[victim].name);
                let state = node.context("no such node")?.state();
                let is_enough = state == NodeState::Suspect && step != Step::FinalPass;
                ensure!(state == NodeState::Lost || is_enough, "{state:?}");
                Ok(())
            })
            .await?;
            partition.heal(lan).await?;
        }
    }
    cluster.wait_until_ready().await?;
    wait_for(cluster, "the end of the move", has_ended).await
}

/// Begins a move and returns at a step. The app is slow to stop and to start. The passes are short,
/// so the agent of the destination is frozen during them.
async fn reach(cluster: &Cluster, cli: &Cli, to: usize, step: Step) -> Result<Option<Frozen>> {
    let node = &cluster.nodes[to];
    let begin = ["volumes", "move", VOLUME, "--to", &node.name, "--no-wait"];
    // A node that was lost repeatedly is refused for a while.
    let begun = wait::until_within("a move to begin", wait::DEFAULT_DEADLINE * 3, async || {
        let frozen = (step == Step::Copying).then(|| faults::freeze(node, Role::Agent));
        let frozen = frozen.transpose()?;
        cli.ok(&begin).await.map(|_| frozen)
    });
    let mut frozen = begun.await?;
    // If the machine stalls, the move can pass a step unseen. The fault then comes later.
    let wait_for_text = async |texts: &[&str]| {
        let is_there = |it: &v1::DataMove| texts.iter().any(|text| it.text.contains(text));
        wait_for(cluster, texts[0], |it| is_there(it) || has_ended(it)).await
    };
    match step {
        Step::Copying => wait_for_text(&["copying"]).await?,
        Step::Stopping => wait_for_text(&["stopping"]).await?,
        Step::FinalPass => {
            wait_for_text(&["stopping"]).await?;
            frozen = Some(faults::freeze(node, Role::Agent)?);
            wait_for_text(&["verifying", "starting"]).await?
        }
        Step::Starting => wait_for_text(&["starting"]).await?,
    };
    Ok(frozen)
}

fn has_ended(it: &v1::DataMove) -> bool {
    matches!(it.phase(), MovePhase::Complete | MovePhase::Failed)
}

async fn wait_for(
    cluster: &Cluster,
    what: &str,
    is_reached: impl Fn(&v1::DataMove) -> bool,
) -> Result<v1::DataMove> {
    let client = VolumesClient::new(cluster.api(0)?.channel());
    wait::until_within(what, wait::DEFAULT_DEADLINE * 2, async || {
        let listed = client
            .clone()
            .list(v1::ListVolumesRequest::default())
            .await?;
        let volume = listed.into_inner().volumes.pop().context("no volume")?;
        let last = volume.last_move.context("no move")?;
        ensure!(is_reached(&last), "{}", last.text);
        Ok(last)
    })
    .await
}
