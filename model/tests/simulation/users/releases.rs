//! Commands for releases, their frontends and their jobs.

use fleet_model::{
    Command,
    app::autoscaling::Limits,
    command::{CanaryStep, JobCommand, NewSession, Scale, StartEmpty, TimerCommand},
    manifest::Run,
    process::job::{JobOptions, JobSpec, Origin},
};

use crate::{common::service, simulation::dice::Dice};

pub fn activation(dice: &mut Dice<'_>) -> Option<Command> {
    let environment = dice.key.clone();
    let (build, loaded) = (dice.build(), dice.loaded().map(|it| it.name.clone()));
    Some(match dice.roll(16) {
        0..3 => Command::Load {
            environment,
            reference: build?,
        },
        4..9 => Command::Activate {
            environment,
            reference: loaded?,
            now: dice.may_harm && dice.roll(8) == 0,
        },
        9..11 => Command::Activate {
            environment,
            reference: "previous".to_owned(),
            now: false,
        },
        11..14 => Command::Unload {
            environment,
            reference: loaded?,
        },
        3 | 14 => Command::StartEmpty(environment, StartEmpty::Load { reference: build? }),
        _ => Command::Deactivate { environment },
    })
}

pub fn promotion(dice: &mut Dice<'_>) -> Option<Command> {
    let environment = dice.key.clone();
    let (reference, force) = (dice.build().filter(|_| dice.flip()), dice.roll(4) == 0);
    Some(match dice.roll(12) {
        0..3 => Command::Promote {
            environment,
            reference,
            force,
        },
        3..5 => Command::Rollback {
            environment,
            reference: None,
        },
        5..7 => Command::CancelRollout { environment },
        7..9 => Command::Restart {
            environment,
            service: dice.service().filter(|_| dice.flip()),
        },
        9 => Command::StartEmpty(environment, StartEmpty::Promote { reference, force }),
        10 => Command::StartEmpty(environment, StartEmpty::Rollback { reference: None }),
        _ => Command::CreateFrom {
            environment,
            build_from: dice.loaded()?.release.to_string(),
            variables_from: dice.loaded()?.release.to_string(),
        },
    })
}

pub fn canary(dice: &mut Dice<'_>) -> Option<Command> {
    let step = dice.any([CanaryStep::Pause, CanaryStep::Resume, CanaryStep::Complete])?;
    Some(Command::Canary(dice.key.clone(), step))
}

pub fn scale(dice: &mut Dice<'_>) -> Option<Command> {
    let environment = dice.key.clone();
    let limits = dice.state.environments.get(&environment)?.settings.limits;
    let (min, max) = (1 + dice.roll(2), 2 + dice.roll(4));
    Some(match dice.roll(3) {
        0 => Command::SetDesired {
            environment,
            reference: Some(dice.loaded()?.name.clone()),
            count: limits.min + dice.roll(1 + (limits.max - limits.min).min(3)),
        },
        1 => Command::SetLimits {
            environment,
            limits: Limits { min, max },
        },
        _ => Command::Scale(Scale {
            environment,
            service: "web".to_owned(),
            count: None,
            min: Some(min),
            max: Some(max),
            cpu_millicores: None,
            memory_bytes: (max == 5).then_some(u64::from(min) << 26),
        }),
    })
}

pub fn job(dice: &mut Dice<'_>) -> Option<Command> {
    let (state, environment) = (dice.state, dice.key.clone());
    let frontends = state.frontends.values();
    let frontends = frontends.filter(|it| it.loaded.environment == environment);
    let frontend = dice.any(frontends.map(|it| it.id));
    let job = dice.any(state.jobs.active_in(&environment).map(|it| it.id));
    let command = match dice.roll(6) {
        0 => {
            let name = dice.any(state.timers.get(&environment)?.keys())?.clone();
            return Some(Command::Timer(TimerCommand::Run { environment, name }));
        }
        1 => {
            let (process, action) = (frontend?, "exec bash".to_owned());
            return Some(Command::RecordSession(NewSession { process, action }));
        }
        2 => JobCommand::Stop(job.or(frontend.filter(|_| dice.may_harm))?),
        _ => {
            let spec = JobSpec {
                environment,
                service: service(&dice.service()?),
                command: Run::Shell("report".to_owned()),
                origin: Origin::Command {
                    detached: true,
                    terminal: None,
                },
                options: JobOptions {
                    timeout: dice.flip().then(|| dice.seconds(&[1, 60])),
                    ..JobOptions::default()
                },
            };
            JobCommand::Run {
                spec: Box::new(spec),
                release: String::new(),
            }
        }
    };
    Some(Command::Job(Box::new(command)))
}
