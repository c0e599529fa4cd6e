//! Fakes of the runtime that executes the commands of a build, and of the download of its source.
#![allow(clippy::unwrap_used)]

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use fleet_model::{
    Time,
    ids::BuildId,
    manifest::Run,
    process::assignment::{Artefact, BuildCommand, BuildOrder, Limits},
};
use fleet_supervisor::ProcessExit;

use super::Builds;
use crate::{
    artefacts::{FetchError, Source},
    assignment::testing::artefact,
    build_runtime::{BuildKey, BuildRuntime, BuildStep, SOURCE_TREE_DIR},
    error::RuntimeError,
};

/// Interprets a command line: `exit N` fails with that code, `hang` never exits, `vanish` exits
/// with an unknown status the first time, and any other line creates a file with that name.
pub(crate) struct FakeRuntime {
    logs: PathBuf,
    pub(super) started: Mutex<BTreeSet<BuildKey>>,
    pub(super) steps: Mutex<Vec<BuildStep>>,
    vanished: AtomicBool,
}

impl FakeRuntime {
    pub(super) fn new(logs: &Path) -> Arc<Self> {
        Arc::new(Self {
            logs: logs.to_owned(),
            started: Mutex::default(),
            steps: Mutex::default(),
            vanished: AtomicBool::new(false),
        })
    }

    fn exit(code: i32, line: &str) -> ProcessExit {
        ProcessExit {
            code: Some(code),
            output: vec![line.to_owned()],
            ..ProcessExit::default()
        }
    }
}

impl BuildRuntime for FakeRuntime {
    async fn started(&self) -> Result<BTreeSet<BuildKey>, RuntimeError> {
        Ok(self.started.lock().unwrap().clone())
    }

    async fn open(&self, _: &BuildKey, directory: &Path) -> Result<(), RuntimeError> {
        assert!(directory.join(SOURCE_TREE_DIR).is_dir());
        Ok(())
    }

    async fn run(&self, step: BuildStep) -> Result<ProcessExit, RuntimeError> {
        self.started.lock().unwrap().insert(step.key.clone());
        self.steps.lock().unwrap().push(step.clone());
        let Run::Shell(line) = &step.command else {
            panic!("only lines are understood");
        };
        let log = self.log(&step.key, step.number);
        fs::create_dir_all(&log).unwrap();
        let stamp = "1970-01-01T00:00:00.000Z out";
        fs::write(log.join("current"), format!("{stamp} ran {line}\n")).unwrap();
        if line == "hang" {
            std::future::pending::<()>().await;
        }
        if line == "vanish" && !self.vanished.swap(true, Ordering::SeqCst) {
            return Ok(ProcessExit::default());
        }
        if let Some(code) = line.strip_prefix("exit ") {
            return Ok(Self::exit(code.parse().unwrap(), "no such header"));
        }
        let directory = step.directory.join(SOURCE_TREE_DIR).join(&step.path);
        fs::write(directory.join(line), line).unwrap();
        Ok(Self::exit(0, ""))
    }

    fn confinement(&self) -> Result<fleet_builder::Confinement, RuntimeError> {
        panic!("images are tested with real builders, in the scenarios");
    }

    async fn make_image(
        &self,
        _: &BuildKey,
        _: usize,
        _: &Path,
        _: Limits,
    ) -> Result<ProcessExit, RuntimeError> {
        panic!("images are tested with real builders, in the scenarios");
    }

    fn log(&self, key: &BuildKey, number: usize) -> PathBuf {
        self.logs.join(format!("{key}.{number}"))
    }

    async fn close(&self, key: &BuildKey) -> Result<(), RuntimeError> {
        self.started.lock().unwrap().remove(key);
        Ok(())
    }
}

/// Unpacks a tree with a manifest and a directory `web`, and counts the calls.
#[derive(Clone, Default)]
pub(super) struct FakeSource(pub(super) Arc<AtomicUsize>);

impl Source for FakeSource {
    async fn unpack(&self, _: &Artefact, directory: &Path) -> Result<(), FetchError> {
        self.0.fetch_add(1, Ordering::SeqCst);
        fs::create_dir_all(directory.join("web")).unwrap();
        fs::write(directory.join("fleet.yml"), "services: {}\n").unwrap();
        Ok(())
    }
}

/// Returns a handle for tests that run no builds.
pub(crate) fn idle(root: &Path) -> Builds {
    Builds::start(
        root.to_owned(),
        FakeRuntime::new(root),
        FakeSource::default(),
    )
    .unwrap()
}

/// Returns the leader's order for one attempt at a build, with commands each given as its directory
/// and its line.
pub(super) fn order(attempt: u32, commands: &[(&str, &str)]) -> BuildOrder {
    let commands = commands.iter().map(|(path, line)| BuildCommand {
        service: "web".to_owned(),
        path: (*path).to_owned(),
        command: Run::Shell((*line).to_owned()),
        arguments: [("BUILD".to_owned(), "overridden".to_owned())].into(),
    });
    BuildOrder {
        build: BuildId::from_index(7),
        attempt,
        app: "shop".to_owned(),
        source: artefact(),
        commands: commands.collect(),
        created: Time(1_500_000_000_000),
        images: Vec::new(),
        registries: Vec::new(),
        known_layers: Vec::new(),
    }
}
