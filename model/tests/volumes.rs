//! Volumes: frontends are placed on the node that has their volume, and a volume is deleted only on
//! request.

use std::sync::Arc;

use fleet_model::{
    Command, Rejection,
    cluster::node::{Capability, Facts},
    command::{
        Code, EnvironmentOptions, JobCommand, KeptCommand, NodeChange, Setting, SnapshotCommand,
        VolumeCommand,
    },
    data::volume::{NFS_CLIENT_CAPABILITY, NFS_SERVER_CAPABILITY, SHARED_DIRECTORY, Volume},
    manifest::{Manifest, Run, Service, ServiceMount, Storage},
    plan::plan,
    process::assignment::{MountSource, PRIVILEGED_CAPABILITY, VOLUMES_CAPABILITY},
    process::frontend::{Desired, Frontend},
    process::job::{JobOptions, JobSpec, Origin},
    rules::mounts,
    status::goal::{Goal, Progress},
    time::Millis,
};

use crate::common::{
    Fleet, agent, app, change, count, drain, environment, manifest, prod, removal, service,
};

/// Three nodes that support volumes and run nothing.
pub fn cluster() -> Fleet {
    let mut fleet = Fleet::new(3, &[("web", count(0, |_| {}))]);
    (1..=3).for_each(|number| set_capabilities(&mut fleet, number, &[]));
    fleet
}

/// Gives the node with this number (from 1) these capabilities, plus those for volumes and jobs.
pub fn set_capabilities(fleet: &mut Fleet, number: usize, capabilities: &[&str]) {
    let capability = |name: &&str| Capability {
        name: (*name).to_owned(),
        enforced: true,
        detail: "/srv/volumes".to_owned(),
    };
    let all = capabilities.iter();
    let all = all.chain(&[VOLUMES_CAPABILITY]);
    let facts = Facts {
        capabilities: all.map(capability).collect(),
        ..Facts::default()
    };
    let node = fleet.node(number);
    fleet.commit(Command::RecordFacts { node, facts });
}

pub fn with_mounts(mut service: Service, storage: &[Storage]) -> Service {
    let mount = |(index, storage): (usize, &Storage)| ServiceMount {
        storage: storage.clone(),
        path: format!("/mnt/{index}"),
        read_only: false,
    };
    service.runtime.mounts = storage.iter().enumerate().map(mount).collect();
    service
}

pub fn with_volumes(frontends: u32, volumes: &[&str]) -> Service {
    let volumes = volumes.iter().map(|name| Storage::Volume((*name).into()));
    with_mounts(count(frontends, |_| {}), &volumes.collect::<Vec<_>>())
}

fn with_shared_volume(frontends: u32) -> Service {
    with_mounts(count(frontends, |_| {}), &[Storage::Shared("media".into())])
}

pub fn deploy(fleet: &mut Fleet, name: &str, services: &[(&str, Service)]) {
    fleet.promote(name, services);
    finish(fleet);
    assert_eq!(fleet.active(), name);
}

/// Lets a deploy or a deletion complete, by advancing the time by 90 s.
fn finish(fleet: &mut Fleet) {
    fleet.settle();
    fleet.advance(90);
    fleet.settle();
}

/// Builds a release, tries to start it, and returns the expected rejection.
fn try_load(fleet: &mut Fleet, name: &str, services: &[(&str, Service)]) -> Rejection {
    fleet.build(name, services);
    let load = Command::Load {
        environment: prod(),
        reference: name.to_owned(),
    };
    fleet.checked.commit(fleet.now, load).unwrap_err()
}

fn destroy(fleet: &mut Fleet, name: &str) -> Result<(), Code> {
    let command = Command::Volume(VolumeCommand::Destroy {
        environment: prod(),
        name: name.to_owned(),
    });
    let result = fleet.checked.commit(fleet.now, command);
    result.map(drop).map_err(|rejection| rejection.code)
}

fn volume(fleet: &Fleet, name: &str) -> Volume {
    let found = fleet.checked.state.named_volume(&prod(), name);
    found.unwrap().clone()
}

fn sources(fleet: &Fleet, frontend: &Frontend) -> Vec<MountSource> {
    let state = &fleet.checked.state;
    let manifest = &state.loaded[&frontend.loaded].manifest;
    let mounts = mounts::resolve(
        state,
        &frontend.loaded,
        manifest,
        &frontend.service,
        frontend.node,
    );
    mounts.into_iter().map(|mount| mount.source).collect()
}

fn problems(fleet: &Fleet) -> Vec<String> {
    let state = &fleet.checked.state;
    let waiting = plan(state, &fleet.observations, fleet.now).waiting;
    crate::common::problems_of_prod(state, &waiting)
}

