//! One node: a data directory, ports and a daemon.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::File;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::ops::RangeInclusive;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use sha2::{Digest as _, Sha256};

use crate::binaries::Binaries;
use crate::netns::lan::LanHost;
use crate::ports::PortBlock;
use crate::process::{self, Process, Role};
use crate::wait;

/// A node of a test cluster. [`Node::end`] kills its processes; dropping the value does not.
#[derive(Debug)]
pub struct Node {
    pub name: String,
    /// The data directory. The harness finds the node's processes by this path.
    pub dir: PathBuf,
    pub ports: PortBlock,
    /// Replaces the HTTP port at the next start. The node or the test must have its own network.
    pub http_port: Option<u16>,
    /// Further environment variables of the agent.
    pub variables: Vec<(&'static str, std::ffi::OsString)>,
    /// The ports that the node assigns to frontends; initially `ports.frontends()`. A change takes
    /// effect at the next start.
    pub frontend_ports: RangeInclusive<u16>,
    pub frontend_uids: RangeInclusive<u32>,
    /// Recorded at each start, because the cgroups of a stopped node cannot be found through its
    /// processes.
    cgroup_names: BTreeSet<String>,
    /// The node's network namespace, or `None` if it runs on loopback.
    lan_host: Option<LanHost>,
    /// A configuration file, in addition to the flags that the harness sets.
    config: Option<PathBuf>,
    /// If set, the ingress serves HTTP on `ports.spare()`, and no HTTPS.
    ports_moved: bool,
    api_ip: Option<IpAddr>,
    binaries: Binaries,
    log: PathBuf,
    agent: Option<Child>,
}

impl Node {
    /// Creates the data directory below `root` and reserves ports. Starts nothing.
    pub fn prepare(
        root: &Path,
        name: &str,
        lan_host: Option<LanHost>,
        binaries: &Binaries,
    ) -> Result<Node> {
        let dir = root.join(name);
        std::fs::create_dir_all(&dir).with_context(|| format!("creating {}", dir.display()))?;
        let ports = PortBlock::reserve()?;
        Ok(Node {
            name: name.to_owned(),
            log: root.join(format!("{name}.log")),
            dir,
            frontend_ports: ports.frontends(),
            frontend_uids: ports.uids(),
            ports,
            http_port: None,
            variables: Vec::from_iter(
                lan_host
                    .iter()
                    .map(|it| ("FLEETD_PUBLIC_ADDRESSES", it.address.to_string().into())),
            ),
            cgroup_names: BTreeSet::new(),
            lan_host,
            config: None,
            ports_moved: false,
            api_ip: None,
            binaries: binaries.clone(),
            agent: None,
        })
    }

    /// Writes the configuration file for the next start.
    pub fn configure(&mut self, settings: &str) -> Result<()> {
        let file = self.dir.with_extension("toml");
        std::fs::write(&file, settings).with_context(|| format!("writing {}", file.display()))?;
        self.config = Some(file);
        Ok(())
    }

    /// From its next start on, the node serves HTTP on another port and no HTTPS.
    pub fn move_ports(&mut self) {
        self.ports_moved = true;
    }

    /// From its next start on, the node advertises the loopback address `127.0.0.<host>`.
    pub fn move_api(&mut self, host: u8) {
        self.api_ip = Some([127, 0, 0, host].into());
    }

    /// Returns the address of the API.
    pub fn api(&self) -> SocketAddr {
        let default = self.in_namespace(self.ports.api());
        SocketAddr::new(self.api_ip.unwrap_or(default.ip()), default.port())
    }

    /// Returns the HTTP address of the ingress.
    pub fn http(&self) -> SocketAddr {
        self.in_namespace(match (self.http_port, self.ports_moved) {
            (Some(port), _) => SocketAddr::from(([0, 0, 0, 0], port)),
            (None, true) => self.ports.spare(),
            (None, false) => self.ports.http(),
        })
    }

    /// Returns the HTTPS address of the ingress.
    pub fn https(&self) -> SocketAddr {
        self.in_namespace(self.ports.https())
    }

    /// Returns the metrics address of the ingress.
    pub fn metrics(&self) -> SocketAddr {
        self.in_namespace(self.ports.metrics())
    }

    pub fn ssh(&self) -> SocketAddr {
        self.in_namespace(self.ports.ssh())
    }

    pub fn gateway(&self) -> SocketAddr {
        SocketAddr::new(self.api().ip(), self.ports.gateway().port())
    }

    /// Returns those of `ports` that accept a TCP connection from the test. The node must have its
    /// own network namespace.
    pub fn open_ports(&self, ports: RangeInclusive<u16>) -> Result<BTreeSet<u16>> {
        let host = self.lan_host.as_ref().context("this node is on loopback")?;
        let mut open = BTreeSet::new();
        for port in ports {
            let address = SocketAddr::from((host.address, port));
            match TcpStream::connect_timeout(&address, wait::DEFAULT_DEADLINE) {
                Ok(_) => open.extend([port]),
                Err(error) if error.kind() == ErrorKind::ConnectionRefused => {}
                Err(error) => return Err(error).context(format!("connecting to {address}")),
            }
        }
        Ok(open)
    }

