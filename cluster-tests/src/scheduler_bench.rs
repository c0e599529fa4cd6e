//! `./dev bench scheduler [WORD]`: real workers with instances that only sleep, compared with Nomad.

mod fleet;
mod nomad;

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};

pub use self::fleet::Fleet;
use self::nomad::Nomad;
use crate::{
    idle_bench::proportional_bytes,
    netns,
    process::{self, Process},
    wait,
};

const WARM_UP: Duration = Duration::from_secs(10);
const IDLE: Duration = Duration::from_secs(30);
const DEADLINE: Duration = Duration::from_secs(600);
const PROGRAM: &str = "/bin/sleep";

/// One control node and its workers.
trait Scheduler {
    /// Starts or replaces all instances with `PROGRAM SECONDS`, and waits until the scheduler reports success.
    async fn deploy(&self, instances: usize, seconds: u32) -> Result<()>;
    /// The directory to which all its processes refer.
    fn path(&self) -> &Path;
    fn control(&self) -> Result<Process>;
}

/// Measures the columns whose name contains `filter`, in a network namespace that has only loopback.
pub async fn measure(filter: &str, print: impl Fn(&str)) -> Result<()> {
    let selected = ["fleet 30", "nomad 30", "fleet 120", "image"].map(|it| it.contains(filter));
    ensure!(
        selected.contains(&true),
        "nothing matches {filter:?}; try fleet, nomad, 30, 120 or image"
    );
    let image = crate::images::base_image(crate::images_bench::BASE)?;
    if netns::rerun_isolated(&["scheduler", filter])? {
        return Ok(());
    }
    for (column, workers, instances) in [(0, 30, 300), (2, 120, 3_000)] {
        if selected[column] {
            print(&format!("fleet, {workers} workers, {instances} instances"));
            let fleet = Fleet::start(workers).await?;
            rows(&fleet, instances, &print).await?;
            print(&format!(
                "  a frozen worker is noticed after {:.1?}",
                fleet.freeze_worker().await?
            ));
            fleet.end()?;
        }
    }
    if selected[1] {
        print("Nomad, 30 workers, 300 instances");
        rows(&Nomad::start(30).await?, 300, &print).await?;
    }
    if selected[3] {
        let fleet = Fleet::start(100).await?;
        print(&format!(
            "one image to 100 workers: {}",
            fleet.distribute(&image).await?
        ));
        fleet.end()?;
    }
    Ok(())
}

async fn rows(scheduler: &impl Scheduler, instances: usize, print: impl Fn(&str)) -> Result<()> {
    let control = [scheduler.control()?];
    print(&format!(
        "  idle control process: {:.2} % of a core",
        idle([&control]).await?[0]
    ));
    for (name, seconds) in [("start", 36_000), ("replace", 36_001)] {
        let before = cpu(&processes(scheduler).1);
        let began = Instant::now();
        scheduler.deploy(instances, seconds).await?;
        let time = began.elapsed();
        let own = wait::until("only new instances", async || {
            let (running, own) = processes(scheduler);
            let new = running
                .iter()
                .filter(|it| it.argv.contains(&seconds.to_string()))
                .count();
            ensure!(
                [new, running.len()] == [instances; 2],
                "{new} of {} are new",
                running.len()
            );
            Ok(own)
        });
        print(&format!(
            "  {name} all: {time:.1?}; {:.1?} of CPU",
            cpu(&own.await?).saturating_sub(before)
        ));
    }
    let (_, own) = processes(scheduler);
    let [all, control] = idle([&own, &control]).await?;
    let memory: f64 = own
        .iter()
        .filter_map(|it| proportional_bytes(it).ok())
        .sum();
    print(&format!(
        "  while they run: {:.2} GB; {all:.1} % of a core, of which the control process has {control:.2}",
        memory / 1e9
    ));
    Ok(())
}

/// Returns the instances, and the scheduler's own processes.
fn processes(scheduler: &impl Scheduler) -> (Vec<Process>, Vec<Process>) {
    process::of_node(scheduler.path())
        .into_iter()
        .partition(|it| it.argv.first().is_some_and(|it| it.ends_with("sleep")))
}

/// Nomad has a process for each instance. After its end, its time is in that of its parent.
fn cpu(processes: &[Process]) -> Duration {
    processes
        .iter()
        .filter_map(|it| it.cpu_time_with_children().ok())
        .sum()
}

/// Returns the CPU use of each group, in percent of a core.
async fn idle<const N: usize>(groups: [&[Process]; N]) -> Result<[f64; N]> {
    wait::holds_for("the warm-up", WARM_UP, async || Ok(())).await?;
    let (before, began) = (groups.map(cpu), Instant::now());
    wait::holds_for("idleness", IDLE, async || Ok(())).await?;
    Ok(std::array::from_fn(|it| {
        100.0
            * cpu(groups[it])
                .saturating_sub(before[it])
                .div_duration_f64(began.elapsed())
    }))
}

/// Ends all processes that refer to a directory of this benchmark.
fn kill_all(dir: &Path) {
    wait::blocking(wait::DEFAULT_DEADLINE, || {
        let all = process::of_node(dir);
        all.iter().for_each(|it| drop(it.kill()));
        all.is_empty()
    });
}
