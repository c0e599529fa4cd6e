//! Generates the commands of the planner, as opposed to those of users.

use super::*;

pub(super) fn command() -> impl Strategy<Value = Command> {
    let placement = (loaded(), service_name(), 0..4_u32, node(), 0..40_u64).prop_map(
        |(loaded, service, slot, node, expected_revision)| Placement {
            loaded,
            service,
            slot,
            node,
            expected_revision,
        },
    );
    let action = prop_oneof![
        text().prop_map(|why| Action::Withdraw { why }),
        text().prop_map(|why| Action::Stop { why }),
        Just(Action::Forget),
    ];
    let step =
        (frontend(), 0..40_u64, action).prop_map(|(frontend, expected_revision, action)| Step {
            frontend,
            expected_revision,
            action,
        });
    let verdict = prop_oneof![
        Just(LoadResult::Running),
        Just(LoadResult::Gone),
        text().prop_map(|reason| LoadResult::Failed { reason }),
    ];
    let advance = prop_oneof![
        Just(Advance::Switch),
        Just(Advance::Confirmed),
        Just(Advance::Drained),
        text().prop_map(|reason| Advance::Fail { reason }),
        Just(Advance::RollingStep),
        Just(Advance::Replaced),
        Just(Advance::GuardPeriodEnded),
        text().prop_map(|reason| Advance::Revert { reason }),
        Just(Advance::Reverted),
    ];
    prop_oneof![
        vec(placement, 0..4).prop_map(Command::Place),
        vec(step, 0..4).prop_map(Command::Step),
        (loaded(), 0..40_u64, verdict).prop_map(|(loaded, expected_revision, verdict)| {
            Command::SettleLoaded {
                loaded,
                expected_revision,
                verdict,
            }
        }),
        (key(), 0..40_u64, 0..40_u64, advance).prop_map(
            |(environment, id, expected_revision, step)| {
                Command::AdvanceRollout {
                    environment,
                    rollout: RolloutId(id),
                    expected_revision,
                    step,
                }
            }
        ),
        (loaded(), 0..40_u64, service_name(), 0..6_u32).prop_map(
            |(loaded, expected_revision, service, count)| Command::Recount {
                loaded,
                expected_revision,
                service,
                count,
            }
        ),
        (loaded(), service_name(), any::<u64>()).prop_map(|(key, service, bytes)| {
            Command::RecordMemory(vec![fleet_model::command::Measurement::Service(
                key, service, bytes,
            )])
        }),
        nodes::cluster_command(),
        scaling::rescale(),
        (key(), 0..40_u64).prop_map(|(environment, expected_revision)| {
            Command::RemoveEnvironment {
                environment,
                expected_revision,
            }
        }),
    ]
}
