//! Environments and the releases loaded into them.

use std::sync::Arc;

use fleet_wire::{Wire, with};
use imbl::{OrdMap, OrdSet};

use crate::{
    Time,
    access::{ALLOW_ALL, RequestLimits},
    certificate::SELF_SIGNED,
    command::{Code, Rejection},
    ids::{AppName, BuildId, EnvironmentKey, EnvironmentName, ReleaseId, ServiceName},
    logs::LogSettings,
    manifest::{Manifest, Resources},
    release::Variables,
    scaling::{Autoscaling, ScalingHistory},
    time::Millis,
};

/// The environment created with an app.
pub const DEFAULT_NAME: &str = "prod";

/// An isolated place for releases of an app, with its variables and settings.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Environment {
    #[wire(1)]
    pub key: EnvironmentKey,
    #[wire(2)]
    pub created: Time,
    #[wire(3)]
    pub updated: Time,
    /// The one release that receives traffic on the environment's own host names.
    #[wire(4)]
    pub active: Option<ReleaseId>,
    #[wire(5)]
    pub previous: Previous,
    /// The variables of the next release.
    #[wire(6)]
    pub variables: Variables,
    /// The release that provides the build of the next release, unless that has a new build.
    #[wire(7)]
    pub newest: Option<ReleaseId>,
    #[wire(8)]
    pub settings: Settings,
    /// The variables whose values are hidden on a terminal. This affects display only.
    #[wire(11)]
    pub masked: OrdSet<Arc<str>>,
    /// The environment is removed once all its releases are unloaded.
    #[wire(9)]
    pub destroying: bool,
    /// Log index of the last change.
    #[wire(10)]
    pub revision: u64,
}

/// The release that was active before. Tables show `Never` and `None` differently.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum Previous {
    /// Nothing was ever active.
    #[wire(1)]
    Never,
    /// The active release is the first one.
    #[wire(2)]
    None,
    #[wire(3)]
    Release(ReleaseId),
}

/// The user's settings of an environment.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Settings {
    #[wire(1)]
    pub whitelist: String,
    #[wire(2)]
    pub certificate: String,
    /// Redirects HTTP to HTTPS, unless the certificate is self-signed.
    #[wire(400, with = with::negated)]
    pub redirect: bool,
    /// Replaces unhealthy frontends. Otherwise they are only removed from routing.
    #[wire(3)]
    pub recycling: bool,
    /// Prevents destroying or deactivating the environment and unloading its active release.
    #[wire(4)]
    pub protected: bool,
    /// The ingress returns 503 with a maintenance page.
    #[wire(5)]
    pub maintenance: bool,
    #[wire(6)]
    pub limits: Limits,
    #[wire(flatten)]
    pub requests: RequestLimits,
    #[wire(7)]
    pub tracked_branches: Vec<String>,
    /// How long requests in flight may delay the stop of a frontend.
    #[wire(8)]
    pub drain: Millis,
    /// The guard period, in which a promoted release is rolled back if it fails. Zero disables it.
    #[wire(9)]
    pub guard: Millis,
    /// The values set with `scale`, which override the manifest.
    #[wire(10)]
    pub scale: OrdMap<ServiceName, Scaling>,
    #[wire(300, with = with::or_default)]
    pub autoscaling: Autoscaling,
    #[wire(1000, with = with::omit_default)]
    pub logs: LogSettings,
}

/// The values set with `scale` for a service. `None` keeps the manifest's or the environment's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Wire)]
pub struct Scaling {
    #[wire(1)]
    pub min: Option<u32>,
    #[wire(2)]
    pub max: Option<u32>,
    /// CPU of each frontend, in thousandths of a core.
    #[wire(3)]
    pub cpu_millicores: Option<u32>,
    /// Memory of each frontend, in bytes.
    #[wire(4)]
    pub memory_bytes: Option<u64>,
}

/// The bounds of the frontend count of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub struct Limits {
    #[wire(1)]
    pub min: u32,
    #[wire(2)]
    pub max: u32,
}

