//! Runs jobs as real processes. Uses buildah, docker-registry and a registry that injects faults.
#![allow(clippy::unwrap_used, clippy::print_stderr)]

mod builds;
mod compatibility;
mod concurrency;
mod confinement;
mod failures;
mod harness;
mod pulls;
mod reference;
mod registry;

#[test]
#[ignore = "the harness starts this in place of `fleetd build-image`"]
fn job_process() {
    if let Some(file) = std::env::var_os("FLEET_TEST_JOB") {
        let _ = fleet_builder::run(file.as_ref());
    }
}
