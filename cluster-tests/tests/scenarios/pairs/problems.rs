//! While the requests and the jobs of the app keep failing, each has a problem.

use anyhow::{Result, ensure};

use super::isolated;
use super::pair::ORDERS_OF_A_ROUND;
use super::world::{Form, World};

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

async fn run(form: Form) -> Result<()> {
    let mut world = Box::pin(World::start(form)).await?;
    world.ledger.start(world.host());
    world.ledger.until_acknowledged(ORDERS_OF_A_ROUND).await?;
    // All processes stay healthy.
    for (from, to, is_broken) in [("orders", "gone", true), ("gone", "orders", false)] {
        let code = format!("import store; store.sql('ALTER TABLE {from} RENAME TO {to}')");
        world.python("prod", &code).await?;
        world
            .until("the problems to follow", async || {
                let listed = world.cli().line("problems").await?;
                for (kind, subject) in [("errors", "web"), ("timer-failed", "tally")] {
                    let key = format!("{kind}:{}/prod:{subject}", world.app);
                    ensure!(listed.contains(&key) == is_broken, "{key}: {listed}");
                }
                Ok(())
            })
            .await?;
    }
    world.ledger.stop().await?;
    world.cluster.end()
}
