//! The ids under which the supervisor runs processes: the main process of a frontend (`f-17`), its
//! steps (`f-17.init`), and the steps of a build (`b-BUILD-ATTEMPT.STEP`).

use fleet_model::ids::FrontendId;
use fleet_supervisor::ProcessId;

use crate::{build_runtime::BuildKey, launch::Step};

pub(crate) fn process_id(id: FrontendId) -> ProcessId {
    parse_id(&format!("f-{id}"))
}

pub(crate) fn step_id(id: FrontendId, step: Step) -> ProcessId {
    let step = match step {
        Step::Init => "init",
        Step::PostStart => "post-start",
        Step::PreStop => "pre-stop",
    };
    parse_id(&format!("f-{id}.{step}"))
}

/// Returns the id of the health check command of a frontend without a container.
pub(crate) fn check_id(id: FrontendId) -> ProcessId {
    parse_id(&format!("f-{id}.check"))
}

/// Returns the ids of all processes of a frontend but the main one.
pub(crate) fn steps(id: FrontendId) -> impl Iterator<Item = ProcessId> {
    let steps = Step::ALL.map(|step| step_id(id, step));
    steps.into_iter().chain([check_id(id)])
}

/// Returns the ids of all steps of a frontend, followed by that of its main process.
pub(crate) fn all(id: FrontendId) -> impl Iterator<Item = ProcessId> {
    steps(id).chain([process_id(id)])
}

pub(crate) fn build_step_id(key: &BuildKey, number: usize) -> ProcessId {
    parse_id(&format!("b-{key}.{number}"))
}

/// Returns the build that a process is a step of.
pub(crate) fn build_key(id: &ProcessId) -> Option<BuildKey> {
    let (key, _) = id.as_str().strip_prefix("b-")?.split_once('.')?;
    BuildKey::parse(key)
}

fn parse_id(name: &str) -> ProcessId {
    // All callers pass only letters, digits, dashes and a dot.
    ProcessId::parse(name).unwrap_or_else(|error| unreachable!("{error}"))
}

/// Returns the frontend if `id` is its main process.
pub(crate) fn frontend_id(id: &ProcessId) -> Option<FrontendId> {
    let number = id.as_str().strip_prefix("f-")?;
    number.parse().ok().map(FrontendId)
}

/// Returns the frontend if `id` is its main process or one of its steps.
pub(crate) fn owner(id: &ProcessId) -> Option<FrontendId> {
    let number = id.as_str().strip_prefix("f-")?;
    let number = number.split('.').next()?;
    number.parse().ok().map(FrontendId)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_have_an_owner_but_are_not_main_processes() {
        let id = FrontendId(17);
        assert_eq!(frontend_id(&process_id(id)), Some(id));
        assert_eq!(owner(&process_id(id)), Some(id));
        for step in Step::ALL {
            let name = step_id(id, step);
            assert_eq!(
                (frontend_id(&name), owner(&name)),
                (None, Some(id)),
                "{name}"
            );
        }
        assert_eq!(owner(&parse_id("ingress-3")), None);
    }

    #[test]
    fn steps_of_builds_belong_to_no_frontend() {
        let key = BuildKey {
            build: fleet_model::ids::BuildId::from_index(3),
            attempt: 2,
        };
        let name = build_step_id(&key, 11);
        assert_eq!((build_key(&name), owner(&name)), (Some(key), None));
        assert_eq!(build_key(&process_id(FrontendId(17))), None);
    }
}
