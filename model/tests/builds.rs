//! Build steps: their assignment, lost workers, and results.

mod arguments;
mod images;
mod owners;

use fleet_model::{
    Command, Time,
    build::{Build, BuildStatus, STEP_DEADLINE},
    cluster::node::Facts,
    command::{BuildReport, BuildStepResult, Code, NewBuild},
    ids::{BuildId, NodeId},
    manifest::{self, Run, Service},
    plan::{Observations, builds::queue_reason},
    rules::copies,
    time::Millis,
};

use crate::common::{CheckedState, app, digest, drain, environment, manifest, registration, web};

/// Returns the command that creates a build with one step that two services share. `number`
/// determines the digest of the build's source.
pub fn build_with_step(name: &str, number: u64) -> Command {
    let service = Service {
        build: Some(manifest::Build {
            command: Some(Run::Shell("make".to_owned())),
            ..manifest::Build::default()
        }),
        ..web()
    };
    Command::CreateBuild(NewBuild {
        app: app("shop"),
        name: name.to_owned(),
        message: "a change".to_owned(),
        digest: digest(number),
        size: 10,
        manifest: manifest(&[("job", service.clone()), ("web", service)]),
        stored_on: NodeId(1),
        environment: Some(environment("shop/prod").name),
        description: None,
        images: Vec::new(),
        layers: Vec::new(),
        commit: None,
    })
}

struct Shop {
    checked: CheckedState,
    now: Time,
    /// The nodes that have stopped sending heartbeats.
    silent: Vec<NodeId>,
}

impl Shop {
    /// Three nodes with all roles and an app without builds.
    fn new() -> Self {
        let mut shop = Self {
            checked: CheckedState::new(),
            now: Time(1_000),
            silent: Vec::new(),
        };
        for number in 1..=3 {
            let requested = registration(number, (number == 1).then_some(1));
            shop.commit(Command::RegisterNode(requested));
        }
        shop.commit(Command::CreateApp {
            name: "shop".to_owned(),
        });
        shop.settle();
        shop
    }

    fn commit(&mut self, command: Command) {
        self.checked.commit(self.now, command).unwrap();
    }

    /// Plans with heartbeats from all nodes that are not in `silent`, and returns why the planner
    /// has to wait.
    fn settle(&mut self) -> Vec<String> {
        let nodes = self.checked.state.nodes.keys().copied();
        let heartbeats = nodes.map(|node| match self.silent.contains(&node) {
            true => (node, Time(1_000)),
            false => (node, self.now),
        });
        let observations = Observations {
            workers: heartbeats.collect(),
            ..Observations::default()
        };
        let planned = self.checked.settle(&observations, self.now);
        let waits = planned.waiting.iter();
        waits.map(|waiting| waiting.reason.to_string()).collect()
    }

    fn build(&self, name: &str) -> &Build {
        let mut builds = self.checked.state.builds.values();
        builds.find(|build| build.name == name).unwrap()
    }

    fn worker_and_attempt(&self, name: &str) -> (Option<NodeId>, u32) {
        let step = self.build(name).pending_step().unwrap();
        (step.node, step.attempt)
    }

    fn report(&self, name: &str, end: BuildStepResult) -> BuildReport {
        let (node, attempt) = self.worker_and_attempt(name);
        BuildReport {
            build: self.build(name).id.clone(),
            node: node.unwrap(),
            attempt,
            stored_on: NodeId(1),
            log: Some((digest(70), 7)),
            end,
            images: Vec::new(),
            layers: Vec::new(),
        }
    }
}

/// The result of a successful step: the archive that it has produced.
fn new_artefact() -> BuildStepResult {
    BuildStepResult::Artefact {
        digest: digest(50),
        size: 5,
    }
}

