//! An entry of `services`.

use std::collections::{BTreeMap, BTreeSet};

use fleet_wire::{Wire, with};

use super::{
    Compute, ContainerOptions, DeclaredVariables, ExternalMetric, Health, Lifetime, Liveness,
    Manifest, NumberTemplates, Port, Run, Scale, Scheme, SecurityContext, ServiceMount, Startup,
    Targets,
};
use crate::{ids::ServiceName, port::TransportPort, time::Millis, written::kept_file};

/// An entry of `services`.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Service {
    /// The command of its frontends. `None` uses that of the image.
    #[wire(flatten, with = inline_command)]
    pub command: Option<Run>,
    /// An image to run instead of the built artefact.
    #[wire(9)]
    pub image: Option<String>,
    /// How the source is built; `None` if the service has an image or no `build` key.
    #[wire(10)]
    pub build: Option<Build>,
    /// A service without a port has no endpoint or network checks, and is healthy while it runs.
    #[wire(4)]
    pub port: Option<Port>,
    /// `ports` and `agent.ports`. They may include the number of `port`.
    #[wire(2200)]
    pub ports: BTreeSet<TransportPort>,
    /// The services whose addresses it gets in variables, such as `API_URL` for `api`. Each of them
    /// has a port.
    #[wire(2201)]
    pub links: BTreeSet<ServiceName>,
    /// The other environments whose containers may connect to it: `APP` or `APP/ENVIRONMENT`.
    #[wire(3300)]
    pub allow: Vec<String>,
    /// Not reachable from outside.
    #[wire(5)]
    pub internal: bool,
    #[wire(6)]
    pub health: Health,
    /// Frontends that fail it are replaced.
    #[wire(11)]
    pub liveness: Option<Liveness>,
    /// Runs until it passes, before any other check.
    #[wire(12)]
    pub startup: Option<Startup>,
    /// `None`: the environment's autoscaling bounds apply.
    #[wire(7)]
    pub scale: Option<Scale>,
    /// The resources reserved for each frontend. They are not a limit.
    #[wire(13, with = with::omit_default)]
    pub requests: Compute,
    /// The resource limits of each frontend.
    #[wire(14, with = with::omit_default)]
    pub limits: Compute,
    /// The autoscaling targets. Percentages refer to `requests`.
    #[wire(15, with = with::omit_default)]
    pub targets: Targets,
    /// The source of a number that the app provides for autoscaling, such as a queue length.
    #[wire(2400)]
    pub external_metric: Option<ExternalMetric>,
    /// `scale.schedule`.
    #[wire(2402)]
    pub minimums: Vec<super::ScheduledMinimum>,
    /// The text of numeric keys such as `scale.memory`, if any of them contains a variable. Empty
    /// after [`Manifest::interpolate`] has substituted the variables.
    #[wire(2401)]
    pub numbers: NumberTemplates,
    /// The bounds of a rolling update.
    #[wire(16, with = with::omit_default)]
    pub deployment: Deployment,
    /// A singleton never runs twice at once: the old frontend stops before the new one starts.
    #[wire(17)]
    pub singleton: bool,
    /// An agent service runs one frontend on each eligible node, like a DaemonSet.
    #[wire(18)]
    pub agent: bool,
    /// Session affinity: the requests of a client go to the same frontend.
    #[wire(19)]
    pub sticky: bool,
    /// An init process reaps orphaned children.
    #[wire(20, with = with::negated)]
    pub init: bool,
    /// `initContainer`: a command that must succeed before each frontend starts its own command.
    #[wire(21)]
    pub init_step: Option<Run>,
    #[wire(flatten)]
    pub lifecycle: Lifecycle,
    #[wire(33, with = with::omit_default)]
    pub runtime: RuntimeOptions,
    /// The time from SIGTERM to SIGKILL.
    #[wire(8)]
    pub termination_grace: Millis,
    /// The maximum time from the removal from the route table to SIGTERM, for requests in flight.
    /// `None` uses the setting of the environment.
    #[wire(24)]
    pub drain: Option<Millis>,
    /// How long the ingress waits for the start of a response.
    #[wire(25)]
    pub timeout: Option<Millis>,
    /// Custom domains, such as `shop.example.org` or `*.example.org`.
    #[wire(26)]
    pub domains: Vec<String>,
    /// The allowed client networks, such as `10.0.0.0/8`. If empty, all clients are allowed.
    #[wire(27)]
    pub whitelist: Vec<String>,
    /// Variables declared for this service alone.
    #[wire(28, with = with::omit_default)]
    pub environment: DeclaredVariables,
    /// The databases and caches that it uses; see [`super::Binding`].
    #[wire(29)]
    pub resources: Vec<String>,
    /// The labels that a node must have.
    #[wire(30)]
    pub node_selector: BTreeMap<String, String>,
    /// The labels of preferred nodes.
    #[wire(31)]
    pub node_affinity: Vec<Affinity>,
    /// The keys that this version does not support, such as `volumes`; see
    /// [`super::Manifest::unsupported`].
    #[wire(32)]
    pub unsupported_keys: BTreeSet<String>,
}

