//! The manifest keys of timers and balancers.
//!
//! The arguments of `key` are the name, the type, an example value and the description. An
//! `ignored` key is accepted but has no effect, such as annotations for a cloud provider.

use super::{Key, Kind, key};

pub(super) const ANNOTATIONS: Key = key(
    "annotations",
    Kind::Anything,
    "[a=b]",
    "annotations for a provider",
)
.ignored();

pub(crate) const TIMER: &[Key] = &[
    ANNOTATIONS,
    key("command", Kind::Command, "./clean", "the command to run").required(),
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
        "minute, hour, day, month and weekday",
    )
    .required(),
    key(
        "timezone",
        Kind::Text,
        "Europe/Berlin",
        "the [time zone](jobs.md#time-zones) of `schedule`",
    )
    .defaults_to("UTC"),
    key(
        "service",
        Kind::Text,
        "www",
        "the service whose code, variables and limits it uses",
    )
    .required(),
];

pub(crate) const BALANCER: &[Key] = &[
    ANNOTATIONS,
    key(
        "ports",
        Kind::Anything,
        "{5000: 3000, 5001: {protocol: UDP, port: 3001}}",
        "for each port of the ingress, the port of the service; or a list of `5000:3000` and `5001:3001/udp`",
    )
    .required(),
    key("service", Kind::Text, "www", "the target service").required(),
    key(
        "whitelist",
        Kind::Networks,
        "10.0.0.0/8",
        "the allowed client networks",
    ),
];

/// The keys of an entry in a service's `nlb` (network load balancer) list. Each entry becomes a
/// balancer.
pub(super) const NLB: &[Key] = &[
    key(
        "allow_cidr",
        Kind::Networks,
        "[192.0.2.0/24]",
        "the allowed client networks; with `scheme: internal`, in addition to the private ones",
    ),
    key(
        "certificate",
        Kind::Text,
        "arn",
        "the certificate for `protocol: tls`",
    )
    .ignored(),
    key(
        "containerPort",
        Kind::Integer(1, 65535),
        "3000",
        "the port of the service",
    )
    .defaults_to("port"),
    key(
        "cross_zone",
        Kind::Flag,
        "true",
        "forward to all zones, which fleet always does",
    )
    .ignored(),
    key(
        "port",
        Kind::Integer(1, 65535),
        "5000",
        "the port of the ingress",
    )
    .required(),
    key(
        "preserve_client_ip",
        Kind::Flag,
        "true",
        "connect from the address of the client",
    )
    .ignored(),
    key(
        "protocol",
        Kind::Choice(&["tcp", "tls"]),
        "tcp",
        "`tls` is an error, because balancers do not terminate TLS",
    )
    .defaults_to("tcp"),
    key(
        "scheme",
        Kind::Choice(&["public", "internal"]),
        "internal",
        "`internal` allows only clients with private or loopback addresses",
    )
    .defaults_to("public"),
];
