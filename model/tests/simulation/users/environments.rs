//! Commands that create, configure and destroy apps and environments.

use fleet_model::{
    Command,
    app::autoscaling::PolicyKind,
    command::{
        AutoscalingChange, EnvironmentOptions, LogChange, MoveBalancerPort, Setting,
        SnapshotCommand, SqlScriptChange, TargetsChange, VariableChange,
    },
    data::{
        resource::{Password, archive::Moment},
        sql_script::SqlScript,
    },
    ids::{AppName, EnvironmentName},
    port::TransportPort,
    rules::cloning::{NewClone, Origin},
    status::export::{self, Data},
    traffic::purge::Purge,
};

use crate::simulation::{app::control_node, dice::Dice};

const APPS: [&str; 3] = ["shop", "store", "blog"];

pub fn variables(dice: &mut Dice<'_>) -> Option<Command> {
    let names = dice.word::<&str>(&["N", "STORE POSTGRES_PASSWORD"]);
    let value = dice.state.index.to_string();
    let change = VariableChange {
        set: names
            .split(' ')
            .map(|it| (it.into(), value.as_str().into()))
            .collect(),
        ..VariableChange::default()
    };
    let environment = dice.key.clone();
    Some(Command::SetVariables {
        environment,
        change,
    })
}

pub fn setting(dice: &mut Dice<'_>) -> Option<Command> {
    let (environment, on) = (dice.key.clone(), dice.roll(3) == 0);
    Some(match dice.roll(14) {
        0 => Command::Set(Setting::Protected(environment, on)),
        1 => Command::Set(Setting::Recycling(environment, on)),
        2 => Command::Set(Setting::Maintenance(environment, on)),
        3 => Command::Set(Setting::Guard(environment, dice.seconds(&[0, 10, 60]))),
        4 => Command::Set(Setting::Drain(environment, dice.seconds(&[5, 30]))),
        5 => Command::Set(Setting::Nfs(environment, on)),
        6 => Command::Set(Setting::SleepAfter(environment, dice.seconds(&[60, 600]))),
        7 => Command::Set(Setting::SignIn(
            environment,
            on.then(|| Password::from_random([1; 16])),
        )),
        8 => Command::SetMasked {
            environment,
            set: ["N".into()].into(),
            unset: [].into(),
        },
        9 => Command::SetConfig {
            environment,
            id: "settings".to_owned(),
            content: on.then(|| "b".into()),
        },
        10 => Command::MoveBalancerPort(MoveBalancerPort {
            from: TransportPort::tcp(
                *dice.any(
                    dice.state
                        .environments
                        .get(&environment)?
                        .balancer_ports
                        .values(),
                )?,
            ),
            environment,
            to: 5_000 + dice.roll(3) as u16,
        }),
        11 => Command::Set(Setting::Cache(environment, !on)),
        12 => Command::Set(Setting::Purge(
            environment,
            Vec::from_iter(Purge::tag("a").ok().filter(|_| on)),
        )),
        _ => Command::Logs(Box::new(LogChange {
            environment,
            keep: Some(dice.seconds(&[3_600, 86_400])),
            size: None,
            syslog: None,
            otlp: None,
            delete_release: dice.loaded().filter(|_| on).map(|it| it.release.clone()),
        })),
    })
}

pub fn autoscaling(dice: &mut Dice<'_>) -> Option<Command> {
    let change = match dice.roll(6) {
        0 => AutoscalingChange::Thresholds {
            down_percent: 20,
            up_percent: 60,
        },
        1 => AutoscalingChange::Rates {
            remove: 1,
            add_percent: 50,
        },
        2 => AutoscalingChange::GracePeriod(dice.seconds(&[60, 300])),
        3 => AutoscalingChange::Policy(dice.any([PolicyKind::Step, PolicyKind::Target])?),
        4 => AutoscalingChange::Cooldown(dice.seconds(&[60, 300])),
        _ => AutoscalingChange::Targets(TargetsChange {
            cpu_percent: Some(Some(50 + dice.roll(40))),
            ..TargetsChange::default()
        }),
    };
    let environment = dice.key.clone();
    Some(Command::SetAutoscaling {
        environment,
        change,
    })
}

pub fn lifecycle(dice: &mut Dice<'_>) -> Option<Command> {
    let (app, environment) = (dice.app(), dice.key.clone());
    let (name, options) = (dice.word(&["staging", "qa"]), EnvironmentOptions::default());
    Some(match dice.roll(20) {
        _ if dice.state.apps.is_empty() => Command::CreateApp {
            name: dice.word(&APPS),
        },
        0..2 => Command::CreateEnvironment { app, name, options },
        9..11 => return import(dice),
        2..9 => {
            let origin = Origin {
                environment: Some(environment.name),
                no_volumes: dice.roll(4) == 0,
                at: (dice.roll(6) == 0).then_some(Moment::Latest),
                ..Origin::default()
            };
            let clone = NewClone {
                app,
                name,
                origin,
                scripts: None,
                base_url: String::new(),
            };
            Command::CloneEnvironment {
                clone: Box::new(clone),
                options,
            }
        }
        11..15 => Command::DestroyEnvironment { environment },
        15..17 => SnapshotCommand::DestroyEnvironment(environment).into(),
        17 | 18 => Command::DeleteApp { app },
        _ => SnapshotCommand::DeleteApp(app).into(),
    })
}

/// Imports an export of the same cluster, because the ledger knows only its snapshots.
fn import(dice: &mut Dice<'_>) -> Option<Command> {
    let (state, key) = (dice.state, dice.key.clone());
    let export = match dice.any(state.snapshots_of(&key).filter(|it| it.is_usable())) {
        Some(it) => export::of_environment(state, &key, Data::Snapshot(it.name.as_str()), true),
        None => export::of_build(dice.any(state.builds.values().filter(|it| it.app == key.app))?),
    };
    let mut import = export.ok()?.import;
    let build = &mut import.build;
    build.stored_on = control_node(state)?;
    match import.environment {
        None => build.environment = Some(key.name),
        Some(_) if dice.flip() => build.app = AppName::parse(dice.word(&APPS)).ok()?,
        Some(_) => build.environment = EnvironmentName::parse(dice.word(&["staging", "qa"])).ok(),
    }
    Some(Command::Import(Box::new(import)))
}

pub fn app(dice: &mut Dice<'_>) -> Option<Command> {
    let (app, name) = (dice.app(), dice.word(&APPS));
    Some(match dice.roll(10) {
        0 => Command::CreateApp { name },
        1 => Command::CreateOwnApp(name, dice.any(dice.state.team.users.keys())?.clone()),
        2 | 3 => Command::RenameApp(app, name),
        4 => Command::SetLocked {
            app,
            on: dice.flip(),
        },
        5 => Command::SetDefaultEnvironment {
            environment: dice.key.clone(),
        },
        6 => Command::DestroyBuild {
            app,
            reference: dice.build()?,
        },
        7 => {
            let name = dice
                .any(dice.state.apps.get(&app)?.sql_scripts.keys())?
                .clone();
            Command::SqlScript(app, SqlScriptChange::Remove { name })
        }
        _ => {
            let text = "DELETE FROM users".into();
            Command::SqlScript(
                app,
                SqlScriptChange::Save(SqlScript {
                    name,
                    resource: None,
                    text,
                }),
            )
        }
    })
}