/// Encodes a service's command as a `oneof` with the field numbers 2 and 3 in the service's own
/// message. Every other [`Run`] is a nested message.
mod inline_command {
    use fleet_wire::{Field, Fields, Result, Value, Writer, with::wrapped};

    use super::Run;

    pub(super) fn write(command: &Option<Run>, out: &mut Writer) {
        match command {
            Some(Run::Shell(line)) => line.write_present(2, out),
            Some(Run::Argv(words)) => out.message(3, |out| words.write_field(1, out)),
            None => {}
        }
    }

    pub(super) fn read(fields: &Fields<'_>) -> Result<Option<Run>> {
        let shell = Option::read_field(2, fields)?.map(Run::Shell);
        Ok(wrapped::read(3, fields)?.map(Run::Argv).or(shell))
    }
}

/// How its processes run. Most settings apply only to containers, or only to plain processes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct RuntimeOptions {
    /// Where in the artefact a plain process starts; `None` is the root. Set when the build is
    /// created.
    #[wire(1)]
    pub directory: Option<String>,
    /// `initContainer.image`.
    #[wire(2)]
    pub init_image: Option<String>,
    /// The manifest has its own `health`, which replaces HEALTHCHECK of the image.
    #[wire(3)]
    pub overrides_healthcheck: bool,
    #[wire(4)]
    pub security: SecurityContext,
    /// What is wrong with `securityContext`. Plain processes ignore that key, so it is an error
    /// only for a service with an image.
    #[wire(5)]
    pub security_error: Option<String>,
    /// `privileged: true`. It is cleared for a plain process when the build is created.
    #[wire(2150)]
    pub privileged: bool,
    /// `bufferRequests: false`.
    #[wire(20)]
    pub streams_requests: bool,
    /// The mounts of the service and of its `initContainer`.
    #[wire(2100)]
    pub mounts: Vec<ServiceMount>,
    /// The scheme of the port uses TLS. Version 0.1.0 stored such a scheme without this flag, and
    /// refused to load the release.
    #[wire(2250)]
    pub tls: bool,
    /// Replaces ENTRYPOINT of the image; an empty list removes it.
    #[wire(3100)]
    pub entrypoint: Option<Run>,
    /// `volumeSizes`: bytes, by the name of the volume.
    #[wire(3200)]
    pub volume_sizes: BTreeMap<String, u64>,
    #[wire(3600, with = with::omit_default)]
    pub lifetime: Lifetime,
    #[wire(3601, with = with::omit_default)]
    pub container: ContainerOptions,
    /// The key `cache`.
    #[wire(5800)]
    pub cache: Option<bool>,
}