#[test]
fn frontends_and_jobs_stay_with_their_volume_across_deploys() {
    let mut fleet = cluster();
    deploy(
        &mut fleet,
        "bbbb222",
        &[("web", with_volumes(3, &["data"]))],
    );
    let data = volume(&fleet, "data");
    // Long enough for rebalancing, which would spread a service without volumes.
    fleet.advance(600);
    assert_eq!(fleet.frontends_per_node("web"), [3, 0, 0]);

    deploy(&mut fleet, "cccc333", &[("web", with_volumes(2, &[]))]);
    assert_eq!(volume(&fleet, "data"), data);
    deploy(
        &mut fleet,
        "dddd444",
        &[("web", with_volumes(2, &["data"]))],
    );
    assert_eq!(fleet.frontends_per_node("web"), [2, 0, 0]);
    let frontend = &fleet.healthy("web")[0];
    assert_eq!(sources(&fleet, frontend), [MountSource::Volume(data.id)]);

    let spec = Box::new(JobSpec {
        environment: prod(),
        service: service("web"),
        command: Run::Shell("migrate".into()),
        origin: Origin::Command {
            detached: true,
            terminal: None,
        },
        options: JobOptions::default(),
    });
    let release = "active".to_owned();
    fleet.commit(Command::Job(Box::new(JobCommand::Run { spec, release })));
    fleet.plan();
    let job = fleet.checked.state.jobs.active().next().unwrap();
    assert_eq!(job.node, data.node);
}

#[test]
fn volumes_that_a_service_uses_together_are_created_on_one_node() {
    let mut fleet = cluster();
    let services = [
        ("a", with_volumes(1, &["left"])),
        ("b", with_volumes(1, &["right"])),
        ("c", with_volumes(1, &["left", "right"])),
    ];
    deploy(&mut fleet, "bbbb222", &services);
    assert_eq!(volume(&fleet, "left").node, volume(&fleet, "right").node);

    let services = [services[2].clone(), ("d", with_volumes(1, &["far"]))];
    deploy(&mut fleet, "cccc333", &services);
    let refused = try_load(
        &mut fleet,
        "dddd444",
        &[("e", with_volumes(1, &["left", "far"]))],
    );
    assert_eq!(
        refused.message,
        "service e cannot use both volume left on node n1 and volume far on node n2"
    );
}

#[test]
fn a_service_with_a_lost_volume_waits_until_the_volume_is_destroyed() {
    let mut fleet = cluster();
    deploy(
        &mut fleet,
        "bbbb222",
        &[("web", with_volumes(1, &["data"]))],
    );
    let (old, lost) = (volume(&fleet, "data"), fleet.healthy("web")[0].id);
    assert_eq!(destroy(&mut fleet, "data"), Err(Code::InUse));
    assert_eq!(destroy(&mut fleet, "date"), Err(Code::UnknownVolume));

    fleet.silence(1);
    fleet.advance(30);
    assert_eq!(fleet.frontends_per_node("web"), [0, 0, 0]);
    assert_eq!(
        problems(&fleet),
        [
            "volume data has its only copy on node n1, which is lost",
            "no node can take 1 more of web, 0 of 1 are placed: 2 do not have volume data (it has \
             its only copy on node n1, which is lost), 1 do not respond",
        ]
    );

    destroy(&mut fleet, "data").unwrap();
    assert_eq!(fleet.checked.state.frontends[&lost].desired, Desired::Stop);
    fleet.settle();
    assert_ne!(volume(&fleet, "data").id, old.id);
    assert_eq!(fleet.healthy("web").len(), 1);

    let ids = [old.id.0].into();
    fleet.commit(Command::Kept(KeptCommand::Purge { ids }));
    // The volume stays on the list of volumes to delete until the node that has the data confirms
    // the deletion.
    for (number, pending) in [(2, 1), (1, 0)] {
        let (node, volumes) = (fleet.node(number), vec![old.id]);
        fleet.commit(Command::Volume(VolumeCommand::Deleted { node, volumes }));
        let to_delete = fleet.checked.state.volumes_to_delete(fleet.node(1));
        assert_eq!(to_delete.count(), pending);
    }
}

