//! What a dry run predicts is what then happens. The workers here report one frontend at a time,
//! unlike those of the forecast.

use std::collections::BTreeMap;

use fleet_model::{
    Command,
    app::rollout::Phase,
    cluster::node::Facts,
    command::{Promotion, Report},
    manifest::{ReleaseCommand, Run, Service},
    process::frontend::{self, Exit},
    status::{forecast, losses},
};

use crate::common::{Fleet, Random, agent, count, manifest, prod, service, singleton};

const SEEDS: u64 = 400;
const NAMES: [&str; 3] = ["web", "api", "jobs"];

fn services(random: &mut Random) -> Vec<(&'static str, Service)> {
    let names = &NAMES[..random.between(1, 4) as usize];
    names
        .iter()
        .map(|name| {
            let mut service = match random.between(0, 8) {
                0 => singleton(),
                1 => agent(),
                _ => count(random.between(1, 5) as u32, |it| {
                    (it.deployment.minimum, it.deployment.maximum) = *random
                        .pick(&[(50, 200), (50, 200), (100, 150), (50, 100)])
                        .unwrap()
                }),
            };
            service.requests.memory_bytes = Some(random.between(0, 3) << 30).filter(|it| *it > 0);
            service.port.take_if(|_| *name == "jobs");
            if random.one_in(20) {
                service.node_selector.insert("disk".into(), "none".into());
            }
            (*name, service)
        })
        .collect()
}

fn cluster(random: &mut Random, nodes: u64) -> Fleet {
    let mut fleet = Fleet::new(nodes, &[("first", count(1, |_| {}))]);
    for node in fleet.nodes() {
        fleet.commit(Command::RecordFacts {
            node,
            facts: Facts {
                memory_bytes: random.between(2, 9) << 30,
                ..Default::default()
            },
        });
    }
    fleet.promote("bbbb222", &services(random));
    finish(&mut fleet);
    fleet
}

fn finish(fleet: &mut Fleet) {
    while !fleet.phase().has_ended() {
        fleet.advance(1);
        let job = fleet
            .checked
            .state
            .jobs
            .active()
            .find_map(|it| Some((it.node?, it.id)));
        if let Some((node, frontend)) = job {
            let exit = Exit {
                code: Some(0),
                signal: None,
                out_of_memory: false,
                output: Vec::new(),
            };
            let reports = vec![Report {
                frontend,
                phase: frontend::Phase::Failed,
                address: None,
                ports: Default::default(),
                listens: None,
                home_status: None,
                pid: None,
                reason: Default::default(),
                exit: Some(exit),
            }];
            fleet.commit(Command::Observe { node, reports });
        }
    }
    fleet.settle();
}

#[test]
#[ignore = "long"]
fn a_deploy_does_what_its_dry_run_has_predicted() {
    let mut outcomes: BTreeMap<&str, u32> = BTreeMap::new();
    for seed in 0..SEEDS {
        let mut random = Random::new(seed);
        let mut fleet = cluster(&mut random, 1 + seed % 4);
        let mut manifest = (*manifest(&services(&mut random))).clone();
        manifest.release = (seed % 3 == 0).then(|| ReleaseCommand {
            service: service("web"),
            command: Run::Shell("migrate".into()),
        });
        fleet.build_manifest("cccc333", manifest.into());
        let promotion = Promotion {
            reference: Some("cccc333".into()),
            canary: random.one_in(4).then(|| vec![30]),
            ..Default::default()
        };
        let before = fleet.checked.state.clone();
        let forecast =
            forecast::promotion(&before, &fleet.observations, &prod(), promotion.clone());
        let result = fleet
            .checked
            .commit(fleet.now, Command::PromoteWith(prod(), promotion));
        assert_eq!(
            forecast.as_ref().err(),
            result.as_ref().err(),
            "seed {seed}"
        );
        finish(&mut fleet);
        let outcome = forecast.map_or("refused", |forecast| {
            assert_eq!(
                forecast.obstacles.is_empty(),
                matches!(fleet.phase(), Phase::Complete { .. }),
                "seed {seed}: {:?}, {:?}",
                forecast.obstacles,
                fleet.phase()
            );
            if !forecast.obstacles.is_empty() {
                return "rolled back";
            }
            for (name, counts) in forecast.services(&before) {
                let healthy = fleet.healthy(name.as_str());
                let kept = healthy
                    .iter()
                    .filter(|it| before.frontends.contains_key(&it.id))
                    .count();
                assert_eq!(
                    (counts.after, counts.kept),
                    (healthy.len() as u32, kept as u32),
                    "seed {seed}: {name}"
                );
            }
            "deployed"
        });
        *outcomes.entry(outcome).or_default() += 1;
    }
    eprintln!("{outcomes:?}");
    assert!(outcomes.len() == 3 && outcomes.values().all(|it| *it >= 20));
}

#[test]
#[ignore = "long"]
fn the_loss_of_a_node_does_what_was_predicted() {
    let (mut warned, mut needless) = (0, 0);
    for seed in 0..SEEDS {
        let mut fleet = cluster(&mut Random::new(seed), 3);
        let state = fleet.checked.state.clone();
        let name = format!("node {}", state.nodes[&fleet.node(3)].name);
        let recovers = losses::all(&state)
            .iter()
            .filter(|it| it.of == name)
            .flat_map(|it| &it.effects)
            .all(|it| it.is_temporary);
        assert!(recovers || losses::note(&state).is_some());
        let is_agent = |name: &str| {
            state.loaded.values().any(|it| {
                it.manifest
                    .services
                    .iter()
                    .any(|it| it.0.as_str() == name && it.1.agent)
            })
        };
        let healthy =
            |fleet: &Fleet| NAMES.map(|it| (!is_agent(it)).then(|| fleet.healthy(it).len()));
        let before = healthy(&fleet);
        fleet.silence(3);
        fleet.advance(90);
        let has_recovered = healthy(&fleet) == before;
        assert!(has_recovered || !recovers, "seed {seed}");
        // In a full cluster, the order of the replacements decides whether the last one fits.
        needless += u32::from(has_recovered && !recovers);
        warned += u32::from(!recovers);
    }
    assert!(
        warned >= 10 && needless <= warned / 10,
        "{needless} of {warned}"
    );
}
