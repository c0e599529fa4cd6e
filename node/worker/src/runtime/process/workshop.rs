//! Build steps as plain processes of the node. The holder knows the second one of an attempt as
//! `b-babcdefghij-1.1`.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use super::{
    ProcessRuntime, command, ended, environment, held_to,
    names::{build_key, build_step_id},
    rights::{self, Owner},
    unavailable,
};
use crate::runtime::{
    Error, Exit, Limits,
    workshop::{BUILD_IMAGE, BuildKey, BuildStep, TREE, Workshop},
};
use fleet_supervisor::{ProcessSpec, Refusal};

/// What is in the directory of a build beside its tree: the `HOME` and `TMPDIR` of its steps.
const OWN: &str = "own";

/// A quarter of that of a frontend: a build takes what those who serve leave it.
const CPU_WEIGHT: u32 = fleet_supervisor::Limits::CPU_WEIGHT / 4;

/// Variables of the agent, in either case, that a builder needs to find programs and registries.
const INHERITED: [&str; 8] = [
    "PATH",
    "HOME",
    "DOCKER_HOST",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "NO_PROXY",
    "SSL_CERT_FILE",
    "SSL_CERT_DIR",
];

impl ProcessRuntime {
    async fn run_to_end(&self, plan: ProcessSpec) -> Result<Exit, Error> {
        let process = self.launcher.run(plan).await.map_err(failed)?;
        ended(&process).ok_or_else(|| Error::Unavailable("it has not ended".into()))
    }

    fn step(&self, step: BuildStep) -> Result<ProcessSpec, Error> {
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
        let own = self.directories.make_in(&directory.join(OWN), user)?;
        let tree = directory.join(TREE);
        let env: BTreeMap<_, _> = environment(env, &own);
        let name = build_step_id(&key, number);
        let mut process = ProcessSpec::new(name, command::argv(&command, &env)?);
        process.sandbox = rights::sandbox(&tree, &own, None);
        if let Some(landlock) = &mut process.sandbox.landlock {
            landlock.write.push(tree.clone());
        }
        process.user = user;
        process.limits = held_to(limits, Some(CPU_WEIGHT));
        process.env = env;
        process.cwd = tree.join(path);
        Ok(process)
    }
}

impl Workshop for ProcessRuntime {
    async fn begun(&self) -> Result<BTreeSet<BuildKey>, Error> {
        let list = self.holder.list().await.map_err(unavailable)?;
        let keys = list.iter().filter_map(|process| build_key(&process.id));
        Ok(keys.collect())
    }

    async fn open(&self, key: &BuildKey, directory: &Path) -> Result<(), Error> {
        let Some(user) = self.user(&Owner::Build(key.clone()))? else {
            return Ok(());
        };
        let tree = directory.join(TREE);
        let given = tokio::task::spawn_blocking(move || super::directories::give_away(&tree, user));
        match given.await {
            Ok(given) => given,
            Err(error) => Err(Error::Unavailable(Box::new(error))),
        }
    }

    async fn run(&self, step: BuildStep) -> Result<Exit, Error> {
        self.run_to_end(self.step(step)?).await
    }

    async fn make_image(
        &self,
        key: &BuildKey,
        number: usize,
        job: &Path,
        limits: Limits,
    ) -> Result<Exit, Error> {
        let argv = [&self.fleetd, Path::new(BUILD_IMAGE), job];
        let argv = argv.map(|word| word.to_string_lossy().into_owned());
        let mut process = ProcessSpec::new(build_step_id(key, number), argv.into());
        let names = INHERITED
            .iter()
            .flat_map(|name| [(*name).to_owned(), name.to_ascii_lowercase()]);
        process.env = names
            .filter_map(|name| std::env::var(&name).ok().map(|value| (name, value)))
            .collect();
        process.limits = held_to(limits, Some(CPU_WEIGHT));
        self.run_to_end(process).await
    }

    fn log(&self, key: &BuildKey, number: usize) -> PathBuf {
        self.directories.log(&build_step_id(key, number))
    }

    async fn close(&self, key: &BuildKey) -> Result<(), Error> {
        let list = self.holder.list().await.map_err(unavailable)?;
        for process in list {
            if build_key(&process.id).as_ref() != Some(key) {
                continue;
            }
            if process.is_alive() {
                self.holder.kill(&process.id).await.map_err(failed)?;
            }
            self.holder.forget(&process.id).await.map_err(failed)?;
        }
        self.give_back(Owner::Build(key.clone())).await;
        Ok(())
    }
}

fn failed(error: fleet_supervisor::Error) -> Error {
    match error.refusal() {
        Some(Refusal::Spawn { .. }) => Error::NotExecutable {
            message: error.to_string(),
        },
        Some(Refusal::Invalid) => Error::Impossible(error.to_string()),
        _ => unavailable(error),
    }
}
