//! The app goes through 20 deploys and 5 rollbacks while the load never stops. The test prints
//! times for the benchmarks, but asserts only counts.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::ledger::Outcome;
use fleet_proto::v1;

use super::checker::{self, Evidence};
use super::isolated;
use super::pair::{ORDERS_OF_A_ROUND, collect_evidence, perform};
use super::step::{Command, Step};
use super::world::{Form, World};

const DEPLOYS: usize = 20;
const ROLLED_BACK_IN_GUARD: [usize; 3] = [4, 12, 20];
const ROLLED_BACK_AFTER_GUARD: [usize; 2] = [8, 16];

/// At this rate, the guard period has more than the 20 responses that its comparisons need.
const INTERVAL: Duration = Duration::from_millis(100);
const SHORT_GUARD: Step = Step::Fleet("env guard prod 5");
/// It cannot end before the rollback, however slow the machine is.
const LONG_GUARD: Step = Step::Fleet("env guard prod 3600");

#[test]
#[ignore = "long"]
fn manifest() -> Result<()> {
    isolated(run(Form::Manifest))
}

#[test]
#[ignore = "long"]
fn compose() -> Result<()> {
    isolated(run(Form::Compose))
}

/// A rollback in the guard period.
struct Rollback {
    /// Of the release that was rolled back.
    stamp: String,
    began: Instant,
    since_1970: Duration,
}

async fn run(form: Form) -> Result<()> {
    let mut world = Box::pin(World::start(form)).await?;
    // For comparisons with a build that fails orders. Its guard would roll back, so it gets too few
    // responses for that.
    let only_deploys = std::env::var_os("FLEET_ONLY_DEPLOYS").is_some();
    if only_deploys {
        world.cli().line("env guard prod 1").await?;
    } else {
        perform(&mut world, &[SHORT_GUARD]).await?;
        world.ledger.interval = INTERVAL;
    }
    let began = Instant::now();
    world.ledger.start(world.host());
    expect_release(&world).await?;

    let (mut durations, mut rollbacks) = (Vec::new(), Vec::new());
    for number in 1..=DEPLOYS {
        world.serial += 1;
        if ROLLED_BACK_IN_GUARD.contains(&number) && !only_deploys {
            rollbacks.push(roll_back_in_guard(&mut world).await?);
        } else {
            // `deploy` waits for the end of the guard period, and fails after a rollback.
            let output = deploy_command(&mut world).await?.run().await?;
            ensure!(output.code == 0, "deploy {number}: {output}");
            Step::Deploy.finish(&mut world).await?;
            eprintln!("deploy {number} took {:.1?}", output.took);
            durations.push(output.took);
        }
        expect_release(&world).await?;
        if ROLLED_BACK_AFTER_GUARD.contains(&number) && !only_deploys {
            perform(&mut world, &[Step::Rollback]).await?;
            expect_release(&world).await?;
        }
    }
    durations.sort();
    let median = durations[durations.len() / 2];
    eprintln!("the median deploy took {median:.1?}, with its build and guard period");

    world.until_settled().await?;
    let evidence = collect_evidence(&mut world, began).await?;
    for rollback in rollbacks {
        rollback.print(&evidence);
    }
    let findings = checker::check(&evidence);
    let (orders, count) = (evidence.entries.len(), findings.len());
    eprintln!("{}: {orders} orders, {count} findings", form.name());
    ensure!(count == 0, "{:#?}", &findings[..count.min(20)]);
    world.cluster.end()
}

async fn deploy_command(world: &mut World) -> Result<Command> {
    let command = Box::pin(Step::Deploy.begin(world)).await?;
    command.context("no command")
}

/// Deploys a release, and rolls it back once it handles all orders.
async fn roll_back_in_guard(world: &mut World) -> Result<Rollback> {
    perform(world, &[LONG_GUARD]).await?;
    let mut deploy = tokio::spawn(deploy_command(world).await?.run());
    let is_guarding = |it: &v1::EnvironmentDescription| {
        it.rollout.as_ref().map(v1::Rollout::phase) == Some(v1::RolloutPhase::Guarding)
    };
    tokio::select! {
        output = &mut deploy => anyhow::bail!("the deploy ended early: {}", output??),
        described = world.until_described("the guard period", is_guarding) => described?,
    };
    Step::Deploy.finish(world).await?;
    // The ingresses can receive the new routes after the guard period has begun.
    world.ledger.until_ended(ORDERS_OF_A_ROUND).await?;
    expect_release(world).await?;
    ensure!(is_guarding(&world.describe().await?), "{}", deploy.await??);

    let rollback = Rollback {
        stamp: world.stamp()?,
        began: Instant::now(),
        since_1970: SystemTime::now().duration_since(UNIX_EPOCH)?,
    };
    perform(world, &[Step::Rollback, SHORT_GUARD]).await?;
    let output = deploy.await??;
    ensure!(output.code == 1, "{output}");
    Ok(rollback)
}

/// Checks which release acknowledges the next orders. The checker does that only for the last one.
async fn expect_release(world: &World) -> Result<()> {
    let stamp = world.stamp()?;
    let began = Instant::now();
    world.ledger.until_ended(ORDERS_OF_A_ROUND).await?;
    for order in world.ledger.entries() {
        let counts = order.sent > began && order.outcome == Outcome::Acknowledged;
        let is_expected = order.response.ends_with(&stamp);
        ensure!(!counts || is_expected, "expected {stamp}: {order:?}");
    }
    Ok(())
}

impl Rollback {
    /// Prints how long the release still got work. A job counts until its receipt is written, so
    /// the figure includes the 0.5 s of a slow one.
    fn print(&self, evidence: &Evidence) {
        let (Evidence { entries, data, .. }, stamp) = (evidence, &self.stamp);
        let rows = data.rows.iter();
        let rows = rows.filter(|it| it.web == *stamp || it.api == *stamp);
        let orders = rows.filter_map(|row| entries.iter().find(|it| it.id == row.id));
        let sent = orders.map(|it| it.sent.saturating_duration_since(self.began));
        let files = data.files.iter().filter(|(_, it)| *it == stamp);
        let written = files.filter_map(|(order, _)| data.file_times.get(order));
        eprintln!(
            "rollback of {stamp}: last request sent after {:.2} s, last job done after {:.2} s",
            sent.max().unwrap_or_default().as_secs_f64(),
            written.fold(0.0, |last, it| (it - self.since_1970.as_secs_f64())
                .max(last)),
        );
    }
}
