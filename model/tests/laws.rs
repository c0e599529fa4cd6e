//! Checks the laws of rollouts in every short history of small clusters (docs/testing.md).

mod actions;
mod checks;
mod cluster;
mod fingerprint;
mod memory;
mod search;
mod view;
mod world;

use std::collections::BTreeSet;

use self::{search::Search, world::WORLDS};

/// The violations that fleet still has, each with the number of its law. No line may be added.
const OPEN: &str = include_str!("laws/open.txt");

#[test]
fn only_the_open_violations_are_found() {
    let actions = std::env::var("LAWS_ACTIONS").map_or(2, |text| text.parse().unwrap());
    let mut all = Search::default();
    for world in WORLDS {
        let search = Search::of(world, actions);
        eprintln!("{} states in {world:?}", search.states());
        for (violation, example) in search.found {
            all.record(violation, &example);
        }
    }
    let mut found = BTreeSet::new();
    for ((law, what), example) in &all.found {
        let line = format!("{} {what}", *law as u8);
        if !OPEN.lines().any(|open| open == line) {
            eprintln!("\n{line}\n{example}\n{}", example.trace());
        }
        found.insert(line);
    }
    let open = BTreeSet::from_iter(OPEN.lines().map(str::to_owned));
    let new = Vec::from_iter(found.difference(&open));
    assert!(new.is_empty(), "new violations: {new:#?}");
    let gone = Vec::from_iter(open.difference(&found));
    assert!(
        gone.is_empty(),
        "remove these from laws/open.txt: {gone:#?}"
    );
}
