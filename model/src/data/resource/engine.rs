//! What each type of resource runs: its image, its port, and the commands of its server and tools.
//!
//! Each engine has a shell script in `engine/`, which works in the official image and, without a
//! container, with the distribution packages installed on a node. The script is passed in an
//! environment variable, so that the arguments stay short.
//!
//! A server keeps its start script and its check until it restarts. Tools get the current script with
//! each call, so they must work beside a server of any earlier version.

mod tools;

use std::{collections::BTreeMap, time::Duration};

use strum::IntoStaticStr;

pub use self::tools::{StandbyTool, Tool, archive_tool, current_tools};
use crate::{
    cluster::node::Node,
    manifest::Run,
    process::assignment::{CheckKind, HealthCheck},
};

/// The path of a resource's volume. It is not the data directory of any image, because those differ
/// between versions. The scripts find the volume through `FLEET_MOUNT_RESOURCE`, a variable that
/// the node names after this path.
pub const DATA_PATH: &str = "/resource";

/// The time between SIGTERM and SIGKILL, in which a server writes its last checkpoint.
pub const TERMINATION_GRACE: Duration = Duration::from_secs(60);

/// A type of resource that fleet can set up, check and dump. A resource of any other type runs its
/// image unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum Engine {
    Postgres,
    Postgis,
    Mysql,
    Mariadb,
    Redis,
    Valkey,
    Memcached,
}

/// Where the programs of an engine come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Runtime<'a> {
    Image,
    /// The packages of the node. Without a `version`, the newest installed one is used.
    Packages {
        version: Option<&'a str>,
    },
}

/// The configuration of one server.
pub struct Server<'a> {
    /// Empty if clients need none.
    pub password: &'a str,
    pub memory_bytes: Option<u64>,
    /// The enforced size of its volume.
    pub volume_bytes: Option<u64>,
    pub settings: &'a BTreeMap<String, String>,
}

impl Engine {
    pub const ALL: [Self; 7] = [
        Self::Postgres,
        Self::Postgis,
        Self::Mysql,
        Self::Mariadb,
        Self::Redis,
        Self::Valkey,
        Self::Memcached,
    ];

