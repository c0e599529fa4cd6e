//! The input of the keeper. It is passed in the environment, which only root can read and which the
//! supervisor does not write to disk.

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    path::PathBuf,
};

use fleet_model::{manifest::SecurityContext, port::Protocol};
use serde::{Deserialize, Serialize};

use crate::{Error, error::Context as _, network};

/// The size of a container's range of user and group ids.
pub const IDS_PER_CONTAINER: u32 = 65_536;

/// The variable that carries the spec. An incompatible change of [`Spec`] needs a new version in
/// this name, because during an upgrade an old agent can write the spec for a new keeper.
const SPEC_VARIABLE: &str = "FLEET_KEEPER_SPEC_V1";

/// The prefix for the app's variables, so that those such as `LD_PRELOAD` do not affect the keeper.
const APP_PREFIX: &str = "FLEET_KEEPER_ENV_";

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Spec {
    /// The name by which the supervisor identifies the keeper. The cgroups have the same name.
    pub name: String,
    /// Holds the writable layer, the socket for `fleet exec` and the exit status. The keeper
    /// creates it; the caller removes it.
    pub directory: PathBuf,
    /// The directory of all unpacked layers.
    pub layer_store: PathBuf,
    /// Names in `layer_store`, lowest first.
    pub layers: Vec<PathBuf>,
    /// The host's id for user 0 and group 0.
    pub first_id: u32,
    pub argv: Vec<String>,
    /// The app's variables. They are passed separately from the JSON, because the kernel limits one
    /// variable to 128 KiB.
    #[serde(skip)]
    pub env: BTreeMap<String, String>,
    pub working_dir: String,
    /// USER of the image: empty, `user` or `user:group`.
    pub user: String,
    /// The paths of the image's VOLUME instructions.
    pub volumes: Vec<String>,
    /// The signal that is sent instead of SIGTERM.
    pub stop_signal: Option<i32>,
    /// Whether PID 1 is an init program, which reaps orphaned processes.
    pub init: bool,
    pub hostname: String,
    /// Further names of the container in its `/etc/hosts`.
    #[serde(default)]
    pub aliases: Vec<String>,
    /// Addresses for `/etc/hosts`, by name.
    #[serde(default)]
    pub extra_hosts: BTreeMap<String, String>,
    #[serde(with = "SecurityContextFields")]
    pub security: SecurityContext,
    /// `None` shares the node's network.
    pub network: Option<Network>,
    /// The container has no user namespace, and `first_id` is 0.
    #[serde(default)]
    pub privileged: bool,
    #[serde(default)]
    pub binds: Vec<Bind>,
    #[serde(default)]
    pub devices: Vec<Device>,
    #[serde(default)]
    pub hooks: Vec<Hook>,
}

/// A file or directory of the node in a container.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Bind {
    pub source: PathBuf,
    /// The absolute path in the container.
    pub target: String,
    pub kind: BindKind,
    pub read_only: bool,
    #[serde(default)]
    pub fill: Option<Fill>,
}

/// The files that a volume gets while it is empty.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Fill {
    /// Those that the image has at the target, with their owners.
    Image,
    /// A directory of the node. The container's user owns the copy.
    Directory(PathBuf),
    /// Like `Image`, but the container's user gets what root owns, and the volume keeps its mode.
    /// An app that could write to an empty volume can then write to this one.
    Writable,
    /// This file of the container, which becomes a link into the volume.
    File(PathBuf),
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum BindKind {
    /// The source is in the data directory. Its file owners are stored as the container sees them,
    /// so they do not depend on `first_id`.
    Disk,
    /// The source is a tmpfs. It stores host ids, because it cannot be idmapped before Linux 6.3.
    Memory,
    /// The source belongs to the node, so its owner is never changed.
    Host,
}

/// A device file in a container, as in a CDI (Container Device Interface) specification.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Device {
    pub(crate) path: String,
    /// `None` if it equals `path`.
    pub(crate) host_path: Option<String>,
}

/// A program of the node that the OCI runtime calls, for example to update the linker's cache.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Hook {
    pub(crate) hook_name: String,
    pub(crate) path: String,
    #[serde(default)]
    pub(crate) args: Vec<String>,
    #[serde(default)]
    pub(crate) env: Vec<String>,
}

/// A network namespace for the container.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Network {
    pub settings: network::Settings,
    pub ports: Option<Ports>,
    /// The path of a [`LinkFile`](crate::proxy::LinkFile).
    pub links: Option<PathBuf>,
}

/// The arguments of the [port proxy](crate::proxy).
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Ports {
    /// Loopback, or the advertised host of the node. The proxy listens on it if it is a local address.
    pub node_host: String,
    /// The directory of the sockets of [`fleet_network::handoff`].
    pub socket_dir: PathBuf,
    /// The socket for ports that are not in `all`.
    #[serde(default)]
    pub any_port_socket: Option<PathBuf>,
    pub all: Vec<Port>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Port {
    #[serde(with = "ProtocolVariants")]
    pub protocol: Protocol,
    pub node_port: u16,
    /// The port in the container to which `node_port` is forwarded.
    pub inner_port: u16,
    /// Whether this is the `port` of the manifest, and not an extra port.
    pub main: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Protocol")]
enum ProtocolVariants {
    Tcp,
    Udp,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "SecurityContext")]
struct SecurityContextFields {
    run_as_non_root: bool,
    run_as_user: Option<u32>,
    run_as_group: Option<u32>,
    read_only_root: bool,
    no_new_privileges: bool,
    add_capabilities: BTreeSet<String>,
    drop_capabilities: BTreeSet<String>,
    unconfined: bool,
}

impl Spec {
    /// The whole environment of the keeper.
    pub fn to_environment(&self) -> Result<BTreeMap<String, String>, Error> {
        let json = serde_json::to_string(self).context("encode the container's settings")?;
        let own = [(SPEC_VARIABLE.into(), json), ("PATH".into(), node_path())];
        let app = self.env.iter();
        let app = app.map(|(name, value)| (format!("{APP_PREFIX}{name}"), value.clone()));
        Ok(app.chain(own).collect())
    }

    pub(crate) fn from_environment() -> Result<Self, Error> {
        let json = env::var(SPEC_VARIABLE).map_err(|_| {
            Error::Unsupported(
                "the keeper must be started by a compatible agent; restart fleetd after an upgrade"
                    .into(),
            )
        })?;
        let spec = serde_json::from_str(&json).context("decode the container's settings")?;
        let env = env::vars()
            .filter_map(|(name, value)| Some((name.strip_prefix(APP_PREFIX)?.to_owned(), value)))
            .collect();
        Ok(Self { env, ..spec })
    }
}

/// Where the keeper finds the node's programs.
pub(crate) fn node_path() -> String {
    env::var("PATH").unwrap_or_else(|_| "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin".into())
}
