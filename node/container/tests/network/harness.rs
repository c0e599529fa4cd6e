//! Namespaces, shell commands and polling.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::fd::AsFd;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, thread};

use fleet_container::network::Settings;

pub(crate) const DEADLINE: Duration = Duration::from_secs(120);
/// Settings that let fleet choose the address range of the containers.
pub(crate) const AUTOMATIC_RANGE: Settings = Settings {
    range: None,
    allow_link_local: false,
};
const CASE_VARIABLE: &str = "FLEET_TEST_NETWORK_CASE";
const PATH: &str = "/usr/sbin:/usr/bin:/sbin:/bin";
/// Resets the sysctls that a new network namespace inherits from the machine.
const RESET: &str = "ip link set lo up; cd /proc/sys/net/ipv4/conf
    echo 0 | tee all/forwarding default/forwarding all/rp_filter default/rp_filter >/dev/null";

/// Runs the test in a new process with its own network and mount namespaces and an empty `/run`.
pub(crate) fn isolated(test: impl FnOnce()) {
    isolated_cases(&[()], |()| test());
}

/// Like [`isolated`], with one process per case.
pub(crate) fn isolated_cases<T>(cases: &[T], test: impl FnOnce(&T)) {
    if let Ok(index) = env::var(CASE_VARIABLE) {
        sh(&format!("mount -t tmpfs tmpfs /run; {RESET}"));
        return test(&cases[index.parse::<usize>().unwrap()]);
    }
    let name = thread::current().name().unwrap().to_owned();
    let requirements = "unshare --net --mount nft list tables; ip -V; iptables -V; busybox true";
    if let Err(reason) = try_sh(requirements) {
        return fleet_testing::skip(reason);
    }
    for index in 0..cases.len() {
        let stderr = tempfile::NamedTempFile::new().unwrap();
        let output = Command::new("unshare")
            .args(["--net", "--mount"])
            .arg(env::current_exe().unwrap())
            .args(["--exact", "--include-ignored", "--nocapture", &name])
            .env(CASE_VARIABLE, index.to_string())
            .stderr(stderr.reopen().unwrap())
            .output()
            .unwrap();
        let stdout = String::from_utf8_lossy(&output.stdout);
        print!("{stdout}{}", fs::read_to_string(&stderr).unwrap());
        assert!(stdout.contains("ok. 1 passed"), "case {index} failed");
    }
}

/// What an isolated test has written to standard error.
pub(crate) fn stderr() -> String {
    fs::read_to_string("/proc/self/fd/2").unwrap()
}

/// A network namespace. A shell keeps it alive until dropping this value closes the shell's
/// standard input.
pub(crate) struct Namespace(Child);

impl Namespace {
    pub(crate) fn new() -> Self {
        let mut child = Command::new("unshare")
            .args(["--net", "sh", "-ec", &format!("{RESET}; echo; read _")])
            .env("PATH", PATH)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        child.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
        Self(child)
    }

    /// Another machine at `subnet.2`, whose default gateway is the test's namespace at `subnet.1`.
    pub(crate) fn neighbor(interface: &str, subnet: &str) -> Self {
        let neighbor = Self::new();
        let pid = neighbor.pid();
        sh(&format!(
            "ip link add name {interface} up type veth peer name eth0 netns {pid}
             ip address add {subnet}.1/24 dev {interface}"
        ));
        neighbor.sh(&format!(
            "ip address add {subnet}.2/24 dev eth0; ip link set eth0 up
             ip route add default via {subnet}.1"
        ));
        neighbor
    }

    pub(crate) fn pid(&self) -> u32 {
        self.0.id()
    }

    pub(crate) fn run<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        let namespace = File::open(format!("/proc/{}/ns/net", self.pid())).unwrap();
        let inside = || {
            rustix::thread::move_into_link_name_space(namespace.as_fd(), None).unwrap();
            work()
        };
        thread::scope(|scope| scope.spawn(inside).join().unwrap())
    }

    pub(crate) fn sh(&self, script: &str) -> String {
        self.run(|| sh(script))
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        let _ = self.0.wait();
    }
}

pub(crate) fn try_sh(script: &str) -> Result<String, String> {
    let mut command = Command::new("sh");
    command.args(["-ec", script]).env("PATH", PATH);
    let output = command.output().unwrap();
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
    }
}

pub(crate) fn sh(script: &str) -> String {
    try_sh(script).unwrap_or_else(|error| panic!("{script}: {error}"))
}

pub(crate) fn assert_connected(client: &TcpStream, program: &TcpStream) {
    for (mut from, mut to) in [(client, program), (program, client)] {
        let mut received = [0; 4];
        from.write_all(b"ping").unwrap();
        to.read_exact(&mut received).unwrap();
        assert_eq!(&received, b"ping");
    }
}

pub(crate) fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < DEADLINE, "timed out waiting until {what}");
        thread::sleep(Duration::from_millis(20));
    }
}

pub(crate) fn wait_until_no_container_is_left() {
    let directory = "ls /proc/sys/net/ipv4/conf";
    wait_until("veths are removed", || !sh(directory).contains("vfleet"));
}
