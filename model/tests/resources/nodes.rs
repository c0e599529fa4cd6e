//! Resources on nodes that fail, are drained or are removed. `Shop` is a simulated app with one
//! resource, `main`; `process()` returns the id and the node of its process.

use fleet_model::{
    command::NodeChange,
    status::goal::{Goal, Progress},
};

use super::*;
use crate::common::{change, drain};

impl Shop {
    /// Returns the number of the resource's node, in the order of joining.
    fn node_number(&self) -> usize {
        let nodes = self.fleet.nodes();
        1 + nodes.iter().position(|n| *n == self.process().1).unwrap()
    }

    /// Stops the heartbeats of the resource's node until it is marked as lost, and returns the
    /// node's number.
    fn lose_node(&mut self) -> usize {
        let number = self.node_number();
        self.fleet.silence(number);
        self.fleet.advance(60);
        number
    }
}

#[test]
fn a_crashed_database_restarts_on_its_node_and_port_despite_a_drain() {
    let mut shop = Shop::with(3, postgres());
    let (first, node) = shop.process();
    shop.fleet.commit(drain(node, true));
    shop.report(Phase::Failed);
    assert!(
        shop.waiting()
            .contains(&"resource main failed once: exited with status 1".into())
    );
    shop.fleet.advance(1);
    assert!(shop.process().0 > first);
    assert_eq!(
        (shop.process().1, shop.main().primary.port),
        (node, Some(29000))
    );
}

#[test]
fn a_database_never_starts_without_its_data() {
    let mut shop = Shop::with(3, postgres());
    let process = shop.process();
    let number = shop.lose_node();
    assert_eq!((shop.status(), shop.process()), (Status::Lost, process));
    let outage = format!("resource main has its only copy on node n{number}, which is lost");
    assert_eq!(shop.waiting()[0], outage);
    assert_eq!(shop.fleet.healthy("web").len(), 2);
    let job = shop.run_job("shop/prod");
    let end = shop.fleet.checked.state.jobs.get(job).unwrap().end.clone();
    let reason = end.unwrap().reason;
    assert!(reason.starts_with("did not start: resource main was unavailable"));

    shop.fleet.reconnect(number);
    shop.fleet.advance(1);
    assert_eq!((shop.status(), shop.process()), (Status::Running, process));

    shop.lose_node();
    shop.fleet
        .commit(change(process.1, NodeChange::Remove { force: true }));
    shop.fleet.advance(60);
    assert_eq!(
        (shop.status(), &shop.main().primary.process),
        (Status::Lost, &None)
    );

    // Destroying the resource with `force` gives up its data, so that it can start empty.
    shop.destroy(true).unwrap();
    shop.finish();
    assert_eq!(shop.status(), Status::Running);
}

#[test]
fn a_release_waits_for_the_node_of_its_database_to_return() {
    let mut shop = Shop::new(1);
    shop.promote("first", Some(postgres())).unwrap();
    let number = shop.lose_node();
    assert_eq!(*shop.fleet.phase(), rollout::Phase::Rolling);
    assert!(!shop.waiting().concat().contains("destroy"));
    shop.fleet.reconnect(number);
    shop.fleet.advance(1);
    shop.finish();
    assert_eq!(shop.fleet.active(), "first");
}

#[test]
fn advice_to_give_up_the_data_comes_late_and_ends_with_the_outage() {
    let mut shop = Shop::with(3, postgres());
    let number = shop.lose_node();
    shop.promote("second", Some(postgres())).unwrap();
    shop.fleet.advance(300);
    let advice = "no snapshot; if the node does not return, start without the data";
    assert!(shop.waiting()[0].contains(advice), "{:?}", shop.waiting());
    assert!(shop.failure().contains("resource main was unavailable"));

    shop.fleet.reconnect(number);
    shop.fleet.advance(1);
    let texts = shop.waiting().concat() + shop.failure();
    assert!(
        !texts.contains("lost") && !texts.contains("destroy"),
        "{texts}"
    );
}

#[test]
fn a_cache_moves_and_its_frontends_keep_running() {
    let mut shop = Shop::with(3, spec("memcached", "1.6"));
    let (before, node) = (shop.variables(false), shop.process().1);
    let frontends = shop.fleet.healthy("web");
    shop.lose_node();
    shop.finish();
    assert_ne!(shop.process().1, node);
    assert_eq!(shop.variables(false), before);
    let running = shop.fleet.healthy("web");
    assert_eq!(running.len(), 2);
    let elsewhere = frontends.iter().filter(|old| old.node != node);
    let stayed = Vec::from_iter(elsewhere.map(|old| running.iter().any(|new| new.id == old.id)));
    assert!(!stayed.is_empty() && !stayed.contains(&false));
}

#[test]
fn a_drain_moves_a_cache_and_names_the_database_that_stays() {
    for (main, moves) in [(spec("memcached", "1.6"), true), (postgres(), false)] {
        let mut shop = Shop::with(3, main);
        let node = shop.process().1;
        shop.fleet.commit(drain(node, true));
        shop.finish();
        assert_eq!(shop.process().1 != node, moves);
        let Progress::Reached(text) = Goal::Drained(node).progress(&shop.fleet.checked.state, &[])
        else {
            panic!("the drain does not end");
        };
        let stays = text.contains("resource-main of shop/prod keeps running");
        assert_eq!(stays, !moves, "{text}");
    }
}

#[test]
fn rebalancing_ends_although_the_node_with_the_fewest_frontends_has_a_database() {
    let mut shop = Shop::with(3, postgres());
    // Nothing is rebalanced while the first snapshot is due.
    shop.fleet.checked.initial_snapshots = true;
    let node = shop.process().1;
    shop.fleet.commit(drain(node, true));
    shop.other_services = vec![("api", count(1, |_| {}))];
    shop.deploy("second", Some(postgres()));
    shop.fleet.commit(drain(node, false));
    shop.fleet.advance(200);
    let settled = shop.fleet.checked.state.frontends.clone();
    shop.fleet.advance(60);
    let frontends = &shop.fleet.checked.state.frontends;
    assert!(frontends.keys().eq(settled.keys()));
}