impl Limits {
    /// Returns the nearest count within the bounds. If `min` exceeds `max`, returns `max`.
    #[must_use]
    pub fn clamp(self, count: u32) -> u32 {
        count.max(self.min).min(self.max)
    }
}

/// The default of [`Settings::drain`].
pub const DEFAULT_DRAIN: Millis = Millis::seconds(30);

/// The default of [`Settings::guard`].
pub const DEFAULT_GUARD: Millis = Millis::seconds(30);

/// The maximum count of one service. A larger value is probably a typo.
pub const MAX_FRONTENDS: u32 = 10_000;

impl Settings {
    /// Returns the default settings: 2 to 10 frontends in `prod`, and 2 in other environments.
    #[must_use]
    pub fn initial(name: &EnvironmentName) -> Self {
        let max = if name.as_str() == DEFAULT_NAME { 10 } else { 2 };
        Self {
            whitelist: ALLOW_ALL.to_owned(),
            certificate: SELF_SIGNED.to_owned(),
            redirect: true,
            recycling: false,
            protected: false,
            maintenance: false,
            limits: Limits { min: 2, max },
            requests: RequestLimits::default(),
            tracked_branches: Vec::new(),
            drain: DEFAULT_DRAIN,
            guard: DEFAULT_GUARD,
            scale: OrdMap::new(),
            autoscaling: Autoscaling::default(),
            logs: LogSettings::default(),
        }
    }
}

/// A release that is loaded into an environment and has frontends there.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
#[wire(finish = count_failures)]
pub struct Loaded {
    #[wire(1, with = release_in_key)]
    pub release: ReleaseId,
    #[wire(2)]
    pub build: BuildId,
    /// Its name in this environment, a DNS label: the build's name, with a suffix such as `-2` if
    /// that is taken.
    #[wire(3)]
    pub name: String,
    #[wire(4)]
    pub status: LoadedStatus,
    #[wire(5)]
    pub loaded: Time,
    #[wire(6)]
    pub updated: Time,
    /// When `status` began.
    #[wire(7)]
    pub since: Time,
    #[wire(8)]
    pub manifest: Arc<Manifest>,
    #[wire(9)]
    pub variables: Variables,
    /// The desired count of each service.
    #[wire(10)]
    pub desired: OrdMap<ServiceName, u32>,
    #[wire(11, with = slot_list)]
    pub slots: OrdMap<(ServiceName, u32), Slot>,
    /// The sum of [`Slot::failures`], cached to avoid a scan of `slots`.
    #[wire(skip)]
    pub failures: u32,
    /// For each restarted service: frontends placed before this time must be replaced.
    #[wire(13)]
    pub restarts: OrdMap<ServiceName, Time>,
    /// The scaling history of each service.
    #[wire(300)]
    pub scaling: OrdMap<ServiceName, ScalingHistory>,
    /// Log index of the last change of `status` or `desired`.
    #[wire(12)]
    pub revision: u64,
}

fn count_failures(mut loaded: Loaded) -> fleet_wire::Result<Loaded> {
    let failures = loaded.slots.values().map(|slot| slot.failures);
    loaded.failures = failures.fold(0, u32::saturating_add);
    Ok(loaded)
}

/// In a snapshot, field 1 is the key of the loaded release, which contains the release id.
mod release_in_key {
    use fleet_wire::{Field, Fields, Result, Writer};

    use crate::ids::{LoadedKey, ReleaseId};

    pub(super) fn write(_: &ReleaseId, _: u32, _: &mut Writer) {}

    pub(super) fn read(number: u32, fields: &Fields<'_>) -> Result<ReleaseId> {
        Ok(LoadedKey::read_field(number, fields)?.release)
    }
}

/// Encodes each slot as one message, with the service as field 1 and the number as field 2.
mod slot_list {
    use fleet_wire::{Fields, Raw, Result, Wire, Writer};