    /// Replaces the IP address with that of the node's network namespace, if it has one.
    fn in_namespace(&self, local: SocketAddr) -> SocketAddr {
        match &self.lan_host {
            Some(lan_host) => SocketAddr::from((lan_host.address, local.port())),
            None => local,
        }
    }

    /// Returns the value of a series, with its labels, from the metrics of the control process.
    pub async fn control_metric(&self, series: &str) -> Result<usize> {
        Ok(self.control_value(series).await? as usize)
    }

    /// Like [`Self::control_metric`], for a value with a fraction.
    pub async fn control_value(&self, series: &str) -> Result<f64> {
        let address = SocketAddr::new(self.metrics().ip(), self.metrics().port() + 1);
        let page = crate::workload::get(address, "localhost", "/metrics").await;
        let value = page
            .body()
            .and_then(|it| it.lines().find_map(|line| line.strip_prefix(series)));
        Ok(value
            .with_context(|| format!("{} has no {series}", self.name))?
            .trim()
            .parse()?)
    }

    /// Returns the agent's socket, which `fleet node …` uses.
    pub fn socket(&self) -> PathBuf {
        self.dir.join("run/agent.sock")
    }

    /// Starts the agent and waits until it accepts connections. The agent starts those of the
    /// node's other processes that are not still running.
    pub async fn start(&mut self) -> Result<()> {
        self.spawn()?;
        let socket = self.socket();
        wait::until(&format!("the agent of {}", self.name), async || {
            self.ensure_agent_runs()?;
            tokio::net::UnixStream::connect(&socket).await?;
            Ok(())
        })
        .await
        .with_context(|| self.last_log_lines())
    }

    /// Starts an agent that is expected to exit by itself, and returns its last log lines.
    pub async fn start_expecting_exit(&mut self) -> Result<String> {
        self.spawn()?;
        wait::until(&format!("the agent of {} to exit", self.name), async || {
            let running = self.ensure_agent_runs();
            ensure!(running.is_err(), "the agent is still running");
            Ok(())
        })
        .await?;
        self.reap()?;
        Ok(self.last_log_lines())
    }

    /// Whether any file in the data directory contains `text`.
    pub fn has_in_files(&self, text: &str) -> Result<bool> {
        let status = Command::new("grep")
            .args(["-rqsF", text])
            .arg(&self.dir)
            .status()?;
        Ok(status.success())
    }

    fn spawn(&mut self) -> Result<()> {
        // A killed agent holds its lock until it has exited, and it must be reaped.
        self.reap()?;
        std::fs::create_dir_all(&self.dir)?;
        self.cgroup_names.insert(cgroup_name(&self.dir)?);
        let log = File::options().create(true).append(true).open(&self.log)?;
        let mut fleetd = match &self.lan_host {
            Some(lan_host) => lan_host.command(&self.binaries.fleetd),
            None => Command::new(&self.binaries.fleetd),
        };
        if let Some(config) = &self.config {
            fleetd.arg("--config").arg(config);
        }
        let https = match self.ports_moved {
            true => "off".to_owned(),
            false => self.https().to_string(),
        };
        let child = fleetd
            .envs(self.variables.clone())
            .arg("--data-dir")
            .arg(&self.dir)
            .args(["--name", &self.name])
            .args(["--api-listen", &self.api().to_string()])
            .args(["--http-listen", &self.http().to_string()])
            .args(["--https-listen", &https])
            .args(["--metrics-listen", &self.metrics().to_string()])
            .args(["--frontend-ports", &range(&self.frontend_ports)])
            .args(["--frontend-uids", &range(&self.frontend_uids)])
            .env("FLEETD_SSH_LISTEN", self.ssh().to_string())
            // The last release would refuse the flag.
            .env("FLEETD_GATEWAY_PORT", self.gateway().port().to_string())
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .with_context(|| format!("starting {}", self.binaries.fleetd.display()))?;
        self.agent = Some(child);
        Ok(())
    }

    fn ensure_agent_runs(&mut self) -> Result<()> {
        let ended = self
            .agent
            .as_mut()
            .map(Child::try_wait)
            .transpose()?
            .flatten();
        ensure!(
            ended.is_none(),
            "the agent of {} exited: {ended:?}",
            self.name
        );
        Ok(())
    }

    /// Returns all processes of this node.
    pub fn processes(&self) -> Vec<Process> {
        process::of_node(&self.dir)
    }

    /// Returns the process with this role, or an error unless there is exactly one.
    pub fn process(&self, role: Role) -> Result<Process> {
        process::only(&self.processes(), role).with_context(|| format!("on {}", self.name))
    }

    /// Returns the frontends that run on this node. The result also includes build processes.
    pub fn frontends(&self) -> Vec<Process> {
        process::with_role(&self.processes(), Role::Frontend)
    }

