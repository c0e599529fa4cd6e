//! Snapshot tests of the views.

#![allow(clippy::unwrap_used)]

mod autoscaling;
mod data;

use fleet_proto::v1::*;
use insta::assert_snapshot;

use super::*;
use crate::output::to_json;

fn at(text: &str) -> Option<Instant> {
    let moment: jiff::Timestamp = text.replace(' ', "T").parse().unwrap();
    Some(Instant {
        unix_ms: u64::try_from(moment.as_millisecond()).unwrap(),
    })
}

fn loaded_release(name: &str, status: LoadedStatus, loaded: &str, updated: &str) -> LoadedRelease {
    LoadedRelease {
        name: name.to_owned(),
        release_id: "RABCDEFGHIJ".to_owned(),
        status: status.into(),
        active: status == LoadedStatus::Active,
        loaded: at(loaded),
        updated: at(updated),
        frontends: 2,
        frontends_desired: 2,
        ..Default::default()
    }
}

fn prod() -> EnvironmentDescription {
    let endpoint = |name: &str| Endpoint {
        port: None,
        name: name.to_owned(),
        host: format!("{name}.prod.ancora.f.nchr.io"),
    };
    EnvironmentDescription {
        environment: Some(Environment {
            app: "ancora".to_owned(),
            name: "prod".to_owned(),
            status: EnvironmentStatus::Running.into(),
            active_release: "8ef9d2f".to_owned(),
            active_release_id: "RBCDEFGHIJ".to_owned(),
            loaded_releases: 2,
            certificate: "prod".to_owned(),
            created: at("2015-03-24 23:06:21Z"),
            updated: at("2015-06-09 02:49:21Z"),
            protected: false,
        }),
        whitelist: "allow-all".to_owned(),
        tracked_branches: vec!["fleet-deploy".to_owned()],
        autoscaling_min: 2,
        autoscaling_max: 10,
        releases: vec![
            loaded_release(
                "8ef9d2f",
                LoadedStatus::Active,
                "2015-06-09 01:50:25Z",
                "2015-06-09 01:57:00Z",
            ),
            loaded_release(
                "037205f",
                LoadedStatus::Running,
                "2015-03-26 07:28:21Z",
                "2015-06-03 05:46:11Z",
            ),
        ],
        endpoints: ["admin", "adminssh", "www"].map(endpoint).to_vec(),
        ..Default::default()
    }
}

/// The output of `env describe prod` in Anchor Fleet, a platform whose commands fleet accepts.
/// fleet must print the same bytes.
const ANCHOR_DESCRIBE: &str = "
----------------  -------------------------
name              prod
status            RUNNING
whitelist         allow-all
ssl certificate   prod
created           2015-03-24 23:06:21+00:00
updated           2015-06-09 02:49:21+00:00
health check      OFF
tracked branches  fleet-deploy
previous release
autoscaling min   2
autoscaling max   10
----------------  -------------------------

Releases:
name     status      loaded                     updated                      frontends
-------  ----------  -------------------------  -------------------------  -----------
8ef9d2f  * ACTIVE *  2015-06-09 01:50:25+00:00  2015-06-09 01:57:00+00:00            2
037205f  RUNNING     2015-03-26 07:28:21+00:00  2015-06-03 05:46:11+00:00            2

Endpoints:
--------  ------------------------------
admin     admin.prod.ancora.f.nchr.io
adminssh  adminssh.prod.ancora.f.nchr.io
www       www.prod.ancora.f.nchr.io
--------  ------------------------------
";

#[test]
fn describe_has_the_layout_of_anchor_fleet() {
    assert_eq!(DescriptionView::from(&prod()).text(false), ANCHOR_DESCRIBE);
}