    use super::{OrdMap, ServiceName, Slot};

    type Slots = OrdMap<(ServiceName, u32), Slot>;

    pub(super) fn write(slots: &Slots, number: u32, out: &mut Writer) {
        for (key, slot) in slots {
            out.message(number, |out| {
                key.write_fields(out);
                slot.write_fields(out);
            });
        }
    }

    pub(super) fn read(number: u32, fields: &Fields<'_>) -> Result<Slots> {
        let entry = |raw: Raw<'_>| {
            let entry = raw.message()?;
            Ok((
                <(ServiceName, u32)>::read_fields(&entry)?,
                Slot::read_fields(&entry)?,
            ))
        };
        fields.all(number).map(entry).collect()
    }
}

/// The history of a slot across the frontends that occupied it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Slot {
    /// The incarnation of its newest frontend, counted from 1.
    #[wire(3)]
    pub incarnation: u64,
    /// The number of consecutive failures.
    #[wire(4)]
    pub failures: u32,
    #[wire(5)]
    pub last_failure: Option<Failure>,
}

/// The last failure of a frontend in a slot.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Failure {
    #[wire(1)]
    pub at: Time,
    #[wire(2)]
    pub reason: String,
    /// The last lines it wrote.
    #[wire(3)]
    pub output: Vec<String>,
}

/// The status of a loaded release. [`LoadedStatus::may_become`] defines the transitions.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum LoadedStatus {
    #[wire(1)]
    Loading,
    #[wire(2)]
    Running,
    #[wire(3)]
    Activating,
    #[wire(4)]
    Active,
    /// No longer active, but an ingress may still send to it or requests are in flight.
    #[wire(5)]
    Deactivating,
    #[wire(6)]
    Unloading,
    #[wire(7)]
    Failed { reason: String },
}

impl LoadedStatus {
    /// Returns the name that the CLI prints.
    #[must_use]
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Loading => "LOADING",
            Self::Running => "RUNNING",
            Self::Activating => "ACTIVATING",
            Self::Active => "ACTIVE",
            Self::Deactivating => "DEACTIVATING",
            Self::Unloading => "UNLOADING",
            Self::Failed { .. } => "FAILED",
        }
    }

    /// The transition table.
    #[must_use]
    pub fn may_become(&self, next: &Self) -> bool {
        use LoadedStatus::{Activating, Active, Deactivating, Failed, Loading, Running, Unloading};
        matches!(
            (self, next),
            (Loading, Running | Activating | Failed { .. })
                | (Running, Activating | Active)
                | (Activating, Active | Running)
                // A promotion is being rolled back.
                | (Activating, Deactivating)
                | (Active, Deactivating)
                // Activated again while its last requests were still in flight.
                | (Deactivating, Running | Activating | Active)
                // The first release of an environment failed, so there is nothing to roll back to.
                | (Deactivating, Failed { .. })
                | (Failed { .. } | Unloading, Loading | Activating)
                | (Loading | Running | Deactivating | Failed { .. }, Unloading)
        )
    }

    /// Whether its frontends should run.
    #[must_use]
    pub fn wants_frontends(&self) -> bool {
        !matches!(self, Self::Unloading | Self::Failed { .. })
    }
}

impl Loaded {
    /// Returns the bounds of a service's count: from `scale`, else the manifest, else the
    /// environment.
    #[must_use]
    pub fn bounds(&self, service: &ServiceName, settings: &Settings) -> Limits {
        let spec = self.manifest.services.get(service);
        if spec.is_some_and(|service| service.agent) {
            // The number of workers determines the count.
            return Limits {
                min: 0,
                max: MAX_FRONTENDS,
            };
        }
        let own = match spec.and_then(|service| service.scale) {
            Some(scale) => Limits {
                min: scale.min,
                max: scale.max,
            },
            None => settings.limits,
        };
        let manual = settings.scale.get(service).copied().unwrap_or_default();
        let min = manual.min.unwrap_or(own.min);
        Limits {
            min,
            max: manual.max.unwrap_or(own.max).max(min),
        }
    }

