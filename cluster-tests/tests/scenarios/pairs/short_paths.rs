//! On one node, all stores are neighbors of the worker. It must get new paths when they or it are replaced.

use anyhow::{Result, ensure};

use super::pair::Pair;
use super::world::{Form, World};
use super::{checker, isolated};

#[test]
#[ignore = "long"]
fn the_worker_has_short_paths_after_a_sleep_a_restore_and_in_a_clone() -> Result<()> {
    isolated(async {
        let mut world = Box::pin(World::with_nodes(Form::Compose, 1)).await?;
        for (condition, operation, environment) in [
            ("asleep", "run_job", "prod"),
            ("snapshot", "restore", "prod"),
            ("clone", "flush_cache", "qa"),
        ] {
            let pair = Pair::named(world.form, condition, operation)?;
            let findings = checker::check(&Box::pin(pair.run(&mut world)).await?);
            ensure!(findings.is_empty(), "{condition}: {findings:?}");
            let check = async || {
                world
                    .python(environment, include_str!("short_paths.py"))
                    .await
            };
            world
                .until(&format!("short paths after {condition}"), check)
                .await?;
        }
        world.cluster.end()
    })
}
