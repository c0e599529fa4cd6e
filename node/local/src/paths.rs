//! The layout of the data directory.

use std::path::{Path, PathBuf};

/// The data directory of a node and the files inside it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Paths {
    root: PathBuf,
}

impl Paths {
    pub fn new(root: impl Into<PathBuf>) -> Self {
        Self { root: root.into() }
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    /// The cluster id and node id. The file exists only while the node belongs to a cluster.
    pub fn identity(&self) -> PathBuf {
        self.root.join("identity.toml")
    }

    /// The file that records the machine and inode of this directory, by which a copy is detected.
    pub fn location(&self) -> PathBuf {
        self.root.join("seat.toml")
    }

    /// Keys and certificates; mode 0700.
    pub fn trust(&self) -> PathBuf {
        self.root.join("trust")
    }

    /// This node's certificate and its key.
    pub fn certificate(&self) -> PathBuf {
        self.trust().join("node.toml")
    }

    /// The certificates of the trusted certificate authorities.
    pub fn authorities(&self) -> PathBuf {
        self.trust().join("authorities.pem")
    }

    /// The key for the secrets in the replicated state. Only control nodes have it.
    pub fn cluster_key(&self) -> PathBuf {
        self.trust().join("cluster-key")
    }

    /// The token that authenticates operators. Only control nodes have it.
    pub fn operator_token(&self) -> PathBuf {
        self.trust().join("operator-token")
    }

    /// The certificate authority of a cluster that is being created on this node, with its key
    /// encrypted.
    pub fn initial_authority(&self) -> PathBuf {
        self.trust().join("founding.toml")
    }

    /// The private key of a join request that has no response yet.
    pub fn joining_key(&self) -> PathBuf {
        self.trust().join("joining-key")
    }

    /// The private key of a certificate renewal whose certificate is not stored yet.
    pub fn renewal_key(&self) -> PathBuf {
        self.trust().join("renewal-key")
    }

    /// The API addresses of the control nodes.
    pub fn peers(&self) -> PathBuf {
        self.root.join("peers.toml")
    }

    /// A marker that allows a new member to start with empty Raft storage. Without it, empty
    /// storage means that the data was lost.
    pub fn first_start(&self) -> PathBuf {
        self.root.join("first-start.toml")
    }

    /// An empty file. If it exists, the setting `ipv6` is on by default.
    pub fn ipv6_default(&self) -> PathBuf {
        self.root.join("ipv6")
    }

    /// The request id of a join request that has no response yet.
    pub fn join_attempt(&self) -> PathBuf {
        self.root.join("join-attempt")
    }

    /// The resolved settings, which the agent writes for the processes that it starts.
    pub fn effective_settings(&self) -> PathBuf {
        self.run_dir().join("settings.toml")
    }

    /// The Raft log of the first log epoch. Each restore or recovery starts a new epoch.
    pub fn raft(&self) -> PathBuf {
        self.raft_of_epoch(0)
    }

    pub fn raft_snapshots(&self) -> PathBuf {
        self.raft_snapshots_of_epoch(0)
    }

    /// The Raft log of one epoch. Each has its own directory, so a recovery never modifies the old
    /// log.
    pub fn raft_of_epoch(&self, epoch: u64) -> PathBuf {
        self.of_epoch("raft", epoch)
    }

    pub fn raft_snapshots_of_epoch(&self, epoch: u64) -> PathBuf {
        self.of_epoch("snapshots", epoch)
    }

    fn of_epoch(&self, name: &str, epoch: u64) -> PathBuf {
        match epoch {
            0 => self.root.join(name),
            epoch => self.root.join(format!("{name}-{epoch}")),
        }
    }

    /// The default directory for scheduled backups.
    pub fn backups(&self) -> PathBuf {
        self.root.join("backups")
    }

    /// The result of the restore from a bucket that created this node's cluster.
    pub fn restore_result(&self) -> PathBuf {
        self.root.join("restored")
    }

    /// A backup that is being uploaded for a restore.
    pub fn restore_upload(&self) -> PathBuf {
        self.root.join("restoring.backup")
    }

    /// The files of builds and other large data, stored by digest.
    pub fn blobs(&self) -> PathBuf {
        self.root.join("blobs")
    }

    /// The history of metrics, on a control node.
    pub fn history(&self) -> PathBuf {
        self.root.join("history")
    }

    /// Repositories for pushes and fetches.
    pub fn git(&self) -> PathBuf {
        self.root.join("git")
    }

    /// The files of the worker.
    pub fn worker(&self) -> PathBuf {
        self.root.join("worker")
    }

    /// The volumes, in one directory for each cluster that the machine has belonged to.
    pub fn volumes(&self) -> PathBuf {
        self.root.join("volumes")
    }

    pub fn route_table(&self) -> PathBuf {
        self.root.join("ingress").join("table.pb")
    }

    /// The artefacts that the gateway sends to other workers.
    pub fn offered_artefacts(&self) -> PathBuf {
        self.worker().join("offered")
    }

    /// What the gateway knows about the other nodes.
    pub fn node_table(&self) -> PathBuf {
        self.root.join("nodes.pb")
    }

    /// The address on which the gateway listened last.
    pub fn gateway_address(&self) -> PathBuf {
        self.root.join("gateway-address")
    }

    pub fn gateway_socket(&self) -> PathBuf {
        self.run_dir().join("gateway.sock")
    }

    /// The ports and destinations of this node's frontends.
    pub fn frontend_table(&self) -> PathBuf {
        self.run_dir().join("frontends.pb")
    }

    /// The directory of the sockets on which keepers hand out connections to their containers.
    pub fn port_sockets(&self) -> PathBuf {
        self.run_dir().join("ports")
    }

    pub fn access_log(&self) -> PathBuf {
        self.root.join("ingress").join("access.log")
    }

    pub fn logs(&self) -> PathBuf {
        self.root.join("logs")
    }

    /// Sockets and locks; mode 0700.
    pub fn run_dir(&self) -> PathBuf {
        self.root.join("run")
    }

    /// A file that occupies disk space, which the agent releases when the disk is full.
    pub fn emergency_space(&self) -> PathBuf {
        self.run_dir().join("ballast")
    }

    pub fn agent_socket(&self) -> PathBuf {
        self.run_dir().join("agent.sock")
    }

    pub fn agent_lock(&self) -> PathBuf {
        self.run_dir().join("agent.lock")
    }

    /// Held by `fleetd stop`.
    pub fn stop_lock(&self) -> PathBuf {
        self.run_dir().join("stop.lock")
    }

    pub fn supervisor_lock(&self) -> PathBuf {
        // File names keep "holder", the name of the supervisor in version 0.1.0.
        self.run_dir().join("holder.lock")
    }
}