    /// Returns the resource limits of each frontend: from `scale`, else the manifest. The CPU value
    /// of `scale` is a limit only if the manifest has a CPU limit.
    #[must_use]
    pub fn limits(&self, service: &ServiceName, settings: &Settings) -> Resources {
        let spec = self.manifest.services.get(service);
        let own = spec.map(|service| service.limits).unwrap_or_default();
        let manual = settings.scale.get(service).copied().unwrap_or_default();
        Resources {
            cpu_millicores: own
                .cpu_millicores
                .map(|cpu| manual.cpu_millicores.unwrap_or(cpu)),
            memory_bytes: manual.memory_bytes.or(own.memory_bytes),
        }
    }

    /// Returns the resource requests of each frontend: from `scale`, else the manifest.
    #[must_use]
    pub fn requests(&self, service: &ServiceName, settings: &Settings) -> Resources {
        let spec = self.manifest.services.get(service);
        let own = spec.map(|service| service.requests).unwrap_or_default();
        let manual = settings.scale.get(service).copied().unwrap_or_default();
        Resources {
            cpu_millicores: manual.cpu_millicores.or(own.cpu_millicores),
            memory_bytes: manual.memory_bytes.or(own.memory_bytes),
        }
    }

    /// Whether a service can be autoscaled: it is not an agent, and its minimum is below its
    /// maximum.
    #[must_use]
    pub fn is_elastic(&self, service: &ServiceName, settings: &Settings) -> bool {
        let Limits { min, max } = self.bounds(service, settings);
        let spec = self.manifest.services.get(service);
        min < max && spec.is_some_and(|service| !service.agent)
    }

    /// Whether the service uses the environment's bounds because its manifest has no `scale`.
    #[must_use]
    pub fn scaled_by_environment(&self, service: &ServiceName) -> bool {
        self.manifest
            .services
            .get(service)
            .is_some_and(|s| s.scale.is_none())
    }
}

/// Rejects names that [`EnvironmentName::parse`] accepts but that are ambiguous on the command
/// line: reserved words and names that look like a commit hash.
pub fn check_name(app: &AppName, name: &EnvironmentName) -> Result<(), Rejection> {
    let text = name.as_str();
    let hex = text.len() >= 7 && text.bytes().all(|b| b.is_ascii_hexdigit());
    let problem = if reserved(text) {
        "is a word of the command language"
    } else if hex {
        "reads as the name of a commit"
    } else {
        return Ok(());
    };
    Err(Rejection::new(
        Code::InvalidName,
        format!("environment name {text:?} {problem}"),
    )
    .hint(format!(
        "choose another: fleet env create {text}-env -a {app}"
    )))
}

fn reserved(name: &str) -> bool {
    RESERVED.binary_search(&name).is_ok()
}

/// Subcommands of `fleet env`, release references, and words reserved for future use. The list is
/// sorted, and the CLI has the same one.
const RESERVED: &[&str] = &[
    "activate",
    "active",
    "all",
    "autoscaling",
    "cache",
    "cancel",
    "cert",
    "clone",
    "create",
    "deactivate",
    "describe",
    "destroy",
    "edit",
    "export",
    "get",
    "guard",
    "healthcheck",
    "help",
    "import",
    "limits",
    "list",
    "load",
    "lock",
    "maintenance",
    "mask",
    "newrelic",
    "nfs",
    "none",
    "previous",
    "promote",
    "protected",
    "recycling",
    "redirect",
    "rename",
    "restart",
    "rollback",
    "scale",
    "sectionio",
    "set",
    "solr",
    "unload",
    "unlock",
    "unset",
    "varnish",
    "wait",
    "whitelist",
    "workers",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_words_are_sorted_for_the_search() {
        assert!(RESERVED.is_sorted());
        assert!(reserved("autoscaling") && !reserved("staging"));
    }
}
