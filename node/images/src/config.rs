//! The part of an image's configuration that is needed to run it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use fleet_storage::Digest;
use serde::{
    Deserialize,
    de::{DeserializeOwned, IgnoredAny},
};
use serde_json::{Value, json};

/// The limit for every JSON document of an image.
pub(crate) const MAX_JSON: usize = 8 << 20;
/// The size limit for [`ImageConfig::to_json`], whose result is stored in the replicated state.
const MAX_COMPACT: usize = 64 << 10;
const MAX_LAYERS: usize = 127;

/// How to assemble and start an image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImageConfig {
    /// The OCI name, such as `amd64`.
    pub architecture: String,
    /// Digests of the uncompressed layers (diffIDs), lowest first. A layer may repeat.
    pub layers: Vec<Digest>,
    pub entrypoint: Vec<String>,
    pub cmd: Vec<String>,
    /// Each name occurs once.
    pub env: Vec<(String, String)>,
    pub working_dir: String,
    pub user: String,
    pub stop_signal: Option<String>,
    /// TCP ports, ascending.
    pub exposed_ports: Vec<u16>,
    pub volumes: Vec<String>,
    pub healthcheck: Option<Healthcheck>,
}

/// A `HEALTHCHECK` instruction, with Docker's defaults applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Healthcheck {
    /// For the shell form, this starts with the image's shell.
    pub argv: Vec<String>,
    pub interval: Duration,
    pub timeout: Duration,
    pub start_period: Duration,
    pub retries: u32,
}

/// Why an image's configuration cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    #[error("the image configuration is invalid: {0:.300}")]
    Malformed(String),
    #[error("the image is built for {0:?}; use a Linux image")]
    NotLinux(String),
    #[error(
        "the image has {0} layers, the limit is {MAX_LAYERS}; combine RUN or COPY instructions"
    )]
    TooManyLayers(usize),
    #[error(
        "the image configuration is too large: the limit is {} MiB, and {} KiB without history \
         and labels; move long ENV or CMD values into files",
        MAX_JSON >> 20,
        MAX_COMPACT >> 10
    )]
    TooLarge,
}

impl ImageConfig {
    /// Reads an OCI or Docker image configuration.
    pub fn parse(json: &[u8]) -> Result<Self, ConfigError> {
        if json.len() > MAX_JSON {
            return Err(ConfigError::TooLarge);
        }
        let image: RawImage =
            from_json(json).map_err(|error| ConfigError::Malformed(error.to_string()))?;
        if let Some(os) = image.os.filter(|os| !os.is_empty() && os != "linux") {
            return Err(ConfigError::NotLinux(os));
        }
        let raw = image.config.unwrap_or_default();
        let config = Self {
            architecture: oci_architecture(&image.architecture).to_owned(),
            layers: layers(&image.rootfs.diff_ids.unwrap_or_default())?,
            entrypoint: words(raw.entrypoint),
            cmd: words(raw.cmd),
            env: variables(&raw.env.unwrap_or_default()),
            working_dir: raw.working_dir.unwrap_or_default(),
            user: raw.user.unwrap_or_default(),
            stop_signal: raw.stop_signal.filter(|signal| !signal.is_empty()),
            exposed_ports: tcp_ports(&raw.exposed_ports.unwrap_or_default()),
            volumes: raw.volumes.unwrap_or_default().into_keys().collect(),
            healthcheck: raw
                .healthcheck
                .and_then(|check| check.resolve(words(raw.shell))),
        };
        if config.to_json().len() > MAX_COMPACT {
            return Err(ConfigError::TooLarge);
        }
        Ok(config)
    }

    /// A compact configuration without history and labels, which [`Self::parse`] reads back.
    #[must_use]
    pub fn to_json(&self) -> String {
        let nanos = |duration: Duration| i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX);
        let healthcheck = self.healthcheck.as_ref().map(|check| {
            let test = [&["CMD".to_owned()], check.argv.as_slice()].concat();
            json!({
                "Test": test,
                "Interval": nanos(check.interval),
                "Timeout": nanos(check.timeout),
                "StartPeriod": nanos(check.start_period),
                "Retries": check.retries,
            })
        });
        let layers = self.layers.iter().map(|layer| format!("sha256:{layer}"));
        let env = self.env.iter().map(|(key, value)| format!("{key}={value}"));
        let ports = self.exposed_ports.iter().map(|port| format!("{port}/tcp"));
        json!({
            "architecture": self.architecture,
            "os": "linux",
            "rootfs": {"type": "layers", "diff_ids": Value::from_iter(layers)},
            "config": {
                "Entrypoint": self.entrypoint,
                "Cmd": self.cmd,
                "Env": Value::from_iter(env),
                "WorkingDir": self.working_dir,
                "User": self.user,
                "StopSignal": self.stop_signal,
                "ExposedPorts": Value::from_iter(ports.map(|port| (port, json!({})))),
                "Volumes": Value::from_iter(self.volumes.iter().map(|path| (path, json!({})))),
                "Healthcheck": healthcheck,
            },
        })
        .to_string()
    }
}

