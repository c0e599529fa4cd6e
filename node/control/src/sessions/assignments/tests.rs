//! Tests how the settings of a manifest appear in an assignment.
#![allow(clippy::unwrap_used)]

use std::{sync::Arc, time::Duration};

use fleet_model::{
    Time,
    app::environment::{Loaded, LoadedStatus},
    build::{Build, BuildStatus},
    ids::{AppName, BuildId, Digest, EnvironmentKey, EnvironmentName, LoadedKey, ReleaseId},
    manifest::Run,
    process::{assignment::Limits, frontend::Observed},
};

use super::*;

const MANIFEST: &str = "
environment: [GREETING, LEVEL=info]
services:
  web:
    command: [./serve, '--port=${PORT}', '--key=${KEY}']
    port: 3000
    agent: true
    scale: {memory: 64, limit: {cpu: 500}}
    initContainer: {command: ./migrate}
    lifecycle: {preStop: ./leave}
    liveness: {path: /alive, failureThreshold: 4}
    startupProbe: {tcpSocketPort: 3000, grace: 0}
  plain:
    command: ./work
";

/// A state in which node 1 runs one frontend of the service.
pub(crate) fn state(service: &str) -> State {
    let key = LoadedKey {
        environment: EnvironmentKey {
            app: AppName::parse("shop").unwrap(),
            name: EnvironmentName::parse("prod").unwrap(),
        },
        release: ReleaseId::from_index(1),
    };
    let manifest = Arc::new(fleet_manifest::parse(MANIFEST).unwrap());
    let (now, id) = (Time::default(), BuildId::from_index(1));
    let build = Build {
        step: None,
        log: None,
        images: Vec::new(),
        layers: Vec::new(),
        builder: None,
        id: id.clone(),
        app: key.environment.app.clone(),
        name: "037205f".to_owned(),
        message: "first".to_owned(),
        digest: Digest::parse(&"ab".repeat(32)).unwrap(),
        size: 10,
        manifest: manifest.clone(),
        status: BuildStatus::Complete,
        replicas: imbl::OrdSet::new(),
        created: now,
        updated: now,
        revision: 1,
        commit: None,
    };
    let variables = [("GREETING", "hello"), ("KEY", "k"), ("OTHER", "o")];
    let loaded = Loaded {
        completed: Default::default(),
        kept_images: Default::default(),
        converted: Default::default(),
        fallbacks: Default::default(),
        measured_bytes: Default::default(),
        bad_starts: Default::default(),
        home_statuses: Default::default(),
        release: key.release.clone(),
        build: id.clone(),
        name: "037205f".to_owned(),
        status: LoadedStatus::Running,
        loaded: now,
        updated: now,
        since: now,
        manifest,
        variables: variables
            .map(|(name, value)| (Arc::<str>::from(name), Arc::<str>::from(value)))
            .into_iter()
            .collect(),
        desired: imbl::OrdMap::new(),
        slots: imbl::OrdMap::new(),
        failures: 0,
        release_step: None,
        restarts: imbl::OrdMap::new(),
        scaling: imbl::OrdMap::new(),
        revision: 1,
    };
    let mut state = State::genesis();
    state.builds.insert(id, build);
    state.loaded.insert(key.clone(), loaded);
    state.put_frontend(Frontend {
        id: FrontendId(1),
        loaded: key,
        service: fleet_model::ids::ServiceName::parse(service).unwrap(),
        slot: 1,
        incarnation: 1,
        node: NodeId(1),
        placed_at: now,
        desired: frontend::Desired::Run,
        desired_since: now,
        has_long_grace: false,
        observed: Observed::assigned(now),
        revision: 1,
    });
    state
}

fn assignment_of(service: &str) -> Assignment {
    assignment(&Version::new(state(service), Vec::new()), FrontendId(1)).unwrap()
}

fn shell(line: &str) -> Option<Run> {
    Some(Run::Shell(line.to_owned()))
}

#[test]
fn an_assignment_has_all_settings_of_its_service() {
    let assignment = assignment_of("web");
    assert_eq!(
        assignment.limits,
        Limits {
            memory_bytes: Some(64 << 20),
            cpu_millicores: Some(500),
            ..Limits::default()
        }
    );
    // OTHER is set, but it is neither declared nor used in the command.
    let variables_text: Vec<_> = assignment
        .variables
        .iter()
        .map(|(k, v)| format!("{k}={v}"))
        .collect();
    assert_eq!(variables_text, ["GREETING=hello", "KEY=k", "LEVEL=info"]);
    // The worker expands the variables, because only it knows the port.
    let words = ["./serve", "--port=${PORT}", "--key=${KEY}"].map(String::from);
    assert_eq!(assignment.command, Some(Run::Argv(words.to_vec())));
    assert_eq!(assignment.init_step, shell("./migrate"));
    assert_eq!(
        (assignment.post_start, assignment.pre_stop),
        (None, shell("./leave"))
    );
    let liveness = assignment.liveness.unwrap();
    assert_eq!(
        (liveness.kind, liveness.path.as_str()),
        (CheckKind::Http, "/alive")
    );
    assert_eq!(
        (
            liveness.grace,
            liveness.success_threshold,
            liveness.failure_threshold
        ),
        (Duration::from_secs(10), 1, 4)
    );
    let startup = assignment.startup.unwrap();
    assert_eq!((startup.kind, startup.path.as_str()), (CheckKind::Tcp, ""));
    assert_eq!(
        (startup.grace, startup.failure_threshold),
        (Duration::ZERO, 4),
        "unset timings default to those of the liveness check"
    );
    assert!(assignment.agent);
}

#[test]
fn a_service_with_only_a_command_has_no_limits_hooks_or_checks() {
    let assignment = assignment_of("plain");
    assert_eq!(assignment.limits, Limits::default());
    assert_eq!(
        (
            assignment.init_step,
            assignment.post_start,
            assignment.pre_stop
        ),
        (None, None, None)
    );
    assert_eq!((assignment.liveness, assignment.startup), (None, None));
    assert!(!assignment.agent && !assignment.wants_port);
}
