//! The files that containers write outside their volumes.

use fleet_model::{
    Command,
    command::KeptCommand,
    data::kept::Released,
    manifest::Storage,
    status::{protection, written},
    written::{FirstFiles, Layer},
};

use crate::common::{Fleet, count, prod, service, singleton};
use crate::volumes::{cluster, with_mounts};

fn layer(fleet: &Fleet, id: u64, changed_bytes: u64) -> Layer {
    let environment = &fleet.checked.state.environments[&prod()];
    Layer {
        id,
        environment: prod(),
        environment_created: environment.created,
        service: service("web"),
        release: environment.active.as_ref().unwrap().to_string(),
        is_of_job: false,
        paths: [("/mnt/0".into(), "/mnt/0/photo".into())].into(),
        changed_bytes,
    }
}

fn record(fleet: &mut Fleet, node: usize, running: Vec<Layer>, ended: Vec<Layer>) {
    let node = fleet.node(node);
    fleet.commit(Command::Kept(KeptCommand::RecordLayers {
        node,
        running,
        ended,
    }));
}

#[test]
fn a_crash_loop_does_not_displace_the_layer_with_the_data() {
    let mut fleet = cluster();
    for id in 1..=30 {
        let ended = layer(&fleet, id, if id == 1 { 1_000 } else { 1 });
        record(&mut fleet, 1, Vec::new(), vec![ended.clone(), ended]);
    }
    let ids = |fleet: &Fleet| {
        let kept = fleet.checked.state.kept_volumes.values();
        Vec::from_iter(kept.map(|it| it.layer.as_ref().unwrap().id))
    };
    assert_eq!(ids(&fleet), [1, 22, 23, 24, 25, 26, 27, 28, 29, 30]);

    for (volume, kept) in fleet.checked.state.kept_volumes.clone() {
        let released = Released {
            last_write: fleet.now,
            used_bytes: 600 << 20,
        };
        fleet.commit(Command::Kept(KeptCommand::Release {
            volume,
            expected_revision: kept.revision,
            released,
        }));
    }
    let ended = vec![layer(&fleet, 31, 1)];
    record(&mut fleet, 1, Vec::new(), ended);
    assert_eq!(ids(&fleet), [1, 29, 30, 31]);
}

#[test]
fn a_new_volume_is_created_where_most_was_written() {
    for most in 1..=3 {
        let mut fleet = cluster();
        for node in 1..=3 {
            let running = vec![layer(&fleet, 1, 1 + u64::from(node == most))];
            record(&mut fleet, node, running, Vec::new());
        }
        let web = with_mounts(singleton(), &[Storage::Volume("media".into())]);
        fleet.promote("bbbb222", &[("web", web)]);
        fleet.settle();
        let state = &fleet.checked.state;
        let volume = state.named_volume(&prod(), "media").unwrap();
        assert_eq!(
            (volume.node, volume.first_files),
            (Some(fleet.node(most)), Some(FirstFiles::Written))
        );
        let notes = written::of_rollout(state, &state.rollouts[&prod()]);
        assert!(
            notes.concat().contains("/mnt/0 may lack files"),
            "{notes:?}"
        );
    }
}

#[test]
fn files_that_change_after_the_start_are_unprotected() {
    let mut fleet = Fleet::new(3, &[("web", count(2, |_| {}))]);
    for changed_bytes in [0, 1] {
        let running = vec![layer(&fleet, 1, changed_bytes)];
        record(&mut fleet, 1, running, Vec::new());
        let gaps = protection::gaps(&fleet.checked.state, &Default::default());
        assert_eq!(
            gaps.iter().any(|it| it.text.contains("/mnt/0/photo")),
            changed_bytes > 0
        );
    }
}
