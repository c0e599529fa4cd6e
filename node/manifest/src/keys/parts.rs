//! The keys of timers and balancers.

use super::{Key, Kind, key};

pub(super) const TIMER: &[Key] = &[
    key(
        "annotations",
        Kind::Anything,
        "[a=b]",
        "annotations for a provider",
    )
    .ignored(),
    key("command", Kind::Run, "./clean", "the command to run").required(),
    key(
        "concurrency",
        Kind::Choice(&["Allow", "Forbid", "Replace"]),
        "Forbid",
        "what to do if the timer is due while its last run is still active; case-insensitive",
    )
    .defaults_to("Allow"),
    key(
        "parallelCount",
        Kind::Integer(1, 100),
        "2",
        "the number of parallel jobs; each gets its own `TIMER_INDEX`",
    )
    .defaults_to("1"),
    key(
        "schedule",
        Kind::Text,
        "'0 3 * * *'",
        "minute, hour, day, month and weekday, in UTC",
    )
    .required(),
    key(
        "service",
        Kind::Text,
        "www",
        "the service whose code, variables and limits it uses",
    )
    .required(),
];

pub(super) const BALANCER: &[Key] = &[
    key(
        "annotations",
        Kind::Anything,
        "[a=b]",
        "annotations for a provider",
    ),
    key(
        "ports",
        Kind::Anything,
        "['5000:3000']",
        "the external port and the port of the service",
    ),
    key("service", Kind::Text, "www", "the target service").required(),
    key(
        "whitelist",
        Kind::Networks,
        "10.0.0.0/8",
        "the allowed client networks",
    ),
];
