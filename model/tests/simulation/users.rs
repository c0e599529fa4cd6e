//! Simulated users. The submodules choose single commands; operations of several steps are here.

pub mod cluster;
pub mod data;
pub mod environments;
pub mod releases;
pub mod sources;
pub mod team;
pub mod traffic;

use fleet_model::{
    Command, Detail,
    build::{
        BuildStatus,
        git::{BranchName, Commit, Push},
    },
    command::{
        EnvironmentOptions, GitChange, Promotion, Scale, Setting, SnapshotCommand, VolumeCommand,
    },
    data::resource::ResourceKey,
    ids::{BuildId, EnvironmentKey, ResourceName},
    status::forecast,
    time::Millis,
};

use super::{
    app::{self, BAD_BUILD, BAD_POSTGRES, ENDLESS_BUILD, FAILING_BUILD, GOOD_BUILD, Part},
    clocks::DAY,
    dice::Dice,
    script::Topic,
    world::World,
};
use crate::common::prod;

pub const POSTGRES: &str = "14.2";

impl World {
    pub fn set_up(&mut self) {
        self.begin_first_deploy();
        let is_active = |it: &Self| it.state().environments[&prod()].active.is_some();
        assert!(
            self.run_until(Millis::seconds(120), is_active),
            "{:?}",
            self.leader.waiting
        );
        if self.setup.topic == Topic::Memory {
            self.shrink_machines();
        }
    }

    /// Creates the cluster and the app `shop`, and promotes a build in one of its two environments.
    pub fn begin_first_deploy(&mut self) {
        self.create_cluster();
        self.run_for(Millis::seconds(2));
        let name = "shop".to_owned();
        self.submit(Command::CreateApp { name }).unwrap();
        let staging = Command::CreateEnvironment {
            app: prod().app,
            name: "staging".to_owned(),
            options: EnvironmentOptions::default(),
        };
        self.submit(staging).unwrap();
        if self.setup.topic == Topic::Protection && !self.random.one_in(4) {
            self.submit(fleet_model::command::ProtectionChange::Set { on: true }.into())
                .unwrap();
        }
        if self.setup.parts.contains(&Part::Sleep) {
            self.submit(Command::Set(Setting::SleepAfter(
                prod(),
                Millis::seconds(60),
            )));
        }
        let (name, _) = self.build(&prod(), GOOD_BUILD, POSTGRES).unwrap();
        self.promote(prod(), name, None).unwrap();
    }

    /// Creates a build, and waits a while for its end.
    pub fn build(
        &mut self,
        key: &EnvironmentKey,
        prefix: &str,
        version: &str,
    ) -> Option<(String, BuildId)> {
        let parts = self.setup.parts.clone();
        let mut dice = Dice {
            key: key.clone(),
            ..self.dice()
        };
        let (name, command) = app::build(&mut dice, &parts, prefix, version)?;
        let Detail::Build { id, .. } = self.submit(command)?.detail else {
            return None;
        };
        self.run_until(Millis::seconds(10), |it| {
            let build = it.state().builds.get(&id);
            build.is_none_or(|it| it.status != BuildStatus::Running)
        });
        Some((name, id))
    }

    /// Begins a promotion, which a dry run sometimes precedes.
    pub fn promote(
        &mut self,
        key: EnvironmentKey,
        build: String,
        canary: Option<Vec<u32>>,
    ) -> Option<()> {
        let promotion = Promotion {
            reference: Some(build),
            canary,
            ..Promotion::default()
        };
        let observations = &self.leader.observations;
        let is_refused = (self.random.one_in(8)).then(|| {
            forecast::promotion(&self.checked.state, observations, &key, promotion.clone()).is_err()
        });
        let outcome = self.submit(Command::PromoteWith(key, promotion));
        assert!(
            is_refused.is_none_or(|it| it == outcome.is_none()),
            "the dry run is wrong about a refusal"
        );
        outcome.map(drop)
    }

    fn any_build(&mut self, key: &EnvironmentKey) -> Option<(String, BuildId)> {
        let prefix = match self.random.between(0, 12) {
            0..2 => BAD_BUILD,
            2 => FAILING_BUILD,
            3 => ENDLESS_BUILD,
            _ => GOOD_BUILD,
        };
        self.build(key, prefix, POSTGRES)
    }

