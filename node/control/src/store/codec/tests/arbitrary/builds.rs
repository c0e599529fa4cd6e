//! Generates commands for builds, registries and Git.

use fleet_model::{
    Command,
    command::{BuildReport, BuildStepResult},
    ids::BuildId,
};
use proptest::{collection::vec, option, prelude::*};

use super::{digest, images, node, text};

pub(super) fn command() -> impl Strategy<Value = Command> {
    prop_oneof![
        (build(), 0..40_u64, node()).prop_map(|(build, expected_revision, node)| {
            Command::AssignBuild {
                build,
                expected_revision,
                node,
            }
        }),
        (build(), 0..40_u64, text()).prop_map(|(build, expected_revision, reason)| {
            Command::FailBuild {
                build,
                expected_revision,
                reason,
            }
        }),
        images::registry_command(),
        super::git::command(),
        report().prop_map(Command::ReportBuild),
    ]
}

fn report() -> impl Strategy<Value = BuildReport> {
    let blob = || (0..3_u8, any::<u64>()).prop_map(|(digit, size)| (digest(digit), size));
    let end = prop_oneof![
        Just(BuildStepResult::Images),
        blob().prop_map(|(digest, size)| BuildStepResult::Artefact { digest, size }),
        (text(), vec(text(), 0..3))
            .prop_map(|(reason, output)| BuildStepResult::Failed { reason, output }),
    ];
    (
        build(),
        node(),
        0..3_u32,
        node(),
        option::of(blob()),
        end,
        vec(images::image(), 0..3),
        vec(blob(), 0..3),
    )
        .prop_map(
            |(build, node, attempt, stored_on, log, end, images, layers)| BuildReport {
                build,
                node,
                attempt,
                stored_on,
                log,
                end,
                images,
                layers,
            },
        )
}

/// A build id is derived from the Raft log index of its creation. Uses low indexes, so that some
/// ids refer to existing builds.
fn build() -> impl Strategy<Value = BuildId> {
    (1..40_u64).prop_map(BuildId::from_index)
}
