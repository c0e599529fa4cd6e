//! A node for containers: a real holder in its own network namespace, and a busybox image.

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
use fleet_supervisor::Client;
use fleet_worker::runtime::{
    Command, Container, ContainerSettings, Exit, ExitStatus, FrontendKey, FrontendSpec, Limits,
    Program, Running, Runtime as _,
    process::{ProcessRuntime, UIDS},
};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

pub(crate) const DEADLINE: Duration = Duration::from_secs(120);
pub(crate) const FLEETD: &str = env!("CARGO_BIN_EXE_fleetd");
const BUSYBOX: &str = "/bin/busybox";
const PASSWD: &str = "root:x:0:0::/root:/bin/sh\napp:x:1000:1001::/home/app:/bin/sh\n";

/// Ids for four containers.
pub(crate) fn settings() -> ContainerSettings {
    ContainerSettings {
        ids: 100 << 16..104 << 16,
        network: fleet_container::network::Settings { range: None },
        fleetd: FLEETD.into(),
    }
}

pub(crate) struct Node {
    pub(crate) runtime: ProcessRuntime,
    pub(crate) data_dir: PathBuf,
    pub(crate) holder_pid: u32,
    next_id: AtomicU64,
    _temporary: TempDir,
}

impl Node {
    /// Moves the calling thread to the node's network namespace.
    pub(crate) async fn start() -> Option<Self> {
        if !rustix::process::geteuid().is_root()
            || program("runc").is_none()
            || program(BUSYBOX).is_none()
        {
            eprintln!("SKIPPED: containers need root, runc and busybox-static");
            return None;
        }
        enter_network_namespace();
        let temporary = tempfile::tempdir().unwrap();
        // Closed to other users, too long for a socket address, and unfit for mount options.
        fs::set_permissions(&temporary, fs::Permissions::from_mode(0o700)).unwrap();
        let data_dir = temporary.path().join("data, dir:".repeat(12));
        let (runtime, holder_pid) = connect(&data_dir).await;
        let node = Self {
            runtime,
            data_dir,
            holder_pid,
            next_id: AtomicU64::new(1),
            _temporary: temporary,
        };
        let files = [
            ("etc/passwd", PASSWD),
            ("etc/group", "app:x:1001:\nweb:x:33:app\n"),
        ];
        let bin = node.layer("base", &files).join("bin");
        fs::create_dir(&bin).unwrap();
        // A copy made by this process could still be open in a child that another test has forked.
        busybox(&["cp", BUSYBOX, bin.to_str().unwrap()]);
        for applet in busybox(&["--list"])
            .lines()
            .filter(|name| *name != "busybox")
        {
            symlink(BUSYBOX, bin.join(applet)).unwrap();
        }
        Some(node)
    }

    /// Also starts a holder if there is none.
    pub(crate) async fn restart_agent(&mut self) {
        (self.runtime, self.holder_pid) = connect(&self.data_dir).await;
    }

    pub(crate) fn layer(&self, name: &str, files: &[(&str, &str)]) -> PathBuf {
        let layer = self.data_dir.join(format!("worker/layers/{name:0>26}"));
        for (name, text) in files {
            let path = layer.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, text).unwrap();
            fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
        }
        layer
    }

    /// A new frontend whose CMD is a shell script.
    pub(crate) fn spec(&self, script: &str, change: impl FnOnce(&mut Container)) -> FrontendSpec {
        let mut container = Container {
            layers: vec![self.layer("base", &[])],
            config: ImageConfig {
                cmd: shell(script),
                ..ImageConfig::default()
            },
            command: None,
            init: true,
            host_network: false,
            security: Default::default(),
            hostname: "web-1".into(),
            node_host: "127.0.0.1".into(),
        };
        change(&mut container);
        FrontendSpec {
            id: FrontendKey(self.next_id.fetch_add(1, Ordering::Relaxed)),
            program: Program::Container(Box::new(container)),
            env: [].into(),
            port: None,
            manifest_port: None,
            limits: Limits::default(),
            termination_grace: Duration::ZERO,
            singleton: false,
            job: None,
        }
    }

    /// A step of a frontend.
    pub(crate) fn step(&self, id: FrontendKey, script: &str) -> FrontendSpec {
        let spec = self.spec("", |c| c.command = Some(Command::Words(shell(script))));
        FrontendSpec { id, ..spec }
    }

    pub(crate) async fn launch(&self, spec: FrontendSpec) -> Running {
        let prepared = self.runtime.prepare(spec).await.unwrap();
        self.runtime.start(prepared).await.unwrap()
    }

    /// Runs a frontend to its end and removes it.
    pub(crate) async fn run(&self, spec: FrontendSpec) -> Exit {
        let id = self.launch(spec).await.id;
        let exit = self.exit(id).await;
        self.runtime.remove(id).await.unwrap();
        exit
    }

    /// The output of a frontend that must succeed.
    pub(crate) async fn output(&self, spec: FrontendSpec) -> Vec<String> {
        let mut exit = self.run(spec).await;
        assert_eq!(exit.status, ExitStatus::Code(0), "{exit:?}");
        exit.last_lines
            .retain(|line| !line.starts_with("fleet: warning"));
        exit.last_lines
    }

    pub(crate) async fn exit(&self, id: FrontendKey) -> Exit {
        eventually("the frontend ends", async || self.ended(id).await).await
    }

    /// Waits for a line with `text` and returns the rest of it.
    pub(crate) async fn printed(&self, id: FrontendKey, text: &str) -> String {
        eventually(text, async || {
            assert_eq!(self.ended(id).await, None);
            let lines = self.runtime.tail(id, 100).await.unwrap();
            lines
                .iter()
                .find_map(|line| Some(line.split_once(text)?.1.trim().to_owned()))
        })
        .await
    }

    async fn ended(&self, id: FrontendKey) -> Option<Exit> {
        let frontends = self.runtime.adopt().await.unwrap();
        frontends
            .into_iter()
            .find(|frontend| frontend.id == id)?
            .exit
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        kill(self.holder_pid, Signal::TERM);
        let deadline = Instant::now() + DEADLINE;
        while is_alive(self.holder_pid) && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

async fn connect(data_dir: &Path) -> (ProcessRuntime, u32) {
    let holder = Client::ensure(data_dir, FLEETD.as_ref()).await.unwrap();
    let pid = holder.ping().await.unwrap().pid;
    let runtime = ProcessRuntime::new(holder, data_dir.into(), UIDS, settings());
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