    pub fn deploy(&mut self) {
        let environment = self.dice().key;
        let Some((reference, _)) = self.any_build(&environment) else {
            return;
        };
        let has_canary = self.random.one_in(if self.setup.topic == Topic::Sleep {
            2
        } else {
            6
        });
        if self.random.one_in(if self.setup.topic == Topic::Releases {
            2
        } else {
            6
        }) {
            self.submit(Command::Load {
                environment: environment.clone(),
                reference: reference.clone(),
            });
            if self.random.one_in(2) {
                self.submit(Command::Activate {
                    environment,
                    reference,
                    now: false,
                });
            }
        } else {
            self.promote(
                environment.clone(),
                reference,
                has_canary.then(|| vec![5, 50]),
            );
            if has_canary && self.random.one_in(2) {
                self.run_for(Millis::seconds(5));
                let mut dice = Dice {
                    key: environment,
                    ..self.dice()
                };
                releases::canary(&mut dice).and_then(|it| self.submit(it));
            }
        }
    }

    /// Deploys a patch release of PostgreSQL, one that fails, or the next major version.
    pub fn deploy_database(&mut self) {
        let mut dice = self.dice();
        let (version, key) = (
            dice.word::<&str>(&["14.3", "14.4", BAD_POSTGRES, "15.1"]),
            dice.key,
        );
        let Some((name, _)) = self.build(&key, GOOD_BUILD, version) else {
            return;
        };
        // A deploy does not change the major version by itself.
        if self.promote(key.clone(), name, None).is_none() || version == "15.1" {
            let (environment, name) = (key, ResourceName::parse("main").unwrap());
            self.submit(SnapshotCommand::Upgrade(ResourceKey { environment, name }).into());
        }
    }

    /// Pushes a commit to a branch that an environment tracks, or else to `main`.
    pub fn push(&mut self) {
        let mut dice = self.dice();
        let tracked = dice.any(dice.state.repository(&dice.key.app).trackers);
        let (name, branch) = match tracked {
            Some((name, tracker)) => (name, tracker.branch),
            None => (dice.key.name.clone(), BranchName::parse("main").unwrap()),
        };
        let (id, key) = (
            sources::commit(&mut dice),
            EnvironmentKey {
                app: dice.app(),
                name,
            },
        );
        let Some((_, build)) = self.any_build(&key) else {
            return;
        };
        let repository = self.state().repository(&key.app);
        let push = Push {
            commit: Commit {
                id,
                ancestors: Vec::new(),
            },
            user: "ada".into(),
            builds: [(key.name, build)].into(),
        };
        let expected = repository.tip(&branch).cloned();
        let update = GitChange::Update {
            branch,
            expected,
            push: Some(push),
        };
        self.submit(Command::Git(key.app, Box::new(update)));
    }

    /// Scales a service with a volume to 0, destroys the volume, and scales the service up again.
    pub fn destroy_volume(&mut self) {
        let environment = self.dice().key;
        let scale = |count| {
            Command::Scale(Scale {
                environment: environment.clone(),
                service: "files".to_owned(),
                count: Some(count),
                min: None,
                max: None,
                cpu_millicores: None,
                memory_bytes: None,
            })
        };
        if self.submit(scale(0)).is_some() {
            self.run_for(Millis::seconds(8));
            let (environment, name) = (environment.clone(), "uploads".to_owned());
            self.submit(Command::Volume(VolumeCommand::Destroy {
                environment,
                name,
            }));
            self.submit(scale(1));
        }
    }

    pub fn change_visitors(&mut self) {
        self.has_visitors ^= true;
    }

    pub fn change_load(&mut self) {
        self.load = *self.random.pick(&[None, Some(10), Some(950)]).unwrap();
    }

    /// Waits for as long as one of the time limits of the product.
    pub fn wait(&mut self) {
        let span = self
            .dice()
            .seconds(&[70, 70, 700, 4_000, DAY, 8 * DAY, 40 * DAY]);
        self.note(|| format!("  {span}"));
        self.skip(span);
    }
}