#[test]
fn previous_release_has_three_states() {
    let row = |state: PreviousReleaseState, release: &str| {
        let mut description = prod();
        description.previous_release = Some(PreviousRelease {
            state: state.into(),
            release: release.to_owned(),
            release_id: String::new(),
        });
        let text = DescriptionView::from(&description).text(false);
        text.lines()
            .find(|line| line.starts_with("previous"))
            .unwrap()
            .to_owned()
    };
    // `Never`: no release was ever activated. `None`: the active release is the first one.
    assert_eq!(row(PreviousReleaseState::Never, ""), "previous release");
    assert_eq!(
        row(PreviousReleaseState::None, ""),
        "previous release  None"
    );
    assert_eq!(
        row(PreviousReleaseState::Release, "037205f"),
        "previous release  037205f"
    );
}

#[test]
fn describe_adds_rows_for_unusual_states() {
    let mut description = prod();
    let environment = description.environment.as_mut().unwrap();
    environment.protected = true;
    environment.status = EnvironmentStatus::Updating.into();
    // `recycling` replaces unhealthy frontends. It is printed as "health check".
    description.recycling = true;
    description.maintenance = true;
    description.rollout = Some(Rollout {
        id: 7,
        phase: RolloutPhase::Draining.into(),
        incoming: "8ef9d2f".to_owned(),
        outgoing: "037205f".to_owned(),
        ..Default::default()
    });
    description.releases[1].status = LoadedStatus::Failed.into();
    description.releases[1].reason =
        "frontend 12 exited with status 1:\npanic\x1b[31m: no database".to_owned();
    // Sample text. When the lease of a node ends, the node counts as lost.
    description.waiting = vec![Waiting {
        text: "node 3 has not acknowledged route generation 12".to_owned(),
        since: at("2015-06-09 02:49:21Z"),
        reason: "INGRESS_NOT_ACKNOWLEDGED".to_owned(),
        hint: "its lease ends in 4 s".to_owned(),
    }];
    assert_snapshot!(
        "describe_busy",
        DescriptionView::from(&description).text(false)
    );
    let mut view = DescriptionView::from(&description);
    // Settings are checked by key, so that a new one does not change the snapshot.
    let json = serde_json::json!(view);
    assert_eq!(json["whitelist"], "allow-all");
    for key in ["recycling", "maintenance", "redirect"] {
        assert_eq!(json[key], true, "{key}");
    }
    view.settings = Default::default();
    assert_snapshot!("describe_busy_json", to_json(&view));
}

#[test]
fn describe_of_an_empty_environment() {
    let mut description = prod();
    description.releases.clear();
    description.endpoints.clear();
    description.tracked_branches.clear();
    assert_snapshot!(
        "describe_empty",
        DescriptionView::from(&description).text(false)
    );
}

#[test]
fn environment_and_build_lists() {
    let environment = prod().environment.unwrap();
    let mut new_environment = environment.clone();
    new_environment.name = "qa".to_owned();
    new_environment.active_release.clear();
    new_environment.loaded_releases = 0;
    new_environment.status = EnvironmentStatus::Creating.into();
    let list = EnvironmentList::new(&[environment, new_environment]);
    assert_snapshot!("env_list", list.text(false));
    assert_snapshot!("env_list_json", to_json(&list));
    assert_snapshot!("env_list_none", EnvironmentList::new(&[]).text(false));

    let build = Build {
        id: "BABCDEFGHIJ".to_owned(),
        name: "8ef9d2f".to_owned(),
        status: BuildStatus::Available.into(),
        message: "Make the basket remember what was in it yesterday".to_owned(),
        updated: at("2015-06-09 01:50:25Z"),
        loaded_in: vec!["prod".to_owned(), "qa".to_owned()],
        ..Default::default()
    };
    let mut failed = build.clone();
    failed.name = "0badc0d".to_owned();
    failed.status = BuildStatus::Failed.into();
    failed.message = "exactly thirty-two characters, .".to_owned();
    failed.reason = "no fleet.yml at the root of the archive\nsecond line".to_owned();
    failed.loaded_in.clear();
    assert_snapshot!(
        "release_list",
        BuildList::new(&[build, failed]).table_by_name(false)
    );
}

