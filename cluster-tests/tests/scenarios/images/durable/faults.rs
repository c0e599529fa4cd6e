//! No fault loses an acknowledged row, and none needs an operator.

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::{
    cluster::Cluster,
    durable::{self, Database, Roles, Writers},
    faults,
    images::Registry,
    netns,
    process::Role,
};
use rand::{RngExt as _, SeedableRng, rngs::StdRng};

use super::{DURABLE, IMAGE, isolated};

#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    /// The node starts again at once, so it races with the fail-over.
    Reboot,
    Pause,
    Partition,
    /// Only the two servers cannot reach each other.
    CutPair,
    /// All control processes pause.
    LoseQuorum,
    /// The node and another control process are gone at the same time.
    KillWithoutQuorum,
}

const ALL: [Fault; 7] = [
    Fault::Kill,
    Fault::Reboot,
    Fault::Pause,
    Fault::Partition,
    Fault::CutPair,
    Fault::LoseQuorum,
    Fault::KillWithoutQuorum,
];

#[test]
fn no_acknowledged_row_is_lost() -> Result<()> {
    survive(&[
        (Fault::Partition, true),
        (Fault::Pause, true),
        (Fault::Kill, false),
        (Fault::LoseQuorum, true),
    ])
}

/// Four clusters with 25 faults each, so that they can run side by side.
macro_rules! campaigns {
    ($($name:ident: $seed:literal),*) => {$(
        #[test]
        #[ignore = "long"]
        fn $name() -> Result<()> {
            campaign($seed)
        }
    )*};
}
campaigns!(campaign_1: 1, campaign_2: 2, campaign_3: 3, campaign_4: 4);

fn campaign(seed: u64) -> Result<()> {
    let mut random = StdRng::seed_from_u64(seed);
    survive(&[(); 25].map(|()| {
        (
            ALL[random.random_range(..ALL.len())],
            random.random_bool(0.7),
        )
    }))
}

/// Each fault comes with whether it hits the node of the primary, or else that of the standby.
#[allow(clippy::print_stderr, reason = "a long test shows its progress")]
fn survive(faults: &[(Fault, bool)]) -> Result<()> {
    isolated(IMAGE, async {
        let mut cluster = Cluster::start_in_namespaces(3).await?;
        let registry = Registry::start_mirror(&cluster, IMAGE).await?;
        let _forwarding = cluster.lan()?.forward(registry.address())?;
        let database = Database::deploy(&cluster, DURABLE).await?;
        let writers = Database::writers(&cluster);
        let mut roles = database.until_protected(&cluster).await?;
        for (number, &(fault, hits_primary)) in faults.iter().enumerate() {
            let what = format!(
                "fault {number}, {fault:?} of the {}",
                if hits_primary { "primary" } else { "standby" }
            );
            let step = async {
                writers.progress(roles.primary, 10).await?;
                inject(&mut cluster, &writers, roles, fault, hits_primary).await?;
                cluster.wait_until_ready().await?;
                anyhow::Ok((
                    database.until_protected(&cluster).await?,
                    database.check(&writers).await?,
                ))
            };
            let (after, rows) = step.await.context(what.clone())?;
            eprintln!("{what}: {rows} rows, {after:?}");
            roles = after;
        }
        ensure!(database.info().await?["replication"]["failovers"][0].is_object());
        cluster.end()
    })
}

/// Keeps the fault until a writer on another node makes progress in spite of it.
async fn inject(
    cluster: &mut Cluster,
    writers: &Writers,
    roles: Roles,
    fault: Fault,
    hits_primary: bool,
) -> Result<()> {
    let Roles { primary, standby } = roles;
    let (victim, other) = if hits_primary {
        (primary, standby)
    } else {
        (standby, primary)
    };
    let third = 3 - primary - standby;
    let progress = || writers.progress(third, 20);
    match fault {
        Fault::Kill | Fault::KillWithoutQuorum => {
            let control = matches!(fault, Fault::KillWithoutQuorum)
                .then(|| faults::freeze(&cluster.nodes[third], Role::Control))
                .transpose()?;
            durable::kill(&cluster.nodes[victim]).await?;
            if let Some(control) = control {
                let read = cluster
                    .cli_to(&[other])
                    .run(&["apps", "--timeout", "5s"])
                    .await?;
                ensure!(read.code != 0, "the cluster still has a quorum");
                control.thaw();
            }
            progress().await?;
            cluster.nodes[victim].start().await
        }
        Fault::Reboot => {
            durable::kill(&cluster.nodes[victim]).await?;
            cluster.nodes[victim].start().await?;
            progress().await
        }
        Fault::Pause => {
            let _paused = durable::pause(&cluster.nodes[victim])?;
            progress().await
        }
        Fault::Partition | Fault::CutPair => {
            let others = if matches!(fault, Fault::Partition) {
                &[other, third][..]
            } else {
                &[other]
            };
            let cut = netns::Fault::partition(cluster.lan()?, &cluster.nodes, [&[victim], others])?;
            progress().await?;
            cut.heal(cluster.lan()?).await.map(drop)
        }
        Fault::LoseQuorum => {
            let _paused = cluster
                .nodes
                .iter()
                .map(|it| faults::freeze(it, Role::Control))
                .collect::<Result<Vec<_>>>()?;
            // At 50 rows per second, this outlasts the lease of the node.
            writers.progress(third, 600).await
        }
    }
}
