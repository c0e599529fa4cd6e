//! Creates and removes the network namespaces and the veth pairs between them.

use std::cell::Cell;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::{Context as _, Result, ensure};

use super::thread;
use crate::programs::run;

/// The number of networks that this process has created.
static MADE: AtomicU32 = AtomicU32::new(0);

/// The maximum number of nodes in a /24 network. Each node uses four addresses, and so does the
/// test.
const MOST: usize = 60;

/// The network of one cluster. It is removed when the value is dropped.
#[derive(Debug)]
pub struct Lan {
    /// The prefix of the names of its namespaces.
    name: String,
    seats: Vec<Seat>,
    pub(super) cuts: Cell<u32>,
}

/// The namespace and the address of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Seat {
    pub namespace: String,
    pub address: Ipv4Addr,
    /// The device of the router that it is connected to.
    pub(super) port: String,
}

impl Seat {
    /// Returns a command that runs `program` in this namespace.
    pub fn command(&self, program: &std::path::Path) -> Command {
        // `ip netns exec` would mount a new /sys, which hides the cgroups.
        let mut command = Command::new("nsenter");
        command
            .arg(format!("--net=/run/netns/{}", self.namespace))
            .arg("--")
            .arg(program);
        command
    }

    /// Returns whether a connection from this namespace to `address` succeeds.
    pub fn reaches(&self, address: SocketAddr) -> Result<bool> {
        thread::connects(&self.namespace, address)
    }
}

impl Lan {
    /// Returns whether this process can create networks. Prints the reason if not.
    #[allow(clippy::print_stderr, reason = "a test that shows nothing tells it")]
    pub fn possible() -> bool {
        let tried = Lan::create(1);
        if let Err(why) = &tried {
            eprintln!("SKIPPED: no networks can be made here, so nothing was shown: {why:#}");
        }
        tried.is_ok()
    }

    /// Creates a network for `count` nodes.
    pub fn create(count: usize) -> Result<Lan> {
        ensure!(count <= MOST, "{count} nodes are too many");
        let pid = std::process::id();
        let made = MADE.fetch_add(1, Ordering::Relaxed);
        let mut lan = Lan {
            name: format!("fleet-{pid}-{made}"),
            seats: Vec::new(),
            cuts: Cell::new(0),
        };
        let net = [10, 64 + (pid % 128) as u8, ((pid / 128 + made) % 256) as u8];
        for what in ["lan", "sink"] {
            ip(&["netns", "add", &lan.of(what)])?;
        }
        // The test stays in its original namespace.
        let tester = format!("fl{pid}x{made}");
        lan.wire("tester", &tester, None, host(net, 0, 1))?;
        ip(&[
            "addr",
            "add",
            &format!("{}/30", host(net, 0, 2)),
            "dev",
            &tester,
        ])?;
        ip(&["link", "set", "dev", &tester, "up"])?;
        let whole = format!("{}/24", host(net, 0, 0));
        let router = host(net, 0, 1).to_string();
        ip(&["route", "add", &whole, "via", &router])?;
        for number in 1..=count {
            lan.seat_node(net, number)?;
        }
        run(Command::new("nsenter")
            .arg(format!("--net=/run/netns/{}", lan.of("lan")))
            .args([
                "--",
                "/bin/sh",
                "-c",
                "echo 1 > /proc/sys/net/ipv4/ip_forward",
            ]))?;
        Ok(lan)
    }

    fn seat_node(&mut self, net: [u8; 3], number: usize) -> Result<()> {
        let namespace = self.of(&format!("n{number}"));
        ip(&["netns", "add", &namespace])?;
        let (router, address) = (host(net, number, 1), host(net, number, 2));
        let port = format!("port{number}");
        self.wire(&port, "eth0", Some(&namespace), router)?;
        let inside = ["-n", &namespace];
        let add = format!("{address}/30");
        ip_in(inside, &["addr", "add", &add, "dev", "eth0"])?;
        for device in ["eth0", "lo"] {
            ip_in(inside, &["link", "set", "dev", device, "up"])?;
        }
        ip_in(
            inside,
            &["route", "add", "default", "via", &router.to_string()],
        )?;
        self.seats.push(Seat {
            namespace,
            address,
            port,
        });
        Ok(())
    }

    /// Creates a veth pair between the router's `port`, which gets `address`, and `device` in the
    /// namespace `to`.
    fn wire(&self, port: &str, device: &str, to: Option<&str>, address: Ipv4Addr) -> Result<()> {
        let lan = self.of("lan");
        let inside = ["-n", lan.as_str()];
        let mut add = vec!["link", "add", port, "type", "veth", "peer", "name", device];
        // A pid selects the namespace of that process.
        let own = std::process::id().to_string();
        add.extend(["netns", to.unwrap_or(&own)]);
        ip_in(inside, &add)?;
        ip_in(
            inside,
            &["addr", "add", &format!("{address}/30"), "dev", port],
        )?;
        ip_in(inside, &["link", "set", "dev", port, "up"])
    }

    /// Returns the namespace and the address of node `index`, counted from 0.
    pub fn seat(&self, index: usize) -> Result<&Seat> {
        let seat = self.seats.get(index);
        seat.with_context(|| format!("there is no seat {index} of {}", self.seats.len()))
    }

    pub(super) fn of(&self, what: &str) -> String {
        format!("{}-{what}", self.name)
    }
}

impl Drop for Lan {
    /// Deleting a namespace deletes its devices and their veth peers, including the one of the
    /// test.
    #[expect(
        clippy::print_stderr,
        reason = "nobody else could say what is left on the machine"
    )]
    fn drop(&mut self) {
        let seats = self.seats.iter().map(|seat| seat.namespace.clone());
        for namespace in seats.chain(["lan", "sink"].map(|what| self.of(what))) {
            if std::path::Path::new("/run/netns").join(&namespace).exists()
                && let Err(error) = ip(&["netns", "del", &namespace])
            {
                eprintln!("the network namespace {namespace} is left: {error:#}");
            }
        }
    }
}

fn host(net: [u8; 3], number: usize, part: u8) -> Ipv4Addr {
    let [a, b, c] = net;
    Ipv4Addr::new(a, b, c, 4 * number as u8 + part)
}

pub(super) fn ip(arguments: &[&str]) -> Result<()> {
    run(Command::new("ip").args(arguments)).map(drop)
}

pub(super) fn ip_in(inside: [&str; 2], arguments: &[&str]) -> Result<()> {
    run(Command::new("ip").args(inside).args(arguments)).map(drop)
}