#[test]
fn a_node_with_a_volume_is_removed_only_by_force() {
    let mut fleet = cluster();
    deploy(
        &mut fleet,
        "bbbb222",
        &[("web", with_volumes(1, &["data"]))],
    );
    let node = fleet.node(1);
    fleet.commit(drain(node, true));
    fleet.advance(5);
    let remaining = fleet.remaining_on(1).concat();
    assert!(remaining.contains("2 do not have volume data (it is on node n1)"));
    assert!(remaining.contains("--deadline"), "{remaining}");
    let progress = Goal::Drained(node).progress(&fleet.checked.state, &[]);
    assert!(
        matches!(&progress, Progress::Reached(text) if text.contains("--deadline")),
        "the drain does not wait for a frontend that cannot leave: {progress:?}"
    );

    fleet.silence(1);
    fleet.advance(30);
    for command in [change(node, NodeChange::Leave), removal(node)] {
        let refused = fleet.checked.commit(fleet.now, command).unwrap_err();
        assert_eq!(
            refused.message,
            "node n1 has the only copy of volume data of shop/prod"
        );
    }
    fleet.commit(change(node, NodeChange::Remove { force: true }));
    fleet.settle();
    assert_eq!(fleet.frontends_per_node("web"), [0, 0]);
    assert!(problems(&fleet)[0].ends_with("on node n1, which was removed"));
}

#[test]
fn a_drained_node_starts_the_users_of_its_volume_until_the_deadline() {
    let mut fleet = cluster();
    let services = [("web", with_volumes(2, &["data"]))];
    deploy(&mut fleet, "bbbb222", &services);
    let ids = |fleet: &Fleet| Vec::from_iter(fleet.checked.state.frontends.keys().copied());
    let (node, before) = (fleet.node(1), ids(&fleet));
    fleet.commit(drain(node, true));
    finish(&mut fleet);
    assert_eq!(ids(&fleet), before, "the drain replaced a frontend");

    deploy(&mut fleet, "cccc333", &services);
    assert_eq!(fleet.frontends_per_node("web"), [2, 0, 0]);
    assert!(fleet.checked.state.nodes[&node].draining);

    let deadline = Some(Millis::seconds(1));
    fleet.commit(change(node, NodeChange::Drain { deadline }));
    finish(&mut fleet);
    finish(&mut fleet);
    assert_eq!(fleet.frontends_per_node("web"), [0, 0, 0]);
}

#[test]
fn destroying_an_environment_keeps_its_volumes() {
    let mut fleet = cluster();
    fleet.commit(Command::CreateEnvironment {
        app: app("shop"),
        name: "qa".to_owned(),
        options: EnvironmentOptions::default(),
    });
    deploy(
        &mut fleet,
        "bbbb222",
        &[("web", with_volumes(1, &["data"]))],
    );
    fleet.commit(Command::Load {
        environment: environment("shop/qa"),
        reference: "bbbb222".to_owned(),
    });
    fleet.settle();
    let (prod_volume, state) = (volume(&fleet, "data"), &fleet.checked.state);
    let qa = environment("shop/qa");
    let qa_volume = state.named_volume(&qa, "data").unwrap().clone();
    fleet.commit(Command::DestroyEnvironment {
        environment: qa.clone(),
    });
    finish(&mut fleet);
    assert_eq!(
        fleet.checked.state.volumes.len(),
        2,
        // Destroying an environment waits for a last snapshot of its volumes.
        "the volume must be kept until its last snapshot exists"
    );
    let without_snapshot = SnapshotCommand::DestroyEnvironment(qa);
    fleet.commit(without_snapshot.into());
    finish(&mut fleet);
    let state = &fleet.checked.state;
    assert!(state.volumes.values().eq([&prod_volume]));
    assert!(state.kept_volumes.keys().eq([&qa_volume.id]));
}

/// An agent service runs one frontend on every node, like a DaemonSet.
#[test]
fn an_agent_service_has_a_volume_on_each_node_that_allows_its_host_paths() {
    let mut fleet = cluster();
    let storage = [
        Storage::Volume("state".into()),
        Storage::Host("/proc".into()),
    ];
    let services = [("probe", with_mounts(agent(), &storage))];
    let refused = try_load(&mut fleet, "bbbb222", &services);
    assert_eq!(
        refused.message,
        "service probe mounts /proc of its node, but no node allows privileged services"
    );
    set_capabilities(&mut fleet, 1, &[PRIVILEGED_CAPABILITY]);
    set_capabilities(&mut fleet, 3, &[PRIVILEGED_CAPABILITY]);
    deploy(&mut fleet, "cccc333", &services);
    assert_eq!(fleet.frontends_per_node("probe"), [1, 0, 1]);
    let probes = fleet.healthy("probe");
    assert_ne!(sources(&fleet, &probes[0]), sources(&fleet, &probes[1]));
}

#[test]
fn without_nfs_all_frontends_of_a_shared_volume_run_on_one_node() {
    let mut fleet = cluster();
    deploy(
        &mut fleet,
        "bbbb222",
        &[("a", with_shared_volume(2)), ("b", with_shared_volume(2))],
    );
    assert_eq!(
        [fleet.frontends_per_node("a"), fleet.frontends_per_node("b")],
        [[2, 0, 0]; 2]
    );
    assert_eq!(volume(&fleet, "media").nfs_directory, None);
}