#[test]
fn apps_and_processes() {
    let app = App {
        name: "shop".to_owned(),
        status: AppStatus::Running.into(),
        // The generation of the manifest format in Convox, whose output fleet reproduces.
        generation: 3,
        release_id: "RABCDEFGHIJ".to_owned(),
        environments: vec!["prod".to_owned(), "qa".to_owned()],
        created: at("2015-06-09 01:50:25Z"),
        builds: 3,
        ..Default::default()
    };
    assert_snapshot!("apps_info", AppView::from(&app).text(false));
    assert_snapshot!("apps_list", AppList::new(&[app]).text(false));

    let process = Process {
        id: "f-12".to_owned(),
        app: "shop".to_owned(),
        environment: "prod".to_owned(),
        service: "www".to_owned(),
        status: ProcessStatus::Running.into(),
        release: "8ef9d2f".to_owned(),
        release_id: "RABCDEFGHIJ".to_owned(),
        started: at("2015-06-09 01:50:25Z"),
        command: "bin/web".to_owned(),
        node_id: 2,
        node: "b".to_owned(),
        ..Default::default()
    };
    let mut pending = process.clone();
    pending.id = "f-13".to_owned();
    pending.started = None;
    pending.status = ProcessStatus::Pending.into();
    let now = at("2015-06-09 01:55:25Z").unwrap().unix_ms;
    let list = ProcessList::new(&[process, pending]);
    assert_snapshot!("ps", list.text(now, false));
    assert_snapshot!("ps_json", to_json(&list));
}

#[test]
fn nodes() {
    let node = Node {
        id: 2,
        name: "b".to_owned(),
        address: "10.0.0.2:7400".to_owned(),
        roles: vec![NodeRole::Control.into(), NodeRole::Ingress.into()],
        state: NodeState::Ready.into(),
        raft_role: RaftRole::Leader.into(),
        last_seen: at("2015-06-09 01:55:25Z"),
        joined: at("2015-06-09 01:50:25Z"),
        frontends: 4,
        version: "0.1.0".to_owned(),
        labels: [("zone".to_owned(), "a".to_owned())].into(),
        // "promoted" or "demoted" if an operator has set whether the node votes in Raft.
        vote: String::new(),
        cpu_millicores: 4000,
        cpu_millicores_used: Some(1000),
        memory_bytes_used: Some(900 << 20),
        memory_bytes_offered: Some(1650 << 20),
        disk_bytes: Some(40 << 30),
        disk_bytes_used: Some(12 << 30),
        ..Node::default()
    };
    assert_snapshot!(
        "node_list",
        NodeList::new(std::slice::from_ref(&node)).text()
    );
    let description = NodeDescription {
        moves: Vec::new(),
        node: Some(node.clone()),
        hostname: "box-b".to_owned(),
        gateway: "10.0.0.2:7401".to_owned(),
        public_listeners: vec![fleet_proto::v1::PublicListener {
            address: "0.0.0.0:22".to_owned(),
            protocol: "tcp".to_owned(),
            purpose: "another program".to_owned(),
        }],
        architecture: "x86_64".to_owned(),
        kernel: "6.1.0".to_owned(),
        cpu_millicores: 4000,
        cpu_millicores_placed: 1000,
        memory_bytes: 8 << 30,
        memory_bytes_placed: 1 << 30,
        capabilities: vec![
            Capability {
                name: "cgroup limits".to_owned(),
                level: CapabilityLevel::Enforced.into(),
                text: "memory and cpu by cgroup v2".to_owned(),
            },
            Capability {
                name: "landlock".to_owned(),
                level: CapabilityLevel::Advisory.into(),
                text: "the kernel has none".to_owned(),
            },
        ],
        ingress: Some(IngressState {
            // The version of the route table that the ingress serves.
            applied_generation: 12,
            connected: false,
            listen: vec!["0.0.0.0:80".to_owned()],
            last_seen: None,
        }),
        problems: vec!["the disk is 95 % full".to_owned()],
        advertise_host: "10.0.0.2".to_owned(),
        // The frontends that remain on a draining node, and what each waits for.
        left: Vec::new(),
        drain_until: None,
        certificate_expires: at("2015-09-07 02:05:25Z"),
    };
    assert_snapshot!(
        "node_describe",
        NodeDescriptionView::from(&description).text()
    );
    let drained = NodeDescription {
        node: Some(Node {
            state: NodeState::Draining.into(),
            vote: "demoted".to_owned(),
            ..node
        }),
        left: vec!["web-3 of shop/prod waits for web-7 on c to be healthy".to_owned()],
        drain_until: at("2015-06-09 02:05:25Z"),
        ..description
    };
    assert_snapshot!(
        "node_describe_drained",
        NodeDescriptionView::from(&drained).text()
    );
}