    /// Returns the top cgroup of this node in each hierarchy.
    pub fn cgroups(&self) -> Result<BTreeSet<PathBuf>> {
        let ingress_cgroups = self.process(Role::Ingress)?.cgroups();
        Ok(ingress_cgroups
            .iter()
            .filter_map(|dir| node_cgroup(dir))
            .collect())
    }

    /// Returns the last log lines of the agent, as context for errors.
    pub fn last_log_lines(&self) -> String {
        let text = std::fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        let tail = lines[lines.len().saturating_sub(15)..].join("\n    ");
        format!("last lines of {}:\n    {tail}", self.log.display())
    }

    /// Stops the node gracefully with `fleetd stop`.
    pub async fn stop(&mut self) -> Result<()> {
        self.fleetd("stop").await?;
        self.reap()
    }

    /// Like [`Node::stop`]; returns the agent's exit status, as a service manager would see it.
    pub async fn stop_with_status(&mut self) -> Result<std::process::ExitStatus> {
        self.fleetd("stop").await?;
        Ok(self.agent.take().context("no agent was started")?.wait()?)
    }

    /// Runs `fleetd moved`, which confirms that the data directory was moved.
    pub async fn confirm_move(&self) -> Result<()> {
        self.fleetd("moved").await
    }

    async fn fleetd(&self, command: &str) -> Result<()> {
        let output = tokio::process::Command::new(&self.binaries.fleetd)
            .args([command, "--data-dir"])
            .arg(&self.dir)
            .output()
            .await?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "fleetd {command}: {errors}");
        Ok(())
    }

    /// Kills all processes of the node and removes its cgroups. Fails if anything remains.
    pub fn end(&mut self) -> Result<()> {
        let mut groups = BTreeSet::new();
        // Repeats, because the supervisor and the agent may start new processes before they are
        // killed.
        let ended = wait::blocking(wait::DEFAULT_DEADLINE, || {
            let running = self.processes();
            for process in &running {
                groups.extend(process.cgroups().iter().filter_map(|dir| node_cgroup(dir)));
                // It may have exited since it was listed.
                drop(process.kill());
            }
            running.is_empty()
        });
        self.reap()?;
        ensure!(
            ended,
            "processes of {} cannot be killed: {:?}",
            self.name,
            self.processes()
        );
        groups.extend(self.cgroup_names.iter().flat_map(|name| top_groups(name)));
        for group in &groups {
            // A cgroup cannot be removed until its last process is reaped.
            let removed = wait::blocking(wait::DEFAULT_DEADLINE, || {
                // Processes in containers do not refer to the data directory, so they can be found
                // only through their cgroup.
                for process in process::in_cgroup(group) {
                    drop(process.kill());
                }
                remove_tree(group)
            });
            ensure!(removed, "the cgroup {} cannot be removed", group.display());
        }
        Ok(())
    }

    fn reap(&mut self) -> Result<()> {
        if let Some(mut agent) = self.agent.take() {
            agent.wait()?;
        }
        Ok(())
    }
}

/// Returns the name that the supervisor of this data directory gives its top cgroup.
fn cgroup_name(dir: &Path) -> Result<String> {
    let metadata = dir.metadata()?;
    let hash = Sha256::new_with_prefix(dir.canonicalize()?.as_os_str().as_encoded_bytes())
        .chain_update(metadata.dev().to_le_bytes())
        .chain_update(metadata.ino().to_le_bytes())
        .finalize();
    Ok(format!("fleet-{hash:.8x}"))
}

/// Returns the cgroups with this name at the top of each hierarchy.
pub(crate) fn top_groups(name: &str) -> Vec<PathBuf> {
    let root = Path::new("/sys/fs/cgroup");
    let hierarchies = std::fs::read_dir(root).into_iter().flatten().flatten();
    hierarchies
        .map(|entry| entry.path().join(name))
        .chain([root.join(name)])
        .filter(|group| group.is_dir())
        .collect()
}

/// Returns the node's top cgroup above `dir`. Its name is `fleet-` and a hash.
fn node_cgroup(dir: &Path) -> Option<PathBuf> {
    let is_fleet_group = |dir: &&Path| {
        let name = dir.file_name().and_then(OsStr::to_str);
        name.is_some_and(|name| name.starts_with("fleet-"))
    };
    dir.ancestors()
        .filter(is_fleet_group)
        .last()
        .map(Path::to_path_buf)
}

/// Removes a tree of empty cgroups. Returns whether the tree is gone.
pub(crate) fn remove_tree(group: &Path) -> bool {
    for entry in std::fs::read_dir(group).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            remove_tree(&entry.path());
        }
    }
    // This fails while the cgroup contains a process. The caller retries.
    drop(std::fs::remove_dir(group));
    !group.exists()
}

fn range<T: std::fmt::Display>(range: &RangeInclusive<T>) -> String {
    format!("{}-{}", range.start(), range.end())
}
