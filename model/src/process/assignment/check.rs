//! The checks that a worker runs against a frontend.

use std::time::Duration;

use fleet_wire::Wire;

/// The check that decides whether a frontend gets requests. A zero duration means the default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct HealthCheck {
    #[wire(1)]
    pub kind: CheckKind,
    /// For [`CheckKind::Http`]: the absolute path, with an optional query.
    #[wire(2)]
    pub path: String,
    /// One of the `ports` of the assignment. `None`: the main port.
    #[wire(2200)]
    pub port: Option<u16>,
    /// HTTP and gRPC checks use TLS, without verifying the certificate.
    #[wire(2250)]
    pub tls: bool,
    #[wire(3)]
    pub interval: Duration,
    #[wire(4)]
    pub timeout: Duration,
    /// A frontend that has not passed the check within this time of its start fails.
    #[wire(5)]
    pub start_deadline: Duration,
    /// For [`CheckKind::Command`]: the command to run in the container or sandbox.
    #[wire(6)]
    pub argv: Vec<String>,
    /// For [`CheckKind::Command`]: this many consecutive failures make the frontend unhealthy.
    #[wire(7)]
    pub retries: u32,
    /// For [`CheckKind::Tcp`]: until its first success, the check also requests `/`, and fails at
    /// the status with which a proxy in the frontend reports that the app is not up yet.
    #[wire(3100)]
    pub awaits_app: bool,
    /// [`CheckKind::Uptime`] first waits a limited time for the container to listen on any port.
    #[wire(3600)]
    pub awaits_listener: bool,
    #[wire(6000)]
    pub home_page: Option<HomePage>,
}

/// What the worker does with the response to `/`, which it requests once the check passes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub enum HomePage {
    #[wire(1)]
    Reported,
    /// Also, the start waits for the response, and fails at a lasting server error.
    #[wire(2)]
    Required,
    /// The status is known. With [`HealthCheck::awaits_app`], the start waits for the response.
    #[wire(3)]
    Awaited,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Wire)]
pub enum CheckKind {
    /// No check: the process is healthy after it has run for a moment.
    #[default]
    #[wire(0)]
    Uptime,
    #[wire(1)]
    Http,
    #[wire(2)]
    Tcp,
    /// `grpc.health.v1.Health/Check` for the whole server.
    #[wire(3)]
    Grpc,
    /// HEALTHCHECK of the image, and a TCP connection if the frontend has a port.
    #[wire(4)]
    Command,
}

/// A startup or liveness check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct RepeatedCheck {
    #[wire(1)]
    pub kind: CheckKind,
    #[wire(2)]
    pub path: String,
    /// One of the `ports` of the assignment. `None`: the main port.
    #[wire(2200)]
    pub port: Option<u16>,
    /// HTTP and gRPC checks use TLS, without verifying the certificate.
    #[wire(2250)]
    pub tls: bool,
    /// The delay before the first check. A liveness check counts it from the success of the startup
    /// check, if there is one.
    #[wire(3)]
    pub grace: Duration,
    #[wire(4)]
    pub interval: Duration,
    #[wire(5)]
    pub timeout: Duration,
    /// The number of consecutive successes that pass the check.
    #[wire(6)]
    pub success_threshold: u32,
    /// The number of consecutive failures that fail the check.
    #[wire(7)]
    pub failure_threshold: u32,
}
