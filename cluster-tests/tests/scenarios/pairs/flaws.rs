//! Plants one flaw of each kind in a real cluster. The checker must find exactly these.

use std::collections::BTreeSet;
use std::time::Instant;

use anyhow::{Result, ensure};
use fleet_cluster_tests::ledger::Outcome;

use super::checker::{self, Comparison, Fault};
use super::pair::{collect_evidence, perform};
use super::step::Step;
use super::world::World;

/// Python for the worker. `{id}` is an acknowledged order, and another one for each flaw.
const IN_DATA: [(Fault, &str); 6] = [
    (
        Fault::NoRow,
        "sql('DELETE FROM orders WHERE id = %s', '{id}')",
    ),
    (
        Fault::SeveralRows,
        "sql('INSERT INTO orders SELECT * FROM orders WHERE id = %s', '{id}')",
    ),
    (
        Fault::UnfinishedJob,
        "sql('UPDATE orders SET worker = NULL WHERE id = %s', '{id}')",
    ),
    (Fault::NoFile, "os.remove('/receipts/{id}')"),
    (
        Fault::UnexpectedRow,
        "sql('INSERT INTO orders VALUES (%s, %s, %s)', 'copy{id}', 'prod', 'prod')",
    ),
    (
        Fault::WrongEnvironment,
        "sql('UPDATE orders SET api = %s WHERE id = %s', 'qa 1 none', '{id}')",
    ),
];

const REPEAT_TIMER: &str = "sql('INSERT INTO tallies SELECT * FROM tallies LIMIT 1')";
const PRELUDE: &str = "import os\nfrom store import sql\n";

/// The app is damaged afterwards.
pub(super) async fn plant_and_find(world: &mut World) -> Result<()> {
    perform(world, &[Step::Clone]).await?;
    let (began, has_tally) = (Instant::now(), async || {
        ensure!(!world.data("prod").await?.tallies.is_empty());
        Ok(())
    });
    world.until("a run of the timer", has_tally).await?;

    let (clone, state) = (world.clone_state().await?, world.state("prod").await?);
    let delete = format!("{PRELUDE}sql('DELETE FROM orders')");
    world.python("qa", &delete).await?;
    // The release is not promoted, so the stamps of the next orders are outdated.
    perform(world, &[Step::SetNote("")]).await?;
    fail_requests(world).await?;
    let orders = damage_data(world).await?;

    world.ledger.start(world.host());
    let mut evidence = collect_evidence(world, began).await?;
    evidence.other_environment = Comparison {
        before: clone,
        after: world.clone_state().await?,
    };
    evidence.refusal = Comparison {
        before: state,
        after: world.state("prod").await?,
    };
    let findings = checker::check(&evidence);
    for ((fault, _), id) in IN_DATA.iter().zip(orders) {
        let found = Vec::from_iter(findings.iter().filter(|it| it.fault == *fault));
        let is_exact = matches!(found[..], [only] if only.detail.contains(&id));
        ensure!(is_exact, "{fault:?} was planted in {id}: {found:?}");
    }
    let faults = BTreeSet::from_iter(findings.iter().map(|it| it.fault));
    for fault in [
        Fault::FailedRequest,
        Fault::WrongRelease,
        Fault::TimerRepeated,
        Fault::OtherEnvironmentChanged,
        Fault::RefusalChangedState,
    ] {
        ensure!(faults.contains(&fault), "no {fault:?} in {findings:?}");
    }
    eprintln!("the checker has found the planted flaws {faults:?}");
    Ok(())
}

/// Places orders that are refused during maintenance, and then some that are acknowledged.
async fn fail_requests(world: &mut World) -> Result<()> {
    world.cli().line("env maintenance prod ON").await?;
    world.ledger.start(world.host());
    let began = Instant::now();
    let is_refused = async || {
        let mut entries = world.ledger.entries().into_iter();
        ensure!(entries.any(|it| it.sent > began && it.outcome == Outcome::Refused));
        Ok(())
    };
    world.until("a refused order", is_refused).await?;
    world.cli().line("env maintenance prod OFF").await?;
    world.ledger.until_acknowledged(IN_DATA.len()).await?;
    world.ledger.stop().await
}

/// Returns the order of each flaw in [`IN_DATA`].
async fn damage_data(world: &World) -> Result<Vec<String>> {
    // A job that is still queued would repair its order.
    world.data("prod").await?;
    let newest = world.ledger.entries().into_iter().rev();
    let acknowledged = newest.filter(|it| it.outcome == Outcome::Acknowledged);
    let orders = Vec::from_iter(acknowledged.take(IN_DATA.len()).map(|it| it.id));
    let flaws = IN_DATA.iter().zip(&orders);
    let lines = Vec::from_iter(flaws.map(|((_, code), id)| code.replace("{id}", id)));
    let code = format!("{PRELUDE}{}\n{REPEAT_TIMER}", lines.join("\n"));
    world.python("prod", &code).await?;
    Ok(orders)
}