    /// Returns the engine for `type` in a manifest.
    #[must_use]
    pub fn named(kind: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|engine| engine.name() == kind)
    }

    /// Like [`Self::named`]. `valkey` with an `image` of its own is a custom type, as in 0.2.0.
    #[must_use]
    pub fn of(kind: &str, has_own_image: bool) -> Option<Self> {
        Self::named(kind).filter(|engine| *engine != Self::Valkey || !has_own_image)
    }

    #[must_use]
    pub fn is_postgres(self) -> bool {
        matches!(self, Self::Postgres | Self::Postgis)
    }

    #[must_use]
    pub fn is_redis(self) -> bool {
        matches!(self, Self::Redis | Self::Valkey)
    }

    #[must_use]
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Returns the reference of the official image. The default versions must not change: a
    /// manifest without a version would get a server that cannot read its data.
    #[must_use]
    pub fn image(self, version: Option<&str>) -> String {
        let (repository, default) = match self {
            Self::Postgres => ("postgres", "17"),
            Self::Postgis => ("postgis/postgis", "17-3.5"),
            Self::Mysql => ("mysql", "8.4"),
            Self::Mariadb => ("mariadb", "11.4"),
            Self::Redis => ("redis", "7.2"),
            Self::Valkey => ("valkey/valkey", "8.1"),
            Self::Memcached => ("memcached", "1.6"),
        };
        let version = version.unwrap_or(default);
        // The tags of PostGIS name both versions, and not every pair exists.
        let postgis = match version.parse::<u8>() {
            _ if self != Self::Postgis => "",
            Ok(10) => "-3.2",
            Ok(11) => "-3.3",
            Ok(12) => "-3.4",
            Ok(13..=17) => "-3.5",
            Ok(18..) => "-3.6",
            _ => "",
        };
        format!("{repository}:{version}{postgis}")
    }

    /// The standard port. The server listens on `PORT`, which in a container is this one.
    #[must_use]
    pub fn port(self) -> u16 {
        match self {
            Self::Postgres | Self::Postgis => 5432,
            Self::Mysql | Self::Mariadb => 3306,
            Self::Redis | Self::Valkey => 6379,
            Self::Memcached => 11211,
        }
    }

    /// Whether it needs a volume at [`DATA_PATH`].
    #[must_use]
    pub fn keeps_data(self) -> bool {
        self != Self::Memcached
    }

    #[must_use]
    pub fn is_sql(self) -> bool {
        !matches!(self, Self::Redis | Self::Valkey | Self::Memcached)
    }

    /// Returns the URL that services get in a variable, such as `MY_DB_URL` for the resource
    /// `my-db`. `address` is `host:port`, and `password` must need no escaping.
    #[must_use]
    pub fn url(self, address: &str, password: &str) -> String {
        match self {
            Self::Postgres | Self::Postgis => {
                format!("postgres://app:{password}@{address}/app?sslmode=disable")
            }
            Self::Mysql | Self::Mariadb => format!("mysql://root:{password}@{address}/app"),
            Self::Redis | Self::Valkey if password.is_empty() => format!("redis://{address}"),
            Self::Redis | Self::Valkey => format!("redis://:{password}@{address}"),
            Self::Memcached => format!("memcached://{address}"),
        }
    }

    /// Returns the variables that the server, its check and its tools need.
    #[must_use]
    pub fn variables(self, runtime: Runtime<'_>, server: &Server<'_>) -> BTreeMap<String, String> {
        let (runtime, version) = match runtime {
            Runtime::Image => ("image", ""),
            Runtime::Packages { version } => (
                "packages",
                version.map_or("", |version| self.series(version)),
            ),
        };
        let memory = server.memory_bytes.map(|bytes| (bytes >> 20).to_string());
        let volume_size = server.volume_bytes.map(|bytes| (bytes >> 20).to_string());
        let settings = server.settings.iter();
        let settings = Vec::from_iter(settings.map(|(name, value)| format!("{name} {value}")));
        let variables = [
            ("FLEET_RUNTIME", runtime),
            ("FLEET_PACKAGE_VERSION", version),
            ("FLEET_PASSWORD", server.password),
            ("FLEET_MEMORY", &memory.unwrap_or_default()),
            ("FLEET_VOLUME_SIZE", &volume_size.unwrap_or_default()),
            ("FLEET_SETTINGS", &settings.join("\n")),
        ];
        let mut all = self.code();
        all.extend(variables.map(|(name, value)| (name.into(), value.into())));
        all
    }

    fn code(self) -> BTreeMap<String, String> {
        let adapter = match self {
            Self::Postgres | Self::Postgis => include_str!("engine/postgres.awk"),
            Self::Mysql | Self::Mariadb => include_str!("engine/mysql.awk"),
            Self::Redis | Self::Valkey | Self::Memcached => "",
        };
        let code = [("FLEET_SCRIPT", self.script()), ("FLEET_ADAPTER", adapter)];
        code.map(|(name, value)| (name.into(), value.into())).into()
    }

    /// Whether fleet needs a setting of the server to keep its value.
    #[must_use]
    pub fn reserves(self, setting: &str) -> bool {
        let reserved = match self {
            Self::Postgres | Self::Postgis => "listen-addresses data-directory hba-file",
            Self::Mysql | Self::Mariadb => "bind-address datadir socket skip-networking",
            Self::Redis | Self::Valkey => {
                "bind dir requirepass appendonly appenddirname appendfilename dbfilename \
                 protected-mode enable-debug-command daemonize"
            }
            Self::Memcached => "listen daemon",
        };
        let setting = setting.to_ascii_lowercase().replace('_', "-");
        setting == "port" || reserved.split(' ').any(|name| name == setting)
    }

    /// Returns the command of the server. It initialises the volume if that is empty.
    #[must_use]
    pub fn command(self) -> Run {
        Run::Argv(self.call("serve"))
    }

    /// Returns the check that passes when the server answers queries.
    #[must_use]
    pub fn readiness(self) -> HealthCheck {
        let (kind, argv) = match self {
            Self::Memcached => (CheckKind::Tcp, Vec::new()),
            _ => (CheckKind::Command, self.call("ready")),
        };
        HealthCheck {
            kind,
            argv,
            interval: Duration::from_secs(10),
            timeout: Duration::from_secs(10),
            // Recovery after a crash can take long, and a restart would only repeat it.
            start_deadline: Duration::from_secs(3600),
            retries: 3,
            ..HealthCheck::default()
        }
    }

    /// Returns the variable in which the official image, and each that is based on it, has the version.
    pub(crate) fn version_variable(self) -> &'static str {
        match self {
            Self::Postgres | Self::Postgis => "PG_MAJOR",
            Self::Mysql => "MYSQL_VERSION",
            Self::Mariadb => "MARIADB_VERSION",
            Self::Redis => "REDIS_VERSION",
            Self::Valkey => "VALKEY_VERSION",
            Self::Memcached => "MEMCACHED_VERSION",
        }
    }

    /// Returns the name of the capability that a node reports if it has the engine's packages. The
    /// capability's `detail` lists their versions, separated by `", "`.
    #[must_use]
    pub fn packages_capability(self) -> &'static str {
        match self {
            Self::Postgres => "postgres packages",
            Self::Postgis => "postgis packages",
            Self::Mysql => "mysql packages",
            Self::Mariadb => "mariadb packages",
            Self::Redis => "redis packages",
            Self::Valkey => "valkey packages",
            Self::Memcached => "memcached packages",
        }
    }

    /// Whether `node` has the packages, in the series of `version` if there is one.
    #[must_use]
    pub fn is_installed(self, node: &Node, version: Option<&str>) -> bool {
        let capability = node.capability(self.packages_capability());
        capability.is_some_and(|found| found.enforced && self.has_version(&found.detail, version))
    }

    /// Whether the packages of `node` can open data that any of the packages of `writer` has
    /// written. PostgreSQL needs the same major version, and the others one that is not older.
    pub(crate) fn packages_open_data_of(self, node: &Node, writer: &Node) -> bool {
        let installed = |node: &Node| -> Vec<Vec<u32>> {
            let found = node.capability(self.packages_capability()).into_iter();
            let versions = found.flat_map(|found| found.detail.split(", "));
            let numbers = |version| self.series(version).split('.').flat_map(str::parse);
            versions.map(|version| numbers(version).collect()).collect()
        };
        let (offered, needed) = (installed(node), installed(writer));
        match self {
            Self::Postgres | Self::Postgis => needed.iter().all(|it| offered.contains(it)),
            _ => offered.iter().max() >= needed.iter().max(),
        }
    }

    fn has_version(self, installed: &str, version: Option<&str>) -> bool {
        let series = version.map_or("", |version| self.series(version));
        installed.split(", ").any(|installed| {
            let rest = installed.strip_prefix(series);
            series.is_empty() || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        })
    }

    /// Returns the part of a version or image tag that selects the format of the data: `14` for
    /// PostgreSQL `14.2-alpine`, and `8.0` for MySQL `8.0.36`. It is empty for a tag such as
    /// `latest`.
    #[must_use]
    pub fn series(self, version: &str) -> &str {
        let end = version.find(|c: char| !c.is_ascii_digit() && c != '.');
        let numbers = &version[..end.unwrap_or(version.len())];
        let parts = match self {
            // Before version 10, a major version of PostgreSQL had two numbers.
            Self::Postgres | Self::Postgis if !numbers.starts_with("9.") => 1,
            _ => 2,
        };
        let dot = numbers.match_indices('.').nth(parts - 1);
        dot.map_or(numbers, |(index, _)| &numbers[..index])
    }

    fn script(self) -> &'static str {
        match self {
            Self::Postgres | Self::Postgis => concat!(
                include_str!("engine/common.sh"),
                include_str!("engine/postgres.sh"),
                include_str!("engine/postgres-shared.sh"),
                include_str!("engine/postgres-standby.sh")
            ),
            Self::Mysql | Self::Mariadb => concat!(
                include_str!("engine/common.sh"),
                include_str!("engine/mysql.sh"),
                include_str!("engine/mariadb-standby.sh")
            ),
            Self::Redis | Self::Valkey => concat!(
                include_str!("engine/common.sh"),
                include_str!("engine/redis.sh")
            ),
            Self::Memcached => concat!(
                include_str!("engine/common.sh"),
                include_str!("engine/memcached.sh")
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::interpolated;

    #[test]
    fn a_version_selects_the_packages_of_its_series() {
        for (engine, installed, version, offered) in [
            (Engine::Postgres, "15, 16", None, true),
            (Engine::Postgres, "15, 16", Some("16.2-alpine"), true),
            (Engine::Postgres, "15, 16", Some("latest"), true),
            (Engine::Postgres, "15, 16", Some("1"), false),
            (Engine::Postgres, "9.5", Some("9.6.24"), false),
            (Engine::Postgis, "15", Some("15-3.3"), true),
            (Engine::Mariadb, "10.11.6", Some("10.11.2"), true),
            (Engine::Mariadb, "10.11.6", Some("10.1"), false),
            (Engine::Redis, "7.0.15", Some("7"), true),
            (Engine::Redis, "7.0.15", Some("7.2"), false),
        ] {
            assert_eq!(
                engine.has_version(installed, version),
                offered,
                "{version:?}"
            );
        }
    }

    #[test]
    fn a_plain_version_of_postgis_is_that_of_postgresql() {
        for (version, tag) in [("16", "16-3.5"), ("18", "18-3.6"), ("16-3.4", "16-3.4")] {
            let image = Engine::Postgis.image(Some(version));
            assert_eq!(image, format!("postgis/postgis:{tag}"));
        }
        assert_eq!(Engine::Postgres.image(Some("16")), "postgres:16");
    }

    #[test]
    fn every_tool_gets_the_current_script_and_other_commands_do_not() {
        let engine = Engine::Postgres;
        for argv in [
            engine.tool(Tool::Dump),
            engine.tool(Tool::Import),
            engine.inspection(),
            engine.metric_query("SELECT 1"),
            Some(archive_tool("analyze", &[])),
            Some(crate::data::resource::conversion::tool("finish")),
        ] {
            let argv = argv.expect("a tool");
            let code = current_tools(&argv).expect("its code");
            assert_eq!(code["FLEET_SCRIPT"], engine.script());
            let bytes: usize = argv.iter().chain(code.values()).map(String::len).sum();
            assert!(bytes < 56 << 10, "workers refuse a command over 64 KiB");
        }
        let other = ["sh", "-c", "id $0", "postgres"].map(String::from);
        assert_eq!(current_tools(&other), None);
    }

    #[test]
    fn each_command_has_a_script_function_and_survives_interpolation() {
        use Tool::{Console, Dump, Export, Import, Restore, Sql};
        for engine in Engine::ALL {
            let tools = [Console, Sql, Export, Import, Dump, Restore].map(|tool| engine.tool(tool));
            let check = Some(engine.readiness().argv).filter(|argv| !argv.is_empty());
            for argv in tools
                .into_iter()
                .chain([check, Some(engine.call("serve"))])
                .flatten()
            {
                let line = &argv[2];
                assert_eq!(&interpolated(line, |_| None), line);
                let function = line.split(' ').find(|word| word.starts_with("do_"));
                let definition = format!("\n{}() {{", function.unwrap_or_default());
                assert!(engine.script().contains(&definition), "{argv:?}");
            }
        }
    }
}