#[test]
fn a_shared_volume_is_created_on_the_nfs_server() {
    let mut fleet = cluster();
    set_capabilities(&mut fleet, 1, &[NFS_CLIENT_CAPABILITY]);
    set_capabilities(
        &mut fleet,
        3,
        &[NFS_CLIENT_CAPABILITY, NFS_SERVER_CAPABILITY],
    );
    deploy(&mut fleet, "bbbb222", &[("web", with_shared_volume(4))]);
    assert_eq!(fleet.frontends_per_node("web"), [2, 0, 2]);
    let nfs = [MountSource::Nfs {
        server: "10.0.0.3".to_owned(),
        directory: "/srv/volumes".to_owned(),
        volume: volume(&fleet, "media").id,
    }];
    for frontend in fleet.healthy("web") {
        assert_eq!(sources(&fleet, &frontend), nfs);
    }

    set_capabilities(&mut fleet, 3, &[NFS_CLIENT_CAPABILITY]);
    fleet.restart("web");
    let problems = problems(&fleet).concat();
    assert!(
        problems.contains("3 cannot mount volume media (the NFS server of node n3 is not running)"),
        "{problems}"
    );
}

/// The shared directory is the volume that the setting `nfs` adds to every service.
#[test]
fn the_users_of_a_shared_volume_stop_when_its_server_is_removed() {
    let mut fleet = cluster();
    set_capabilities(&mut fleet, 1, &[NFS_CLIENT_CAPABILITY]);
    set_capabilities(
        &mut fleet,
        3,
        &[NFS_CLIENT_CAPABILITY, NFS_SERVER_CAPABILITY],
    );
    deploy(&mut fleet, "bbbb222", &[("web", with_shared_volume(4))]);
    fleet.silence(3);
    finish(&mut fleet);
    assert_ne!(fleet.frontends_per_node("web")[0], 0);
    fleet.commit(change(fleet.node(3), NodeChange::Remove { force: true }));
    finish(&mut fleet);
    assert_eq!(fleet.frontends_per_node("web"), [0, 0]);
    let problems = problems(&fleet).concat();
    assert!(problems.contains("volume media"), "{problems}");
}

#[test]
fn the_shared_directory_needs_an_nfs_server_and_a_new_release() {
    let mut fleet = cluster();
    let services = [("web", with_volumes(1, &[]))];
    deploy(&mut fleet, "bbbb222", &services);
    fleet.commit(Command::Set(Setting::Nfs(prod(), true)));
    assert_eq!(
        try_load(&mut fleet, "cccc333", &services).message,
        "environment prod has nfs ON, but no node has an NFS server"
    );
    set_capabilities(
        &mut fleet,
        2,
        &[NFS_CLIENT_CAPABILITY, NFS_SERVER_CAPABILITY],
    );
    assert_eq!(sources(&fleet, &fleet.healthy("web")[0]), []);
    deploy(&mut fleet, "dddd444", &services);
    assert_eq!(sources(&fleet, &fleet.healthy("web")[0]).len(), 1);

    fleet.commit(Command::Set(Setting::Nfs(prod(), false)));
    deploy(&mut fleet, "eeee555", &services);
    assert_eq!(sources(&fleet, &fleet.healthy("web")[0]), []);
    assert_eq!(volume(&fleet, SHARED_DIRECTORY).node_name, "n2");
}

#[test]
fn a_config_that_is_set_overrides_the_manifest() {
    let mut fleet = cluster();
    let web = with_mounts(count(1, |_| {}), &[Storage::Config("app".into())]);
    let declared = Manifest {
        configs: [("app".to_owned(), "from ${UNSET}the manifest".to_owned())].into(),
        ..(*manifest(&[("web", web)])).clone()
    };
    fleet.build_manifest("bbbb222", Arc::new(declared));
    fleet.commit(Command::Load {
        environment: prod(),
        reference: "bbbb222".to_owned(),
    });
    fleet.settle();
    let too_large = "x".repeat(256 * 1024 + 1);
    for (content, result, expected) in [
        (None, Err(Code::UnknownConfig), "from the manifest"),
        (Some("set"), Ok(()), "set"),
        (Some(too_large.as_str()), Err(Code::LimitReached), "set"),
        (None, Ok(()), "from the manifest"),
    ] {
        let set = Command::SetConfig {
            environment: prod(),
            id: "app".to_owned(),
            content: content.map(Arc::from),
        };
        let outcome = fleet.checked.commit(fleet.now, set);
        assert_eq!(outcome.map(drop).map_err(|error| error.code), result);
        let file = MountSource::File(expected.as_bytes().into());
        assert_eq!(sources(&fleet, &fleet.healthy("web")[0]), [file]);
    }
}
