//! Conversions: a resource takes the place of a service that runs PostgreSQL
//! (docs/reference/data.md).
//!
//! The manifest keeps the service. Each release that has it, also an older one, gives it no frontend
//! and leads its host names to the resource.

use std::time::Duration;

use fleet_wire::Wire;

use super::{Definition, Password, engine::Engine};
use crate::{
    ids::{FrontendId, ServiceName, VolumeId},
    manifest::{Run, Service},
    process::assignment::{Assignment, HealthCheck},
};

/// The service that a resource has replaced. It is part of the definition, so that snapshots, clones
/// and kept data have it too.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct FormerService {
    #[wire(1)]
    pub name: ServiceName,
    /// The volume that had the data.
    #[wire(2)]
    pub volume: String,
    /// The database that the URL and the tools use in place of `app`.
    #[wire(3)]
    pub database: String,
    /// Set if the app logs in as `app`, like fleet. Only a conversion in progress
    /// needs it, and a resource [follows the release](crate::rules::conversion::password).
    #[wire(4)]
    pub password: Option<Password>,
}

/// A dump of a service is loaded into a new resource.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Conversion {
    #[wire(1)]
    pub definition: Definition,
    /// The conversion fails if another volume takes the place of this one.
    #[wire(2)]
    pub volume: VolumeId,
    /// The frontends of the service from this id on admit no clients. It is set when the new server runs.
    #[wire(3)]
    pub sealed_from: Option<FrontendId>,
}

impl FormerService {
    /// Whether an entry of a manifest is this service. With another volume, it asks for other data.
    pub(crate) fn is(&self, name: &ServiceName, service: &Service) -> bool {
        self.name == *name && service.volumes().any(|(it, _)| it == self.volume)
    }
}

impl Conversion {
    pub(crate) fn is_of(&self, service: &ServiceName) -> bool {
        let former = self.definition.former_service.as_ref();
        former.is_some_and(|it| it.name == *service)
    }

    /// Makes a server listen only on its socket. Its files do not change, so the next frontend admits
    /// clients again.
    pub fn seal(&self, assignment: &mut Assignment) {
        let settings = self.definition.settings.iter();
        let settings = settings.map(|(name, value)| format!("--{name}={value}"));
        let sealed = ["--listen_addresses=", "--default_transaction_read_only=on"];
        let mut argv = vec!["postgres".to_owned()];
        argv.extend(settings.chain(sealed.map(str::to_owned)));
        assignment.command = Some(Run::Argv(argv));
        assignment.health = HealthCheck {
            argv: tool("sealed_ready"),
            interval: Duration::from_secs(1),
            ..Engine::Postgres.readiness()
        };
        (assignment.liveness, assignment.startup) = (None, None);
        (assignment.post_start, assignment.pre_stop) = (None, None);
    }
}

/// Returns the arguments that run the function `do_ACTION` of `conversion.sh`.
#[must_use]
pub fn tool(action: &str) -> Vec<String> {
    let line = format!("{}do_{action}", include_str!("conversion.sh"));
    vec!["bash".into(), "-c".into(), line, "postgres".into()]
}

impl Service {
    /// Returns the volumes in which it seems to keep a database, each with the engine whose protocol
    /// that has. The image alone is no sign, because it also has the client.
    pub(crate) fn databases(&self) -> impl Iterator<Item = (&str, Engine)> {
        let image = self.image.as_deref().unwrap_or_default();
        let is_redis = ["redis", "valkey"].iter().any(|it| image.contains(it));
        let directory = self.runtime.container.variables.get("PGDATA");
        self.written_volumes().filter_map(move |(volume, path)| {
            let mut parents = ["/var/lib/", "/bitnami/"].into_iter();
            let program = parents.find_map(|it| path.strip_prefix(it)?.split('/').next());
            let engine = match program {
                Some("postgresql") => Engine::Postgres,
                Some("mysql" | "mariadb") => Engine::Mysql,
                Some("redis" | "valkey") => Engine::Redis,
                _ if is_redis && path == "/data" => Engine::Redis,
                _ if directory.is_some_and(|it| it.starts_with(path)) => Engine::Postgres,
                _ => return None,
            };
            Some((volume, engine))
        })
    }
}
