//! The keys of `securityContext`. They are checked apart from the rest of the manifest, because a
//! service that runs without a container ignores the section and accepts any value.
//!
//! The arguments of `key` are the name, the type, an example value and the description.

use super::{Key, Kind, key};

/// The user namespace of a container has 65,536 ids.
const ID: Kind = Kind::Integer(0, 65_535);
const PROFILE: Kind = Kind::Choice(&["RuntimeDefault", "Unconfined"]);

pub(crate) const SECURITY: &[Key] = &[
    key(
        "allowPrivilegeEscalation",
        Kind::Flag,
        "false",
        "whether set-user-id programs gain privileges",
    ),
    key(
        "capabilities",
        Kind::Section(CAPABILITIES),
        "{drop: [ALL]}",
        "changes to the default set",
    ),
    key(
        "readOnlyRootFilesystem",
        Kind::Flag,
        "true",
        "the root is read-only",
    ),
    key("runAsGroup", ID, "1000", "overrides the group of USER"),
    key("runAsNonRoot", Kind::Flag, "true", "refuse to run as root"),
    key("runAsUser", ID, "1000", "overrides USER"),
    key(
        "seccompProfile",
        Kind::ShortOrSection(&PROFILE, SECCOMP),
        "Unconfined",
        "the system call filter",
    ),
];

const CAPABILITIES: &[Key] = &[
    key("add", Kind::Texts, "[NET_RAW]", "capabilities to add"),
    key("drop", Kind::Texts, "[ALL]", "capabilities to drop"),
];

const SECCOMP: &[Key] = &[key("type", PROFILE, "Unconfined", "as in Kubernetes")];