/// The `build` section of a service.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Build {
    /// The source directory, relative to the manifest.
    #[wire(1)]
    pub path: String,
    /// The Dockerfile, relative to `path`.
    #[wire(2)]
    pub manifest: String,
    /// The build arguments for the Dockerfile or the command.
    #[wire(3)]
    pub args: BTreeMap<String, String>,
    /// Variables that the Dockerfile can mount as secrets.
    #[wire(5)]
    pub secrets: BTreeSet<String>,
    /// The stage of the Dockerfile to build.
    #[wire(6)]
    pub target: Option<String>,
    /// The build step: a command that turns the source into the artefact. `None` uses the source as
    /// it is.
    #[wire(4)]
    pub command: Option<Run>,
}

impl Default for Build {
    fn default() -> Self {
        Self {
            path: ".".to_owned(),
            manifest: "Dockerfile".to_owned(),
            args: BTreeMap::new(),
            secrets: BTreeSet::new(),
            target: None,
            command: None,
        }
    }
}

/// A build step and its service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceStep<'a> {
    pub service: &'a ServiceName,
    pub build: &'a Build,
    pub command: &'a Run,
}

impl Manifest {
    /// Returns the longest time that a service with GPUs may take to become healthy. It is added to
    /// the deadline of a load or rollout.
    pub(crate) fn gpu_start_time(&self) -> Millis {
        let services = self.services.values();
        let with_gpus = services.filter(|service| service.requests.gpus.is_some_and(|n| n > 0));
        let times = with_gpus.map(|service| service.health.start_deadline);
        times.max().unwrap_or(Millis(0))
    }

    /// Returns the build steps, ordered by service name. Services with the same `build` section
    /// share one step, which has the name of the first.
    #[must_use]
    pub fn source_steps(&self) -> Vec<SourceStep<'_>> {
        let mut steps: Vec<SourceStep<'_>> = Vec::new();
        for (service, spec) in &self.services {
            let Some(build) = &spec.build else { continue };
            let Some(command) = &build.command else {
                continue;
            };
            if !steps.iter().any(|step| step.build == build) {
                steps.push(SourceStep {
                    service,
                    build,
                    command,
                });
            }
        }
        steps
    }

    pub(crate) fn is_stateful(&self, service: &ServiceName) -> bool {
        self.services.get(service).is_some_and(Service::is_stateful)
    }

    pub(crate) fn stateful_services(&self) -> impl Iterator<Item = &ServiceName> {
        self.services
            .iter()
            .filter(|(_, it)| it.is_stateful())
            .map(|(name, _)| name)
    }

    /// Whether a service without a check probably accepts connections once it is ready.
    #[must_use]
    pub fn is_server(&self, name: &ServiceName) -> bool {
        let is_awaited = || {
            self.services
                .values()
                .any(|it| it.runtime.lifetime.depends_on.contains_key(name))
        };
        self.services.get(name).is_some_and(|it| {
            !it.agent
                && (it.runtime.container.docker_defaults && !it.ports.is_empty() || is_awaited())
        })
    }
}

/// Bounds of a rolling update, in percent of the desired number of frontends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub struct Deployment {
    /// The minimum of healthy frontends; 0 to 100.
    #[wire(1)]
    pub minimum: u32,
    /// The maximum of old and new frontends together; 100 to 200.
    #[wire(2)]
    pub maximum: u32,
}

impl Deployment {
    /// The default for a service with `agent` or `singleton`, whose frontends must not overlap with
    /// their replacements.
    pub const ONE_AT_A_TIME: Self = Self {
        minimum: 0,
        maximum: 100,
    };
}

impl Default for Deployment {
    fn default() -> Self {
        Self {
            minimum: 50,
            maximum: 200,
        }
    }
}

/// Lifecycle hooks: commands that run for each frontend, with its files and variables.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Lifecycle {
    /// Runs before SIGTERM, within the termination grace period.
    #[wire(22)]
    pub pre_stop: Option<Run>,
    /// Runs as soon as the service's command has started.
    #[wire(23)]
    pub post_start: Option<Run>,
}