#[test]
fn steps_are_spread_one_to_a_worker_and_the_rest_waits() {
    let mut shop = Shop::new();
    for (number, name) in ["aaaa111", "bbbb222", "cccc333", "dddd444"]
        .iter()
        .enumerate()
    {
        shop.now = shop.now.plus(Millis(1));
        shop.commit(build_with_step(name, number as u64 + 1));
    }
    let waits = shop.settle();
    assert_eq!(
        waits,
        [
            "the build step runs on n1",
            "the build step runs on n2",
            "the build step runs on n3",
            "no worker can take the build step: 3 running another build step",
        ]
    );
    let report = shop.report("bbbb222", new_artefact());
    let freed_worker = report.node;
    shop.commit(Command::ReportBuild(report));
    shop.settle();
    assert_eq!(shop.worker_and_attempt("dddd444"), (Some(freed_worker), 1));
}

#[test]
fn a_worker_with_enough_memory_builds_two_different_apps() {
    for (gib, expected) in [
        (4, [true, false, true, false]),
        (2, [true, false, false, false]),
    ] {
        let mut shop = Shop::new();
        let facts = Facts {
            memory_bytes: gib << 30,
            ..Facts::default()
        };
        let node = NodeId(3);
        shop.commit(Command::RecordFacts { node, facts });
        for node in [1, 2] {
            shop.commit(drain(NodeId(node), true));
        }
        for name in ["blog", "wiki"].map(str::to_owned) {
            shop.commit(Command::CreateApp { name });
        }
        let builds = [("a", "shop"), ("b", "shop"), ("c", "blog"), ("d", "wiki")];
        for (name, owner) in builds {
            let Command::CreateBuild(new) = build_with_step(name, 1) else {
                unreachable!()
            };
            shop.now = shop.now.plus(Millis(1));
            let app = app(owner);
            shop.commit(Command::CreateBuild(NewBuild { app, ..new }));
        }
        shop.settle();
        for ((name, _), runs) in builds.into_iter().zip(expected) {
            assert_eq!(shop.worker_and_attempt(name).0.is_some(), runs, "{name}");
            let reason = queue_reason(&shop.checked.state, shop.build(name));
            assert_eq!(reason.is_none(), runs, "{name}");
        }
    }
}

#[test]
fn a_draining_worker_gets_no_step() {
    let mut shop = Shop::new();
    for node in [1, 2] {
        shop.commit(drain(NodeId(node), true));
    }
    shop.commit(build_with_step("aaaa111", 1));
    shop.settle();
    assert_eq!(shop.worker_and_attempt("aaaa111"), (Some(NodeId(3)), 1));
}

#[test]
fn the_output_of_a_step_is_replicated_before_it_is_available() {
    let mut shop = Shop::new();
    shop.commit(build_with_step("aaaa111", 1));
    shop.settle();
    // A second replica of the source does not complete the build.
    let copy = Command::RecordCopy {
        digest: digest(1),
        node: NodeId(3),
    };
    shop.commit(copy);
    assert_eq!(shop.build("aaaa111").status, BuildStatus::Running);
    shop.commit(Command::ReportBuild(shop.report("aaaa111", new_artefact())));
    let build = shop.build("aaaa111");
    assert_eq!((build.digest.clone(), build.size), (digest(50), 5));
    assert_eq!(
        (build.status.clone(), build.pending_step()),
        (BuildStatus::Running, None)
    );
    let state = &shop.checked.state;
    let fetchers = |number| {
        let nodes = state.nodes.keys().copied();
        let must_fetch = |node: &NodeId| copies::to_fetch(state, *node).contains(&digest(number));
        nodes.filter(must_fetch).collect::<Vec<_>>()
    };
    let (artefact, log) = (fetchers(50), fetchers(70));
    assert_eq!((artefact.len(), log.len(), fetchers(1).len()), (1, 1, 0));
    for (number, node) in [(50, artefact[0]), (70, log[0])] {
        shop.commit(Command::RecordCopy {
            digest: digest(number),
            node,
        });
    }
    let build = shop.build("aaaa111");
    assert_eq!(build.status, BuildStatus::Complete);
    assert_eq!(build.log.as_ref().unwrap().replicas.len(), 2);
}

