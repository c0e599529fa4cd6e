//! The keys of health, liveness and startup checks.
//!
//! The arguments of `key` are the name, the type, an example value and the description.

use super::{HOUR, Key, Kind, key};

const SECONDS: Kind = Kind::Integer(1, HOUR);
const PORT: Kind = Kind::ShortOrSection(&Kind::Port, super::port::PORT);
const PORT_KEY: Key = key(
    "port",
    PORT,
    "3000",
    "the port to check; it need not be in `ports`",
)
.defaults_to("the service's port");

pub(super) const HEALTH: &[Key] = &[
    key(
        "command",
        Kind::Command,
        "[pg_isready]",
        "a command in the frontend that exits with 0 if it is healthy; `/bin/sh -c` runs a string",
    ),
    key(
        "disable",
        Kind::Flag,
        "true",
        "only check that the port accepts a TCP connection",
    )
    .defaults_to("false"),
    key(
        "grace",
        SECONDS,
        "20",
        "seconds in which a new frontend must become healthy; otherwise it counts as failed; \
         in `convox.yml`, they are added to the default",
    )
    .zero_means_default()
    .defaults_to("60; 2100 with `scale.gpu` and without `startupProbe`"),
    key("interval", SECONDS, "2", "seconds between checks")
        .zero_means_default()
        .defaults_to("5"),
    key(
        "path",
        Kind::Path,
        "/health",
        "the path to request; a status from 200 to 399 is healthy",
    )
    .defaults_to("/"),
    PORT_KEY,
    key(
        "retries",
        THRESHOLD,
        "5",
        "consecutive failures of `command` after which the frontend is unhealthy",
    )
    .defaults_to("3"),
    key("timeout", SECONDS, "1", "seconds to wait for a response")
        .zero_means_default()
        .defaults_to("interval − 1, at least 1"),
];

const THRESHOLD: Kind = Kind::Integer(1, 1000);
const GRACE: Kind = Kind::Integer(0, HOUR);

pub(super) const LIVENESS: &[Key] = &[
    key(
        "failureThreshold",
        THRESHOLD,
        "5",
        "consecutive failures after which the frontend is stopped and replaced",
    )
    .defaults_to("3"),
    key("failure", THRESHOLD, "5", "alias of `failureThreshold`"),
    key(
        "grace",
        GRACE,
        "30",
        "seconds from the start, or from a successful startup check, to the first check",
    )
    .defaults_to("10"),
    key("interval", SECONDS, "10", "seconds between checks").defaults_to("5"),
    key(
        "path",
        Kind::Path,
        "/alive",
        "the path to request; a status from 200 to 399 is a success",
    )
    .required(),
    PORT_KEY,
    key(
        "successThreshold",
        THRESHOLD,
        "1",
        "consecutive successes after which the check passes",
    )
    .defaults_to("1"),
    key("success", THRESHOLD, "1", "alias of `successThreshold`"),
    key("timeout", SECONDS, "3", "seconds to wait for a response").defaults_to("5"),
];

const AS_LIVENESS: &str = "as `liveness`";

pub(super) const STARTUP: &[Key] = &[
    key(
        "failureThreshold",
        THRESHOLD,
        "30",
        "consecutive failures after which the frontend counts as failed",
    )
    .defaults_to(AS_LIVENESS),
    key("failure", THRESHOLD, "30", "alias of `failureThreshold`"),
    key(
        "grace",
        GRACE,
        "2",
        "seconds from the start to the first check",
    )
    .defaults_to(AS_LIVENESS),
    key("interval", SECONDS, "1", "seconds between checks").defaults_to(AS_LIVENESS),
    key(
        "path",
        Kind::Path,
        "/started",
        "the path to request; a status from 200 to 399 is a success",
    )
    .defaults_to("a TCP connection to the port"),
    PORT_KEY,
    key(
        "successThreshold",
        THRESHOLD,
        "1",
        "consecutive successes after which the frontend counts as started",
    )
    .defaults_to(AS_LIVENESS),
    key("success", THRESHOLD, "1", "alias of `successThreshold`"),
    key(
        "tcpSocketPort",
        PORT,
        "3000",
        "the port to connect to instead of requesting a path",
    ),
    key("timeout", SECONDS, "3", "seconds to wait for a response").defaults_to(AS_LIVENESS),
];
