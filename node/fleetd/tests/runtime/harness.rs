//! A node for containers: a real supervisor in its own network namespace, and a busybox image.

use std::{
    fs::{self, File},
    io::Read as _,
    os::{
        fd::AsFd as _,
        unix::fs::{PermissionsExt as _, symlink},
    },
    path::{Path, PathBuf},
    process::{self, Stdio},
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

use fleet_images::ImageConfig;
use fleet_model::{
    ids::{Digest, FrontendId},
    manifest::{Run, SecurityContext},
    process::assignment::{Artefact, AssignedImage, Assignment},
};
use fleet_supervisor::{Client, ExitStatus, ProcessExit};
use fleet_worker::{ContainerSettings, InventoryState, Launch, Runtime, Step, UIDS};
use rustix::process::{Pid, Signal, kill_process};
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;

pub(crate) const DEADLINE: Duration = Duration::from_secs(120);
pub(crate) const FLEETD: &str = env!("CARGO_BIN_EXE_fleetd");
/// The directory of volumes in the data directory.
pub(crate) const VOLUMES: &str = "volumes/test";
const BUSYBOX: &str = "/bin/busybox";
const PASSWD: &str = "root:x:0:0::/root:/bin/sh\napp:x:1000:1001::/home/app:/bin/sh\n";

/// Returns settings with uid ranges for four containers.
pub(crate) fn settings() -> ContainerSettings {
    ContainerSettings {
        ids: 100 << 16..104 << 16,
        network: fleet_container::network::Settings::default(),
        fleetd: FLEETD.into(),
        allow_privileged: false,
        cdi_dirs: Vec::new(),
    }
}

pub(crate) fn artefact() -> Artefact {
    Artefact {
        digest: Digest::parse(&"0".repeat(64)).unwrap(),
        size_bytes: 0,
        replicas: Vec::new(),
        modified: None,
    }
}

/// Returns the launch of a frontend's main process, without a command.
pub(crate) fn new_launch(id: FrontendId, artefact: Artefact) -> Launch {
    Launch {
        assignment: Assignment {
            service: "web".into(),
            ..Assignment::new(id, artefact)
        },
        step: None,
        cluster_name: "main".into(),
        host: "127.0.0.1".into(),
        port: None,
        extra_ports: [].into(),
    }
}

/// Turns the command of `launch` into a step.
pub(crate) fn as_step(step: Step, mut launch: Launch) -> Launch {
    let command = launch.assignment.command.take();
    match step {
        Step::Init => launch.assignment.init_step = command,
        Step::PostStart => launch.assignment.post_start = command,
        Step::PreStop => launch.assignment.pre_stop = command,
    }
    launch.step = Some(step);
    launch
}

/// The settings of a container that tests vary.
pub(crate) struct Container {
    /// Results of [`Node::layer`].
    pub(crate) layers: Vec<PathBuf>,
    pub(crate) config: ImageConfig,
    pub(crate) command: Option<Run>,
    /// The container gets an init process as PID 1.
    pub(crate) init: bool,
    pub(crate) host_network: bool,
    pub(crate) security: SecurityContext,
}

pub(crate) struct StartedFrontend {
    pub(crate) id: FrontendId,
    pub(crate) pid: Option<u32>,
}

pub(crate) struct Node {
    pub(crate) runtime: Runtime,
    pub(crate) data_dir: PathBuf,
    pub(crate) supervisor_pid: u32,
    next_id: AtomicU64,
    _temporary: TempDir,
}

impl Node {
    /// Starts a node and moves the calling thread to a new network namespace. Returns `None` if
    /// this machine cannot run containers.
    pub(crate) async fn start() -> Option<Self> {
        if !rustix::process::geteuid().is_root()
            || program("runc").is_none()
            || program(BUSYBOX).is_none()
        {
            fleet_testing::skip("containers need root, runc and busybox-static");
            return None;
        }
        enter_network_namespace();
        let temporary = tempfile::tempdir().unwrap();
        // The data directory is deliberately awkward: closed to other users, too long for a socket
        // address, and with characters that are special in mount options.
        fs::set_permissions(&temporary, fs::Permissions::from_mode(0o700)).unwrap();
        let data_dir = temporary.path().join("data, dir:".repeat(12));
        let (runtime, supervisor_pid) = connect(&data_dir, settings()).await;
        let node = Self {
            runtime,
            data_dir,
            supervisor_pid,
            next_id: AtomicU64::new(1),
            _temporary: temporary,
        };
        let files = [
            ("etc/passwd", PASSWD),
            ("etc/group", "app:x:1001:\nweb:x:33:app\n"),
        ];
        let bin = node.layer("base", &files).join("bin");
        fs::create_dir(&bin).unwrap();
        // Copy in a child process. A file that this process writes could still be open in a child
        // that another test has forked, and executing it would fail with ETXTBSY.
        busybox(&["cp", BUSYBOX, bin.to_str().unwrap()]);
        for applet in busybox(&["--list"])
            .lines()
            .filter(|name| *name != "busybox")
        {
            symlink(BUSYBOX, bin.join(applet)).unwrap();
        }
        Some(node)
    }

    /// Creates a new runtime, as a restarted `fleetd` does. Starts a supervisor if there is none.
    pub(crate) async fn restart_agent(&mut self) {
        self.restart_agent_with(settings()).await;
    }

    pub(crate) async fn restart_agent_with(&mut self, settings: ContainerSettings) {
        (self.runtime, self.supervisor_pid) = connect(&self.data_dir, settings).await;
    }

    pub(crate) fn layer(&self, name: &str, files: &[(&str, &str)]) -> PathBuf {
        // The directory of a layer is named after the first 26 digits of its digest.
        let digits = Sha256::digest(name).into_iter().take(13);
        let digits: String = digits.map(|byte| format!("{byte:02x}")).collect();
        let layer = self.data_dir.join("worker/layers").join(digits);
        for (name, text) in files {
            let path = layer.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, text).unwrap();
            fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
        }
        layer
    }

    /// Returns the launch of a new frontend whose CMD is a shell script.
    pub(crate) fn spec(&self, script: &str, change: impl FnOnce(&mut Container)) -> Launch {
        let mut container = Container {
            layers: vec![self.layer("base", &[])],
            config: ImageConfig {
                cmd: shell(script),
                ..ImageConfig::default()
            },
            command: None,
            init: true,
            host_network: false,
            security: SecurityContext::default(),
        };
        change(&mut container);
        let digest = |layer: &PathBuf| {
            let name = layer.file_name().unwrap().to_str().unwrap();
            Digest::parse(&format!("{name:0<64}")).unwrap()
        };
        container.config.layers = container.layers.iter().map(digest).collect();
        container.config.architecture = fleet_images::host_architecture().into();
        let id = FrontendId(self.next_id.fetch_add(1, Ordering::Relaxed));
        let mut launch = new_launch(id, artefact());
        launch.assignment = Assignment {
            image: Some(AssignedImage {
                config: container.config.to_json().into(),
                layers: Vec::new(),
            }),
            command: container.command,
            init: container.init,
            // An agent service uses the node's network.
            agent: container.host_network,
            security: container.security,
            ..launch.assignment
        };
        launch
    }

    /// Returns a launch that runs `script` for the frontend `id`.
    pub(crate) fn step(&self, id: FrontendId, script: &str) -> Launch {
        let mut spec = self.spec("", |c| c.command = Some(Run::Argv(shell(script))));
        spec.assignment.id = id;
        spec
    }

    pub(crate) async fn launch(&self, spec: Launch) -> StartedFrontend {
        StartedFrontend {
            id: spec.assignment.id,
            pid: self.runtime.launch(&spec).await.unwrap().pid,
        }
    }

    /// Runs a frontend to completion and removes it.
    pub(crate) async fn run(&self, spec: Launch) -> ProcessExit {
        let id = self.launch(spec).await.id;
        let exit = self.exit(id).await;
        self.runtime.remove(id).await.unwrap();
        exit
    }

    /// Returns the output of a frontend that must succeed.
    pub(crate) async fn output(&self, spec: Launch) -> Vec<String> {
        let mut exit = self.run(spec).await;
        assert_eq!(exit.status(), ExitStatus::Code(0), "{exit:?}");
        exit.output
            .retain(|line| !line.starts_with("fleet: warning"));
        exit.output
    }

    pub(crate) async fn exit(&self, id: FrontendId) -> ProcessExit {
        eventually("the frontend ends", async || self.ended(id).await).await
    }

    /// Waits for a line with `text` and returns the rest of it.
    pub(crate) async fn wait_for_output(&self, id: FrontendId, text: &str) -> String {
        let log = self.data_dir.join(format!("logs/f-{id}/current"));
        eventually(text, async || {
            assert_eq!(self.ended(id).await, None);
            let bytes = fs::read(&log).ok()?;
            let output = String::from_utf8_lossy(&bytes);
            let (complete, _) = output.rsplit_once('\n')?;
            complete
                .lines()
                .find_map(|line| Some(line.split_once(text)?.1.trim().to_owned()))
        })
        .await
    }

    async fn ended(&self, id: FrontendId) -> Option<ProcessExit> {
        match self.runtime.inventory().await.unwrap().remove(&id)? {
            InventoryState::Exited(exit) => Some(exit),
            InventoryState::Running { .. } | InventoryState::OnlyStep { .. } => None,
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        kill(self.supervisor_pid, Signal::TERM);
        let deadline = Instant::now() + DEADLINE;
        while is_alive(self.supervisor_pid) && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

async fn connect(data_dir: &Path, settings: ContainerSettings) -> (Runtime, u32) {
    let supervisor = Client::connect_or_start(data_dir, FLEETD.as_ref())
        .await
        .unwrap();
    let pid = supervisor.ping().await.unwrap().pid;
    let runtime = Runtime::new(
        supervisor,
        data_dir.into(),
        data_dir.join(VOLUMES),
        UIDS,
        settings,
    );
    (runtime.await.unwrap(), pid)
}

fn enter_network_namespace() {
    let mut owner = process::Command::new(BUSYBOX)
        .args(["unshare", "-n", "sh", "-c", "echo; read line"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    owner.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
    let namespace = File::open(format!("/proc/{}/ns/net", owner.id())).unwrap();
    rustix::thread::move_into_link_name_space(namespace.as_fd(), None).unwrap();
    owner.wait().unwrap();
    busybox(&["ip", "link", "set", "lo", "up"]);
}

pub(crate) fn busybox(args: &[&str]) -> String {
    let output = process::Command::new(BUSYBOX).args(args).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

pub(crate) fn program(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path)
        .map(|directory| directory.join(name))
        .find(|path| path.exists())
}

pub(crate) fn shell(script: &str) -> Vec<String> {
    ["sh", "-ec", script].map(String::from).into()
}

pub(crate) fn kill(pid: u32, signal: Signal) {
    let _ = kill_process(Pid::from_raw(pid.cast_signed()).unwrap(), signal);
}

pub(crate) fn is_alive(pid: u32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

pub(crate) async fn eventually<T>(what: &str, attempt: impl AsyncFn() -> Option<T>) -> T {
    let deadline = Instant::now() + DEADLINE;
    loop {
        if let Some(value) = attempt().await {
            return value;
        }
        assert!(Instant::now() < deadline, "timed out: {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
