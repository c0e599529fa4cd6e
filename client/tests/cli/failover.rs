//! Failover between addresses, and the errors when no node handles the request.

use std::time::{Duration, Instant};

use fleet_client::Exit;
use tonic::{Code, Status};

use crate::fake::{Fake, refusing_address, resetting_address, status, unresponsive_address};
use crate::run::fleet;

const LOAD: &str = "env load prod 8ef9d2f -a shop";
/// The time within which a command must end. It is shorter than the 15 s timeout of a call.
const TIME_LIMIT: Duration = Duration::from_secs(12);
const LOADED: &str = "Release 8ef9d2f is now being loaded into environment prod\n";

#[tokio::test]
async fn fails_over_to_the_next_address() {
    let fake = Fake::default();
    let (refusing, broken, healthy) = (
        refusing_address().await,
        resetting_address().await,
        fake.serve().await,
    );
    let outcome = fleet(LOAD, &[&refusing, &broken, &healthy]).run().await;
    assert_eq!(
        (outcome.exit, outcome.output.as_str()),
        (Exit::Done, LOADED),
        "{}",
        outcome.errors
    );
    assert_eq!(fake.calls().len(), 1);
}

#[tokio::test]
async fn retries_with_the_same_request_id() {
    let (first, second) = (Fake::default(), Fake::default());
    first.fail_next(Status::unavailable("no leader"));
    second.fail_next(Status::deadline_exceeded("no answer from the leader"));
    first.fail_next(Status::unavailable("no leader"));
    let (one, two) = (first.serve().await, second.serve().await);
    let outcome = fleet(LOAD, &[&one, &two]).run().await;
    assert_eq!(outcome.output, LOADED, "{}", outcome.errors);
    let calls: Vec<_> = first.calls().into_iter().chain(second.calls()).collect();
    assert_eq!(calls.len(), 4);
    assert!(!calls[0].request_id.is_empty());
    assert!(
        calls
            .iter()
            .all(|call| call.request_id == calls[0].request_id),
        "{calls:?}"
    );
}

#[tokio::test]
async fn a_rejected_request_is_not_retried() {
    let (first, second) = (Fake::default(), Fake::default());
    first.fail_next(status(
        Code::FailedPrecondition,
        "protected",
        "PROTECTED",
        "",
        &[],
    ));
    let (one, two) = (first.serve().await, second.serve().await);
    assert_eq!(fleet(LOAD, &[&one, &two]).run().await.exit, Exit::Refused);
    assert_eq!(second.calls().len(), 0);
}

#[tokio::test]
async fn refused_connections_exit_as_unreachable() {
    let (one, two) = (refusing_address().await, refusing_address().await);
    let start = Instant::now();
    let outcome = fleet(LOAD, &[&one, &two]).run().await;
    assert_eq!(outcome.exit, Exit::Unreachable, "{}", outcome.errors);
    assert!(
        outcome.errors.contains(&one) && outcome.errors.contains("refused"),
        "{}",
        outcome.errors
    );
    assert!(start.elapsed() < TIME_LIMIT, "{:?}", start.elapsed());
}

#[tokio::test]
async fn unavailable_nodes_exit_as_unreachable() {
    let fake = Fake::default();
    // More errors than the client can consume while it retries.
    (0..1000).for_each(|_| fake.fail_next(Status::unavailable("no quorum")));
    let address = fake.serve().await;
    let outcome = fleet(LOAD, &[&address]).run().await;
    assert_eq!(outcome.exit, Exit::Unreachable);
    assert!(outcome.errors.contains("no quorum"), "{}", outcome.errors);
    assert!(fake.calls().len() > 1, "it did not try again");
}

#[tokio::test]
async fn a_lost_response_leaves_the_outcome_unknown() {
    let (broken, refusing) = (resetting_address().await, refusing_address().await);
    let outcome = fleet(LOAD, &[&broken, &refusing]).run().await;
    assert_eq!(outcome.exit, Exit::TimedOut, "{}", outcome.errors);
    assert!(
        outcome.errors.contains("the change may have been applied"),
        "{}",
        outcome.errors
    );
    let read = fleet("env list -a shop", &[&refusing]).run().await;
    assert_eq!(read.exit, Exit::Unreachable);
}

#[tokio::test]
async fn an_unresponsive_node_times_out() {
    let address = unresponsive_address().await;
    let start = Instant::now();
    let outcome = fleet(&format!("{LOAD} --timeout 5s"), &[&address])
        .run()
        .await;
    assert_eq!(outcome.exit, Exit::TimedOut, "{}", outcome.errors);
    assert!(start.elapsed() < TIME_LIMIT, "{:?}", start.elapsed());
}

#[tokio::test]
async fn the_hint_for_a_wrong_token_names_the_variable_to_set() {
    let fake = Fake::default();
    fake.fail_next(Status::unauthenticated("the secret is wrong"));
    let address = fake.serve().await;
    let outcome = fleet(LOAD, &[&address]).run().await;
    assert_eq!(outcome.exit, Exit::Refused);
    assert!(outcome.errors.contains("FLEET_TOKEN"), "{}", outcome.errors);
}