#[test]
fn a_step_that_failed_fails_its_build_and_keeps_its_log() {
    let mut shop = Shop::new();
    shop.commit(build_with_step("aaaa111", 1));
    shop.settle();
    let failed = BuildStepResult::Failed {
        reason: "build step of job exited with status 2".to_owned(),
        output: vec!["no header".to_owned()],
    };
    let report = shop.report("aaaa111", failed);
    shop.commit(Command::ReportBuild(report.clone()));
    let build = shop.build("aaaa111");
    let reason = "build step of job exited with status 2; last output:\n  no header".to_owned();
    assert_eq!(
        build.status,
        BuildStatus::Failed {
            reason: reason.into()
        }
    );
    assert!(build.log.is_some());
    let again = shop.checked.commit(shop.now, Command::ReportBuild(report));
    assert_eq!(again.unwrap_err().code, Code::Stale);
    let promote = Command::Promote {
        environment: environment("shop/prod"),
        reference: None,
        force: false,
    };
    let rejection = shop.checked.commit(shop.now, promote).unwrap_err();
    assert_eq!(rejection.code, Code::BuildNotAvailable);
}

#[test]
fn a_lost_workers_step_moves_its_report_is_stale_and_three_losses_fail_the_build() {
    let mut shop = Shop::new();
    shop.commit(build_with_step("aaaa111", 1));
    shop.settle();
    for attempt in 1..=3 {
        let (Some(node), actual_attempt) = shop.worker_and_attempt("aaaa111") else {
            panic!("the step has no worker");
        };
        assert_eq!(actual_attempt, attempt);
        let late = shop.report("aaaa111", new_artefact());
        shop.silent.push(node);
        shop.now = shop.now.plus(Millis::seconds(20));
        shop.settle();
        let stale = shop.checked.commit(shop.now, Command::ReportBuild(late));
        assert_eq!(stale.unwrap_err().code, Code::Stale);
        if attempt == 1 {
            let history: Vec<_> = shop.checked.state.events.values().collect();
            let last = &history[history.len() - 1].message;
            assert_eq!(
                last,
                "build step of aaaa111 runs on n2, because n1 was lost"
            );
        }
    }
    let BuildStatus::Failed { reason } = &shop.build("aaaa111").status else {
        panic!("the build has not failed");
    };
    assert_eq!(
        reason.to_string(),
        "3 workers were lost during the build (last: n3)"
    );
}

#[test]
fn a_step_times_out() {
    let mut shop = Shop::new();
    shop.commit(build_with_step("aaaa111", 1));
    shop.settle();
    shop.now = shop.now.plus(STEP_DEADLINE);
    shop.settle();
    let BuildStatus::Failed { reason } = &shop.build("aaaa111").status else {
        panic!("the build has not failed");
    };
    assert_eq!(reason.to_string(), "it timed out on n1 after 60 min");
}

#[test]
fn several_plans_do_not_give_one_worker_three_steps() {
    let mut shop = Shop::new();
    shop.commit(build_with_step("aaaa111", 1));
    shop.commit(build_with_step("bbbb222", 2));
    shop.commit(build_with_step("cccc333", 3));
    let assign = |build: &Build| Command::AssignBuild {
        build: build.id.clone(),
        expected_revision: build.revision,
        node: NodeId(1),
    };
    let [first, second, third] =
        ["aaaa111", "bbbb222", "cccc333"].map(|name| assign(shop.build(name)));
    shop.commit(first);
    shop.commit(second);
    let rejection = shop.checked.commit(shop.now, third).unwrap_err();
    assert_eq!(rejection.code, Code::Stale);
    let unknown = Command::FailBuild {
        build: BuildId::from_index(9_999),
        expected_revision: 1,
        reason: String::new(),
    };
    assert!(shop.checked.commit(shop.now, unknown).is_err());
}

#[test]
fn services_with_the_same_build_section_share_a_step() {
    let Command::CreateBuild(new) = build_with_step("aaaa111", 1) else {
        panic!("no build");
    };
    let steps = new.manifest.source_steps();
    let services: Vec<_> = steps.iter().map(|step| step.service.as_str()).collect();
    assert_eq!(services, ["job"]);
}
