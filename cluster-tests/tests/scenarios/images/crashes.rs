//! `kill -9` during a build, a pull, an unpack or a start: the deploy ends with complete layers,
//! nothing leaks, and the running container of another app (the bystander) is not affected.
//! `FLEET_LONG=1` tries all combinations.

use anyhow::{Context as _, Result, bail, ensure};
use fleet_cluster_tests::faults::{self, Frozen};
use fleet_cluster_tests::images::{Buildah, DEADLINE, Project, Registry};
use fleet_cluster_tests::long_run;
use fleet_cluster_tests::node::Node;
use fleet_cluster_tests::process::{Process, Role};
use fleet_cluster_tests::wait;
use tokio::process::Child;

use super::resources::{Resources, partial_layers};
use super::stalling_proxy::StallingProxy;
use super::{BUSYBOX, expect_no_failures, isolated, start_with_hello};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Build,
    Pull,
    Unpack,
    Start,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Victim {
    /// The main `fleetd` process of the node.
    Agent,
    /// The parent of the node's other processes.
    Supervisor,
    /// The node's Raft member.
    Control,
    /// `fleetd keep`, the process that runs one container. In `Phase::Start` this is the new
    /// container, otherwise the one that the deploy replaces.
    Keeper,
    /// The process that builds or pulls.
    Builder,
}

#[test]
fn a_kill_during_a_build_leaks_nothing() -> Result<()> {
    isolated(
        BUSYBOX,
        kill_each_victim(Phase::Build, &[Victim::Agent, Victim::Builder]),
    )
}

#[test]
#[ignore = "long"]
fn a_kill_during_a_pull_leaks_nothing() -> Result<()> {
    isolated(
        BUSYBOX,
        kill_each_victim(Phase::Pull, &[Victim::Supervisor, Victim::Control]),
    )
}

#[test]
#[ignore = "long"]
fn a_kill_during_an_unpack_leaks_nothing() -> Result<()> {
    isolated(BUSYBOX, kill_each_victim(Phase::Unpack, &[Victim::Agent]))
}

#[test]
#[ignore = "long"]
fn a_kill_during_a_start_leaks_nothing() -> Result<()> {
    isolated(
        BUSYBOX,
        kill_each_victim(Phase::Start, &[Victim::Keeper, Victim::Supervisor]),
    )
}

async fn kill_each_victim(phase: Phase, short_run_victims: &[Victim]) -> Result<()> {
    use Victim::{Agent, Builder, Control, Keeper, Supervisor};
    let victims = match (long_run(), phase) {
        (false, _) => short_run_victims,
        (_, Phase::Build | Phase::Pull) => &[Agent, Supervisor, Control, Keeper, Builder],
        (_, Phase::Unpack | Phase::Start) => &[Agent, Supervisor, Control, Keeper],
    };
    let (mut cluster, registry, bystander) = start_with_hello(1).await?;
    bystander.append("fleet.yml", "    scale: 1\n")?;
    bystander.deploy().await?;
    let running = bystander.wait_for_healthy(1).await?;
    let load = bystander.load(20);
    let node = &mut cluster.nodes[0];
    let (keepers, resources_without_app) = (subcommands(node, "keep"), Resources::measure(node)?);

    let app = Project::create(&cluster, "target").await?;
    app.write(
        "fleet.yml",
        &manifest(&format!("image: busybox, {HTTPD_COMMAND}")),
    )?;
    app.deploy().await?;
    let node = &mut cluster.nodes[0];
    let resources_with_app = Resources::measure(node)?;
    for kind in ["cgroups", "mount namespaces", "network devices"] {
        ensure!(
            resources_with_app
                .grown_since(&resources_without_app)
                .contains(&kind),
            "the leak check misses {kind}: {resources_with_app:?}"
        );
    }

    for victim in victims {
        let result = crash(node, &app, &registry, phase, *victim).await;
        result.with_context(|| format!("{victim:?} killed; {}", node.last_log_lines()))?;
        resources_with_app
            .expect_no_leak(node)
            .await
            .with_context(|| format!("{victim:?} killed"))?;
    }
    app.scale(0).await?;
    resources_without_app.expect_no_leak(node).await?;
    ensure!(
        subcommands(node, "keep") == keepers,
        "the bystander's keeper was replaced"
    );
    ensure!(
        bystander.wait_for_healthy(1).await?[0].id == running[0].id,
        "the bystander was replaced"
    );
    expect_no_failures(load).await?;
    cluster.end()
}

const HTTPD_COMMAND: &str = "command: httpd -f -p 8080";

fn manifest(keys: &str) -> String {
    format!("services:\n  web: {{port: 8080, scale: 1, {keys}}}\n")
}