#[test]
fn cluster_status() {
    let status = ClusterStatusResponse {
        supported_format_level: 2,
        network: "private".to_owned(),
        indirect_paths: vec!["from a to b by call-back".to_owned()],
        cluster_id: "c0ffee".to_owned(),
        node_id: 1,
        leader_id: 2,
        leader_address: "10.0.0.2:7400".to_owned(),
        term: 3,
        committed_index: 120,
        applied_index: 120,
        snapshot_index: 100,
        // The version of the stored and replicated data.
        format_level: 2,
        state_hash: "deadbeef".to_owned(),
        route_generation: 12,
        members: vec![ClusterMember {
            node_id: 2,
            name: "b".to_owned(),
            address: "10.0.0.2:7400".to_owned(),
            raft_role: RaftRole::Voter.into(),
            matched_index: 120,
        }],
        problems: vec!["node c: disk full".to_owned(), "node 3 is lost".to_owned()],
        problem_details: vec![fleet_proto::v1::Problem {
            node_id: 3,
            kind: "DISK_FULL".to_owned(),
            message: "node c: disk full".to_owned(),
            since: at("2015-06-09 01:55:25Z"),
        }],
        // The number of restores and recoveries, each of which has started a new Raft log.
        generation: 0,
        restored_from: String::new(),
        notes: Vec::new(),
        version: "0.1.0".to_owned(),
        // The fingerprints of the trusted CAs.
        authorities: vec!["mfrgg".to_owned(), "orsxg".to_owned()],
        // The progress of replacing the CA. In the stage "dual", nodes trust both CAs.
        rotation: "dual: waiting for b".to_owned(),
    };
    assert_snapshot!("cluster_status", ClusterView::from(&status).text());
}

#[test]
fn join_tokens_and_node_init() {
    let tokens = [
        JoinToken {
            id: "43jbgj4s".to_owned(),
            roles: vec![NodeRole::Control.into(), NodeRole::Worker.into()],
            uses: 1,
            expires: at("2015-06-09 02:10:25Z"),
            made: at("2015-06-09 01:55:25Z"),
        },
        JoinToken {
            id: "7uk5zemq".to_owned(),
            roles: vec![NodeRole::Worker.into()],
            uses: 0,
            expires: at("2015-06-09 01:56:25Z"),
            made: at("2015-06-09 01:55:25Z"),
        },
    ];
    assert_snapshot!("node_token_list", TokenList::new(&tokens).text());

    let created = CreateTokenResponse {
        token: "fj1.worker.mfrgg.7uk5zemq.nb2wk.aaaaaaa".to_owned(),
        about: Some(tokens[1].clone()),
        ..CreateTokenResponse::default()
    };
    let view = CreatedTokenView::from(&created);
    assert_eq!(view.text(), "fj1.worker.mfrgg.7uk5zemq.nb2wk.aaaaaaa\n");
    assert_snapshot!("node_token_create_json", to_json(&view));

    let init = InitResponse {
        cluster_id: "c0ffee".to_owned(),
        node_id: 1,
        name: "a".to_owned(),
        address: "10.0.0.1:7400".to_owned(),
        operator_token: "0123".to_owned(),
        domain: "example.org".to_owned(),
        authority: "mfrgg".to_owned(),
    };
    assert_snapshot!("node_init", InitView::from(&init).text());
}

#[test]
fn an_unset_or_unrecognised_app_status_prints_as_unknown() {
    let app = App {
        status: 99,
        ..Default::default()
    };
    assert!(AppView::from(&app).text(false).contains("unknown"));
    let unset = App::default();
    assert!(AppView::from(&unset).text(false).contains("unknown"));
}