/// A node label that placement prefers.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Affinity {
    /// 1 to 100. The weights of all matching labels are summed.
    #[wire(1)]
    pub weight: u32,
    #[wire(2)]
    pub label: String,
    #[wire(3)]
    pub value: String,
}

/// The default of `termination.grace`.
pub const DEFAULT_TERMINATION_GRACE: Millis = Millis::seconds(30);
/// The default in a Compose file.
pub const DOCKER_TERMINATION_GRACE: Millis = Millis::seconds(10);

impl Service {
    /// Returns a service with this command and default settings.
    #[must_use]
    pub fn new(command: Run) -> Self {
        Self {
            command: Some(command),
            ..Self::default()
        }
    }

    /// Whether its node selector matches these labels.
    #[must_use]
    pub fn selects(&self, labels: &BTreeMap<String, String>) -> bool {
        let mut required = self.node_selector.iter();
        required.all(|(label, value)| labels.get(label) == Some(value))
    }

    /// Whether its frontends use HTTP/2.
    #[must_use]
    pub fn uses_http2(&self) -> bool {
        let scheme = self.port.as_ref().map(|port| port.scheme);
        matches!(scheme, Some(Scheme::Grpc | Scheme::SecureGrpc))
    }

    /// Whether the ingress routes to it.
    #[must_use]
    pub fn public(&self) -> bool {
        self.port.is_some() && !self.internal
    }

    #[must_use]
    pub fn is_stateful(&self) -> bool {
        self.runtime.lifetime.stateful == Some(true)
    }

    pub fn make_stateful(&mut self) {
        self.runtime.lifetime.stateful = Some(true);
        self.deployment = Deployment::ONE_AT_A_TIME;
        self.scale.get_or_insert(Scale::ONE);
    }

    /// Whether a frontend must have ended before its replacement is placed.
    pub(crate) fn runs_alone(&self) -> bool {
        self.singleton || self.is_stateful()
    }

    /// Whether a frontend stops before its replacement starts.
    pub(crate) fn stops_first(&self) -> bool {
        self.runs_alone() || self.agent
    }

    /// Whether it has `keepFiles`.
    pub(crate) fn keeps_files(&self) -> bool {
        self.runtime
            .mounts
            .iter()
            .any(|it| kept_file(&it.path).is_some())
    }

    /// Whether a new volume at `path` starts with the files that are there.
    pub(crate) fn fills(&self, path: &str) -> bool {
        let it = &self.runtime.container;
        let is_listed = it.docker_defaults || it.fills_no_volumes || !it.filled_volumes.is_empty();
        !is_listed || it.filled_volumes.contains(path) || kept_file(path).is_some()
    }
}

impl Default for Service {
    fn default() -> Self {
        Self {
            command: None,
            image: None,
            build: None,
            port: None,
            ports: BTreeSet::new(),
            links: BTreeSet::new(),
            allow: Vec::new(),
            internal: false,
            health: Health::default(),
            liveness: None,
            startup: None,
            scale: None,
            requests: Compute::default(),
            limits: Compute::default(),
            targets: Targets::default(),
            external_metric: None,
            minimums: Vec::new(),
            numbers: NumberTemplates::new(),
            deployment: Deployment::default(),
            singleton: false,
            agent: false,
            sticky: false,
            init: true,
            init_step: None,
            lifecycle: Lifecycle::default(),
            runtime: RuntimeOptions::default(),
            termination_grace: DEFAULT_TERMINATION_GRACE,
            drain: None,
            timeout: None,
            domains: Vec::new(),
            whitelist: Vec::new(),
            environment: DeclaredVariables::default(),
            resources: Vec::new(),
            node_selector: BTreeMap::new(),
            node_affinity: Vec::new(),
            unsupported_keys: BTreeSet::new(),
        }
    }
}