/// The OCI name of this machine's architecture.
#[must_use]
pub fn host_architecture() -> &'static str {
    oci_architecture(std::env::consts::ARCH)
}

fn oci_architecture(name: &str) -> &str {
    match name {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "x86" => "386",
        "powerpc64" => "ppc64le",
        "loongarch64" => "loong64",
        other => other,
    }
}

/// Invalid UTF-8 becomes U+FFFD, as in Go's parser, with which Docker reads images.
pub(crate) fn from_json<T: DeserializeOwned>(json: &[u8]) -> serde_json::Result<T> {
    serde_json::from_str(&encoding_rs::UTF_8.decode_with_bom_removal(json).0)
}

// The types of `oci-spec` lack Docker's `Healthcheck` and `Shell`. Fields are optional because Go
// writes `null` for empty lists and maps.
#[derive(Deserialize)]
struct RawImage {
    architecture: String,
    os: Option<String>,
    rootfs: RawRootfs,
    config: Option<RawConfig>,
}

#[derive(Deserialize)]
struct RawRootfs {
    diff_ids: Option<Vec<String>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RawConfig {
    entrypoint: Option<Words>,
    cmd: Option<Words>,
    shell: Option<Words>,
    env: Option<Vec<String>>,
    working_dir: Option<String>,
    user: Option<String>,
    stop_signal: Option<String>,
    exposed_ports: Option<BTreeMap<String, IgnoredAny>>,
    volumes: Option<BTreeMap<String, IgnoredAny>>,
    healthcheck: Option<RawHealthcheck>,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a string or a list of strings")]
enum Words {
    One(String),
    Many(Vec<String>),
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RawHealthcheck {
    test: Option<Vec<String>>,
    interval: Option<i64>,
    timeout: Option<i64>,
    start_period: Option<i64>,
    retries: Option<u32>,
}

impl RawHealthcheck {
    fn resolve(self, shell: Vec<String>) -> Option<Healthcheck> {
        let test = self.test.filter(|test| test.len() > 1)?;
        let mut argv = match test[0].as_str() {
            "CMD" => Vec::new(),
            "CMD-SHELL" if shell.is_empty() => vec!["/bin/sh".to_owned(), "-c".to_owned()],
            "CMD-SHELL" => shell,
            _ => return None,
        };
        argv.extend_from_slice(&test[1..]);
        let duration = |nanos: Option<i64>, default| match nanos {
            Some(nanos @ 1..) => Duration::from_nanos(nanos.unsigned_abs()),
            _ => Duration::from_secs(default),
        };
        Some(Healthcheck {
            argv,
            interval: duration(self.interval, 30),
            timeout: duration(self.timeout, 30),
            start_period: duration(self.start_period, 0),
            retries: self.retries.filter(|retries| *retries > 0).unwrap_or(3),
        })
    }
}

fn layers(diff_ids: &[String]) -> Result<Vec<Digest>, ConfigError> {
    if diff_ids.len() > MAX_LAYERS {
        return Err(ConfigError::TooManyLayers(diff_ids.len()));
    }
    let parse = |id: &String| {
        id.strip_prefix("sha256:")
            .and_then(Digest::parse)
            .ok_or_else(|| ConfigError::Malformed(format!("layer {id:?} is not a sha256 digest")))
    };
    diff_ids.iter().map(parse).collect()
}

fn words(raw: Option<Words>) -> Vec<String> {
    let words = match raw {
        None => Vec::new(),
        Some(Words::One(word)) => vec![word],
        Some(Words::Many(words)) => words,
    };
    // `ENTRYPOINT [""]` clears the entrypoint of the base image.
    if words == [""] { Vec::new() } else { words }
}

/// Keeps the last value of each name. An entry without `=` sets nothing.
fn variables(env: &[String]) -> Vec<(String, String)> {
    let mut seen = BTreeSet::new();
    let mut variables: Vec<_> = env
        .iter()
        .rev()
        .filter_map(|entry| entry.split_once('='))
        .filter(|(name, _)| !name.is_empty() && seen.insert(*name))
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect();
    variables.reverse();
    variables
}

fn tcp_ports(exposed: &BTreeMap<String, IgnoredAny>) -> Vec<u16> {
    let ports: BTreeSet<u16> = exposed
        .keys()
        .filter_map(|port| port.to_lowercase().trim_end_matches("/tcp").parse().ok())
        .collect();
    ports.into_iter().collect()
}
