//! The app as prod, staging and two previews on three servers of 2 GiB, without a declared size.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::ledger::Outcome;
use fleet_cluster_tests::workload;
use fleet_proto::v1;

use super::isolated;
use super::pair::{ORDERS_OF_A_ROUND, perform};
use super::step::{State, Step};
use super::world::{Form, World};

/// What the processes of a machine with 2 GiB may use.
const LIMIT_BYTES: u64 = 1753 << 20;
const BALLAST: &str = "from release import STAMP\nBALLAST = b'x' * (228 << 20)";

#[test]
#[ignore = "long"]
fn production_survives_deploys_a_spike_a_leak_and_the_loss_of_a_node() -> Result<()> {
    isolated(async {
        let mut world = Box::pin(World::start(Form::Manifest)).await?;
        fill(&world).await?;
        check_ranks(&world, "staging").await?;
        world.ledger.start(world.host());
        let cli = world.cli();
        for environment in ["staging", "prod"] {
            world.project.write("VERSION", environment)?;
            cli.line(&format!("deploy -e {environment}")).await?;
        }
        cli.line("rollback").await?;
        spike(&world).await?;
        let leak = "all = []\nwhile True: all.append(b'x' * (1 << 20))";
        let killed = cli
            .run(&["exec", "web", "-e", "staging", "--", "python3", "-c", leak])
            .await?;
        ensure!(
            killed.code != 0 && !killed.stderr.contains("Error"),
            "{killed}"
        );
        world.ledger.until_acknowledged(ORDERS_OF_A_ROUND).await?;
        let entries = world.ledger.entries();
        let failed = Vec::from_iter(
            entries
                .iter()
                .filter(|it| it.outcome != Outcome::Acknowledged),
        );
        ensure!(failed.is_empty(), "{failed:?}");

        perform(
            &mut world,
            &[
                Step::ChooseVictim,
                Step::KillVictim,
                Step::Until(State::VictimLost),
            ],
        )
        .await?;
        world
            .until_described("the minimum of prod", |it| {
                let mut services = it
                    .releases
                    .iter()
                    .filter(|it| it.active)
                    .flat_map(|it| &it.services);
                services.all(|it| it.healthy >= it.desired.min(2))
            })
            .await?;
        world.ledger.until_acknowledged(ORDERS_OF_A_ROUND).await?;
        world.ledger.stop().await?;
        let mut events = world.api().events().await?;
        events.retain(|it| it.text.contains("memory") || it.text.contains("needs its room"));
        events
            .iter()
            .for_each(|it| eprintln!("{}: {}", it.environment, it.text));
        let is_kill = |it: &&v1::Event| it.text.contains("was killed");
        ensure!(
            events
                .iter()
                .filter(is_kill)
                .all(|it| it.environment != "prod")
        );
        world.cluster.end()
    })
}

/// Deploys the four environments, which must then use 80 % of what the nodes offer.
async fn fill(world: &World) -> Result<()> {
    for node in &world.cluster.nodes {
        let files = node
            .cgroups()?
            .into_iter()
            .flat_map(|it| ["memory.max", "memory.limit_in_bytes"].map(|file| it.join(file)));
        let file = { files }
            .find(|it| it.exists())
            .context("no memory controller")?;
        std::fs::write(file, LIMIT_BYTES.to_string())?;
    }
    for file in ["web.py", "api.py", "worker.py"] {
        world
            .project
            .replace(file, "from release import STAMP", BALLAST)?;
    }
    let web = "links: [api]\n    scale: ";
    world.project.replace(
        "fleet.yml",
        &format!("{web}2"),
        &format!("{web}{{count: 2, targets: {{cpu: 3}}}}"),
    )?;
    for line in [
        "scale web --min 2 --max 2",
        "env guard prod 5",
        "deploy",
        "env create staging --no-source-environment",
        "env guard staging 5",
        "deploy -e staging",
        "preview enable --public",
        "preview create one",
        "deploy -e one",
        "preview create two",
        "deploy -e two",
    ] {
        world.cli().line(line).await?;
    }
    world
        .until("nearly full nodes", async || {
            let nodes = world.api().nodes().await?;
            let [used, offered] = [v1::Node::memory_bytes_used, v1::Node::memory_bytes_offered]
                .map(|it| nodes.iter().map(it).sum::<u64>());
            ensure!(used > offered * 4 / 5, "{used} of {offered} bytes are used");
            Ok(())
        })
        .await?;
    eprintln!("{}", world.cli().line("node list").await?);
    Ok(())
}

/// Sends requests until the autoscaler has reached the end of the memory.
async fn spike(world: &World) -> Result<()> {
    world.cli().line("scale web --min 2 --max 10").await?;
    let load = async {
        loop {
            workload::wait_until_served(world.cluster.nodes[0].http(), &world.host(), "/up")
                .await?;
        }
    };
    let reported = world.until("the lack of memory to be reported", async || {
        let why = world.cli().line("why").await?;
        ensure!(why.contains("MiB of memory for them"), "{why}");
        Ok(())
    });
    tokio::select! { failed = load => failed, reported = reported => reported }
}

/// The kernel has the ranks of prod and of another environment, and follows a change.
pub(super) async fn check_ranks(world: &World, other: &str) -> Result<()> {
    let code = "import glob; print(open('/proc/1/oom_score_adj').read(), \
        *(int(open(it).read()) * 100 // 1024 for it in glob.glob('/sys/fs/cgroup/cpu/cpu.shares')), \
        *(open(it).read() for it in glob.glob('/sys/fs/cgroup/cpu.weight')))";
    let expect = async |environment, score, weight| {
        world
            .until("the OOM score and the CPU weight", async || {
                let found = world.python(environment, code).await?;
                ensure!(
                    BTreeSet::from_iter(found.split_whitespace()) == [score, weight].into(),
                    "{found}"
                );
                Ok(())
            })
            .await
    };
    expect("prod", "400", "100").await?;
    world
        .cli()
        .line(&format!("env protected {other} ON"))
        .await?;
    expect(other, "400", "100").await?;
    world
        .cli()
        .line(&format!("env protected {other} OFF"))
        .await?;
    expect(other, "1000", "25").await
}
