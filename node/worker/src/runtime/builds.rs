//! Runs build steps as processes without a container. They are sandboxed, except the image
//! builder, which confines a Dockerfile itself.
//!
//! The supervisor knows them by ids such as `b-babcdefghij-1.1`: the build, the attempt (from 1)
//! and the step (from 0).

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use fleet_images::tree::set_owner;
use fleet_model::{
    manifest::Compute,
    process::{assignment::Limits, rank::Rank},
};
use fleet_supervisor::{ProcessExit, ProcessSpec};

use super::{
    Runtime, command, directories, environment,
    isolation::{self, Owner},
    limits::with_defaults,
};
use crate::{
    build_runtime::{BUILD_IMAGE, BuildKey, BuildRuntime, BuildStep, SOURCE_TREE_DIR},
    error::{RuntimeError, blocking},
    process_ids::{build_key, build_step_id},
};

/// The directory next to the source tree that contains `HOME` and `TMPDIR` of the steps.
const PRIVATE_DIR: &str = "own";

/// Environment variables of this process, in upper or lower case, that are passed to a step that
/// builds or pulls an image.
const INHERITED_VARIABLES: [&str; 8] = [
    "PATH",
    "HOME",
    "DOCKER_HOST",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "NO_PROXY",
    "SSL_CERT_FILE",
    "SSL_CERT_DIR",
];

impl Runtime {
    async fn run_to_end(&self, spec: ProcessSpec) -> Result<ProcessExit, RuntimeError> {
        let process = self.launcher.run(spec).await?;
        process
            .exit
            .ok_or_else(|| RuntimeError::Unavailable("the step has not exited".into()))
    }

    fn step(&self, step: BuildStep) -> Result<ProcessSpec, RuntimeError> {
        let BuildStep {
            key,
            number,
            directory,
            path,
            command,
            env,
            limits,
        } = step;
        let user = self.user(&Owner::Build(key.clone()))?;
        let private = self
            .directories
            .make_in(&directory.join(PRIVATE_DIR), user)?;
        let tree = directory.join(SOURCE_TREE_DIR);
        let env: BTreeMap<_, _> = environment(env, &private);
        let name = build_step_id(&key, number);
        let mut process = ProcessSpec::new(name, command::argv(&command, false, &env)?);
        process.sandbox = isolation::sandbox(&tree, &private, Vec::new());
        if let Some(landlock) = &mut process.sandbox.landlock {
            landlock.write.push(tree.clone());
        }
        process.user = user;
        process.limits =
            with_defaults(limits).with_priority(Rank::Other.priority(Compute::default()));
        process.env = env;
        process.cwd = tree.join(path);
        Ok(process)
    }
}

impl BuildRuntime for Runtime {
    async fn started(&self) -> Result<BTreeSet<BuildKey>, RuntimeError> {
        let list = self.supervisor.list().await?;
        let keys = list.iter().filter_map(|process| build_key(&process.id));
        Ok(keys.collect())
    }

    async fn open(&self, key: &BuildKey, directory: &Path) -> Result<(), RuntimeError> {
        let Some(user) = self.user(&Owner::Build(key.clone()))? else {
            return Ok(());
        };
        let tree = directory.join(SOURCE_TREE_DIR);
        let failed = directories::failed("change the owner of", &tree);
        let changed = blocking(move || set_owner(&tree, user.uid, user.gid)).await;
        changed.map_err(failed)
    }

    async fn run(&self, step: BuildStep) -> Result<ProcessExit, RuntimeError> {
        self.run_to_end(self.step(step)?).await
    }

    fn confinement(&self) -> Result<fleet_builder::Confinement, RuntimeError> {
        self.containers.build_confinement()
    }

    /// `job` is the file that describes the image to build or pull.
    async fn make_image(
        &self,
        key: &BuildKey,
        number: usize,
        job: &Path,
        limits: Limits,
    ) -> Result<ProcessExit, RuntimeError> {
        let argv = [&self.fleetd, Path::new(BUILD_IMAGE), job];
        let argv = argv.map(|word| word.to_string_lossy().into_owned());
        let mut process = ProcessSpec::new(build_step_id(key, number), argv.into());
        let names = INHERITED_VARIABLES
            .iter()
            .flat_map(|name| [(*name).to_owned(), name.to_ascii_lowercase()]);
        process.env = names
            .filter_map(|name| std::env::var(&name).ok().map(|value| (name, value)))
            .collect();
        process.limits =
            with_defaults(limits).with_priority(Rank::Other.priority(Compute::default()));
        self.run_to_end(process).await
    }

    fn log(&self, key: &BuildKey, number: usize) -> PathBuf {
        self.directories.log(&build_step_id(key, number))
    }

    async fn close(&self, key: &BuildKey) -> Result<(), RuntimeError> {
        let list = self.supervisor.list().await?;
        for process in list {
            if build_key(&process.id).as_ref() != Some(key) {
                continue;
            }
            if process.is_alive() {
                self.supervisor.kill(&process.id).await?;
            }
            self.supervisor.forget(&process.id).await?;
        }
        self.release_uid(Owner::Build(key.clone())).await;
        Ok(())
    }
}
