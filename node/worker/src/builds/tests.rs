//! Tests builds on a worker, with a fake runtime.
//!
//! An order is the leader's request for one attempt at a build. Its commands (the steps) are pairs
//! of a directory and a line. The line `hang` never ends, and `vanish` has no exit status on its
//! first run, and `one` or `two` creates that file.
#![allow(clippy::unwrap_used)]

use std::{fs, sync::Arc, sync::atomic::Ordering, time::Duration};

use fleet_model::ids::BuildId;

use super::{
    BuildResult, Builds, Stage,
    order::AssignedBuild,
    testing::{self, FakeRuntime, FakeSource},
};
use crate::build_runtime::BuildKey;

struct Node {
    dir: tempfile::TempDir,
    runtime: Arc<FakeRuntime>,
    source: FakeSource,
}

impl Node {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let runtime = FakeRuntime::new(&dir.path().join("logs"));
        Self {
            runtime,
            dir,
            source: FakeSource::default(),
        }
    }

    fn start_agent(&self) -> Builds {
        let root = self.dir.path().join("builds");
        Builds::start(root, self.runtime.clone(), self.source.clone()).unwrap()
    }

    fn unpack_count(&self) -> usize {
        self.source.0.load(Ordering::SeqCst)
    }
}

fn key(attempt: u32) -> BuildKey {
    BuildKey {
        build: BuildId::from_index(7),
        attempt,
    }
}

fn order(attempt: u32, commands: &[(&str, &str)]) -> AssignedBuild {
    AssignedBuild {
        key: key(attempt),
        order: Ok(testing::order(attempt, commands)),
    }
}

fn artefact(ended: &BuildResult) -> &super::BlobFile {
    ended.end.as_ref().unwrap().artefact.as_ref().unwrap()
}

async fn wait_until_ended(builds: &Builds, key: &BuildKey) -> Arc<BuildResult> {
    let mut view = builds.view();
    let has_ended = view.wait_for(|view| matches!(view.get(key), Some(Stage::Ended(_))));
    let view = tokio::time::timeout(Duration::from_secs(60), has_ended).await;
    match view.unwrap().unwrap().get(key) {
        Some(Stage::Ended(ended)) => ended.clone(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn commands_run_in_order_and_their_files_are_packed_reproducibly() {
    let mut digests = Vec::new();
    for _ in 0..2 {
        let node = Node::new();
        let builds = node.start_agent();
        builds.apply(vec![order(1, &[("", "one"), ("web", "two")])]);
        let ended = wait_until_ended(&builds, &key(1)).await;
        let blob = artefact(&ended);
        let mut entries = Vec::new();
        let mut tar = tar::Archive::new(fs::File::open(&blob.file).unwrap());
        for entry in tar.entries().unwrap() {
            entries.push(entry.unwrap().path().unwrap().display().to_string());
        }
        assert_eq!(entries, ["fleet.yml", "one", "web", "web/two"]);
        let log = fs::read_to_string(&ended.log.as_ref().unwrap().file).unwrap();
        let start = "1970-01-01T00:00:00.000Z out ".len();
        let text: Vec<&str> = log.lines().filter_map(|line| line.get(start..)).collect();
        assert_eq!(text, ["web: one", "ran one", "web: two", "ran two"]);
        let steps = node.runtime.steps.lock().unwrap();
        assert_eq!(steps[0].env["APP"], "shop");
        assert_eq!(steps[0].env["BUILD"], key(1).build.as_str());
        digests.push(blob.object.digest.clone());
    }
    assert_eq!(digests[0], digests[1]);
}

#[tokio::test]
async fn a_failed_command_ends_the_build() {
    let node = Node::new();
    let builds = node.start_agent();
    builds.apply(vec![order(1, &[("", "one"), ("", "exit 3"), ("", "two")])]);
    let ended = wait_until_ended(&builds, &key(1)).await;
    let failure = ended.end.as_ref().unwrap_err();
    assert_eq!(failure.reason, "build step of web exited with status 3");
    assert_eq!(failure.last_lines, ["no such header"]);
    assert_eq!(node.runtime.steps.lock().unwrap().len(), 2);
}

#[tokio::test]
async fn a_restart_gives_the_same_artefact_without_unpacking_again() {
    let node = Node::new();
    let builds = node.start_agent();
    builds.apply(vec![order(1, &[("", "one")])]);
    let first = wait_until_ended(&builds, &key(1)).await;
    drop(builds);
    let builds = node.start_agent();
    builds.apply(vec![order(1, &[("", "one")])]);
    let second = wait_until_ended(&builds, &key(1)).await;
    assert_eq!(node.unpack_count(), 1);
    let digest = |ended: &BuildResult| artefact(ended).object.digest.clone();
    assert_eq!(digest(&first), digest(&second));
}

#[tokio::test]
async fn the_source_is_unpacked_again_if_no_step_has_started() {
    let node = Node::new();
    let leftover = node.dir.path().join("builds").join(key(1).to_string());
    fs::create_dir_all(leftover.join("tree")).unwrap();
    fs::write(leftover.join("tree/half"), "").unwrap();
    let builds = node.start_agent();
    builds.apply(vec![order(1, &[("", "one")])]);
    wait_until_ended(&builds, &key(1))
        .await
        .end
        .as_ref()
        .unwrap();
    assert!(!leftover.join("tree/half").exists());
}

#[tokio::test]
async fn builds_without_an_order_are_removed() {
    let node = Node::new();
    let builds = node.start_agent();
    let root = node.dir.path().join("builds");
    let leftover = root.join(key(9).to_string());
    fs::create_dir_all(&leftover).unwrap();
    node.runtime.started.lock().unwrap().insert(key(8));
    builds.apply(vec![order(1, &[("", "hang")])]);
    let mut view = builds.view();
    view.wait_for(|view| view.contains_key(&key(1)))
        .await
        .unwrap();
    builds.apply(vec![order(2, &[("", "one")])]);
    wait_until_ended(&builds, &key(2))
        .await
        .end
        .as_ref()
        .unwrap();
    assert!(!builds.view().borrow().contains_key(&key(1)));
    assert_eq!(fs::read_dir(&root).unwrap().count(), 1);
    let started = node.runtime.started.lock().unwrap().clone();
    assert_eq!(started, [key(2)].into());
}

#[tokio::test]
async fn an_invalid_order_is_reported_as_failed() {
    let node = Node::new();
    let builds = node.start_agent();
    let order = Err("order has no source".to_owned());
    builds.apply(vec![AssignedBuild { key: key(1), order }]);
    let ended = wait_until_ended(&builds, &key(1)).await;
    assert_eq!(
        ended.end.as_ref().unwrap_err().reason,
        "order has no source"
    );
    assert!(ended.log.is_none());
}

#[tokio::test]
async fn a_step_with_an_unknown_status_restarts_the_build() {
    let node = Node::new();
    let builds = node.start_agent();
    builds.apply(vec![order(1, &[("", "one"), ("", "vanish")])]);
    wait_until_ended(&builds, &key(1))
        .await
        .end
        .as_ref()
        .unwrap();
    assert_eq!(node.unpack_count(), 2);
    assert_eq!(node.runtime.steps.lock().unwrap().len(), 4);
}
