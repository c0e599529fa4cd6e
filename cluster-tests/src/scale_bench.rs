//! `./dev bench scale [WORKERS [brief]]`: the control plane with 100 frontends on each simulated worker.

use std::time::{Duration, Instant};

use anyhow::Result;

use crate::{
    idle_bench::proportional_bytes,
    process::{Process, Role},
    scale::{FRONTENDS_PER_APP, LargeCluster},
    wait,
};

const DEPLOYS: usize = 5;
const IDLE: Duration = Duration::from_secs(20);

/// `is_brief` leaves out the protected data and the steps after the idle phase, so that it also runs with the
/// programs of 0.3.0.
pub async fn measure(workers: usize, is_brief: bool, print: impl Fn(&str)) -> Result<()> {
    let began = Instant::now();
    print(&format!(
        "scale: 3 control nodes, {workers} simulated workers, {} simulated ingresses",
        workers / 10
    ));
    let mut large = LargeCluster::start(workers).await?;
    print(&format!("  all have joined after {:.0?}", began.elapsed()));
    if !is_brief {
        large.cluster.cli.line("cluster protect --yes").await?;
        print(&format!(
            "  small deploy without other apps: {}",
            deploys(&large).await?
        ));
    }
    let controls = large.cluster.nodes.iter().cycle().skip(large.leader);
    let controls = controls.take(2).map(|it| it.process(Role::Control));
    let processes = [controls.collect::<Result<_>>()?, large.simulators()?].concat();
    start(&large, 2 * workers, !is_brief, &processes, &print).await?;
    idle(&large, &processes, &print).await?;
    if !is_brief {
        use_and_break(&mut large, &print).await?;
    }
    large.end()
}

async fn start(
    large: &LargeCluster,
    apps: usize,
    has_data: bool,
    processes: &[Process],
    print: &impl Fn(&str),
) -> Result<()> {
    let (began, requests) = (Instant::now(), large.create_apps(apps, has_data).await?);
    print(&format!(
        "  {apps} apps with a release each are created in {:.1?}",
        began.elapsed()
    ));
    let (routes, frontends) = (large.quiet().await?.routes, apps * FRONTENDS_PER_APP);
    let (before, time) = (cpu(processes)?, large.promote(requests).await?);
    print(&format!(
        "  {frontends} frontends run after {time:.1?}: {:.0} per second; CPU seconds: {}",
        frontends as f64 / time.as_secs_f64(),
        used(processes, &before, 1.0)?
    ));
    if has_data {
        let (before, began) = (cpu(processes)?, Instant::now());
        large.until_protected().await?;
        print(&format!(
            "  all data has mirrors {:.0?} later; CPU seconds: {}",
            began.elapsed(),
            used(processes, &before, 1.0)?
        ));
    }
    let routes = large.quiet().await?.routes - routes;
    print(&format!(
        "  the ingresses have received {} MB of routes",
        routes.bytes / 1_000_000
    ));
    Ok(())
}

async fn idle(large: &LargeCluster, processes: &[Process], print: &impl Fn(&str)) -> Result<()> {
    let leader = &large.cluster.nodes[large.leader];
    let of_list = async || {
        let seconds = leader.control_value("fleet_control_problems_cpu_seconds_total");
        seconds.await.ok()
    };
    let (list_before, before) = (of_list().await, cpu(processes)?);
    wait::holds_for("idleness", IDLE, async || Ok(())).await?;
    print(&format!(
        "  idle, % of a core: {}; the leader has {:.0} MB",
        used(processes, &before, 100.0 / IDLE.as_secs_f64())?,
        proportional_bytes(&processes[0])? / 1e6
    ));
    if let Some((after, before)) = of_list().await.zip(list_before) {
        let share = (after - before) * 100.0 / IDLE.as_secs_f64();
        print(&format!(
            "  of the leader's share, the list of problems takes {share:.2}"
        ));
    }
    // The remaining steps count the frontends that start. A deploy can leave the nodes uneven, and
    // rebalancing would then start one more.
    let moved = large.stop_rebalancing().await?;
    print(&format!(
        "  rebalancing has moved {moved} frontends, and is off from here on"
    ));
    Ok(())
}

async fn use_and_break(large: &mut LargeCluster, print: &impl Fn(&str)) -> Result<()> {
    print(&format!(
        "  small deploy beside the other apps: {}",
        deploys(large).await?
    ));
    for command in [
        "apps",
        "ps -a app1",
        "status -a app1",
        "node list",
        "cluster status",
    ] {
        let began = Instant::now();
        large
            .cluster
            .cli
            .run(&Vec::from_iter(command.split(' ')))
            .await?;
        print(&format!("  fleet {command}: {:.2?}", began.elapsed()));
    }

    let [written, connected] = large.kill_leader().await?;
    print(&format!(
        "  leader killed: next write after {written:.2?}, all sessions after {connected:.1?}; nothing is lost or moved"
    ));
    let (count, [time, slowest]) = large.lose_zone().await?;
    print(&format!(
        "  zone lost: {count} replacements run {time:.1?} after the decision; slowest write {slowest:.2?}"
    ));
    Ok(())
}

/// Describes the deploy with the median time.
async fn deploys(large: &LargeCluster) -> Result<String> {
    let mut all = Vec::new();
    for _ in 0..DEPLOYS {
        all.push(large.deploy_small().await?);
    }
    all.sort_by_key(|it| it.time);
    let it = all[DEPLOYS / 2];
    Ok(format!(
        "{:.2?}; bytes to workers {}, ingresses {} in {} messages, gateways {}",
        it.time,
        it.orders.bytes + it.log_settings.bytes,
        it.routes.bytes,
        it.routes.messages,
        it.gateway_tables.bytes
    ))
}

fn cpu(processes: &[Process]) -> Result<Vec<Duration>> {
    processes.iter().map(Process::cpu_time).collect()
}

/// `processes` are the leader, a follower and the simulators.
fn used(processes: &[Process], before: &[Duration], factor: f64) -> Result<String> {
    let all = cpu(processes)?.into_iter().zip(before);
    let all = Vec::from_iter(all.map(|(after, before)| factor * (after - *before).as_secs_f64()));
    let simulators: f64 = all[2..].iter().sum();
    Ok(format!(
        "leader {:.1}, follower {:.1}, simulators {simulators:.1}",
        all[0], all[1]
    ))
}
