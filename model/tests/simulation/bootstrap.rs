//! What every new cluster and its nodes have, and `State::genesis` lacks.

use fleet_model::{
    Command,
    cluster::network::GATEWAY_CAPABILITY,
    data::{
        mirror::MIRROR_CAPABILITY, resource::engine::COMPRESSION_CAPABILITY,
        volume::COPY_CAPABILITY,
    },
    process::{
        assignment::{
            CONTAINER_OPTIONS_CAPABILITY, PORTS_CAPABILITY, TLS_CHECKS_CAPABILITY,
            VOLUMES_CAPABILITY,
        },
        job::JOBS_CAPABILITY,
    },
    written::WRITTEN_FILES_CAPABILITY,
};

use crate::common::CheckedState;

/// The capabilities that depend only on the version of a node.
pub const CAPABILITIES: [&str; 10] = [
    COMPRESSION_CAPABILITY,
    CONTAINER_OPTIONS_CAPABILITY,
    COPY_CAPABILITY,
    GATEWAY_CAPABILITY,
    JOBS_CAPABILITY,
    MIRROR_CAPABILITY,
    PORTS_CAPABILITY,
    TLS_CHECKS_CAPABILITY,
    VOLUMES_CAPABILITY,
    WRITTEN_FILES_CAPABILITY,
];

/// Gives a cluster without nodes the latest format level and the private network.
pub fn make_current(checked: &mut CheckedState) {
    let now = checked.state.now;
    checked.raise_format_level(now);
    checked.commit(now, Command::MakePrivate).unwrap();
}