/// Deploys a new version, kills the victim in the given phase, and checks the result.
async fn crash(
    node: &mut Node,
    app: &Project,
    registry: &Registry,
    phase: Phase,
    victim: Victim,
) -> Result<()> {
    // An unpack can finish between two polls. The deploy is then repeated with another version.
    for attempt in 0..10 {
        let version = format!("{victim:?}-{attempt}");
        app.wait_for_healthy(1).await?;
        let proxy = prepare(app, registry, phase, &version).await?;
        let keepers = subcommands(node, "keep");
        let mut deploy = app.cli.spawn(&["deploy", "--timeout", "170s"])?;
        let Some(frozen) = pause_in_phase(node, phase, &proxy, &keepers, &mut deploy).await? else {
            let output = deploy.wait_with_output().await?;
            ensure!(output.status.success(), "{output:?}");
            continue;
        };
        kill(node, victim).await?;
        drop(frozen);
        proxy.resume();

        let output = deploy.wait_with_output().await?;
        if !output.status.success() {
            // The deploy may fail only if its builder or its new keeper was killed.
            let may_fail =
                victim == Victim::Builder || (phase, victim) == (Phase::Start, Victim::Keeper);
            ensure!(may_fail && output.status.code() == Some(1), "{output:?}");
            app.deploy().await?;
        }
        return app.expect_page(&format!("{version} intact")).await;
    }
    bail!("no deploy was seen in the phase {phase:?}")
}

/// Writes a version with a new layer of random files, which the container verifies before it
/// listens.
async fn prepare(
    app: &Project,
    registry: &Registry,
    phase: Phase,
    version: &str,
) -> Result<StallingProxy> {
    // The proxy stalls each connection after this many bytes: a pull inside the new layer, and a
    // build at its `wget`.
    let limit = if phase == Phase::Pull { 500_000 } else { 0 };
    let proxy = StallingProxy::start(registry.address(), limit).await?;
    let files = if phase == Phase::Unpack { 2000 } else { 100 };
    let pause = match phase {
        Phase::Build => format!(
            "wget -qO- http://$(ip route | awk '/^default/ {{print $3}}'):{}/v2/",
            proxy.address.port()
        ),
        _ => "true".to_owned(),
    };
    let dockerfile = format!(
        "FROM busybox
WORKDIR /{version}
RUN for i in $(seq {files}); do head -c 16384 /dev/urandom >$i; done && {pause} && md5sum * >/sums
CMD md5sum -cs /sums && echo {version} intact >index.html; exec httpd -f -p 8080
"
    );
    app.write("Dockerfile", &dockerfile)?;
    let source = if phase == Phase::Pull {
        let destination = format!("docker://{}/target", registry.address());
        Buildah::new()?.publish(&app.dir, &registry.add_base(BUSYBOX)?, &destination)?;
        format!("image: '{}/target'", proxy.address)
    } else {
        "build: .".to_owned()
    };
    app.write("fleet.yml", &manifest(&source))?;
    Ok(proxy)
}

/// Waits for the phase and keeps the deploy in it: `proxy` stalls a download, or the returned
/// processes are frozen. Returns `None` if the deploy ended first.
async fn pause_in_phase(
    node: &Node,
    phase: Phase,
    proxy: &StallingProxy,
    keepers: &[Process],
    deploy: &mut Child,
) -> Result<Option<Vec<Frozen>>> {
    wait::until_within(&format!("the phase {phase:?}"), DEADLINE, async || {
        if deploy.try_wait()?.is_some() {
            return Ok(None);
        }
        let mut frozen = Vec::new();
        match phase {
            Phase::Build | Phase::Pull => ensure!(proxy.has_stalled(), "no download has stalled"),
            Phase::Unpack => {
                ensure!(
                    !partial_layers(node).is_empty(),
                    "no layer is being unpacked"
                );
                frozen.push(faults::freeze(node, Role::Agent)?);
                ensure!(!partial_layers(node).is_empty(), "the layer is complete");
            }
            Phase::Start => {
                let new = subcommands(node, "keep")
                    .into_iter()
                    .find(|keeper| !keepers.contains(keeper));
                frozen.push(Frozen::new(new.context("no new keeper")?)?);
            }
        }
        Ok(Some(frozen))
    })
    .await
}

async fn kill(node: &mut Node, victim: Victim) -> Result<()> {
    let newest = |name| {
        let processes = subcommands(node, name).into_iter();
        processes
            .max_by_key(|process| process.started)
            .with_context(|| format!("no `fleetd {name}` runs"))
    };
    let process = match victim {
        Victim::Agent => node.process(Role::Agent),
        Victim::Supervisor => node.process(Role::Supervisor),
        Victim::Control => node.process(Role::Control),
        Victim::Keeper => newest("keep"),
        Victim::Builder => newest("build-image"),
    }?;
    process.kill()?;
    faults::wait_for_exit(&process).await?;
    if victim == Victim::Agent {
        node.start().await?;
    }
    Ok(())
}

/// Returns the node's `fleetd NAME` processes. `node.frontends()` lists build processes too, not
/// only frontends.
fn subcommands(node: &Node, name: &str) -> Vec<Process> {
    let mut processes = node.frontends();
    processes.retain(|process| process.argv.get(1).is_some_and(|word| word == name));
    processes
}
