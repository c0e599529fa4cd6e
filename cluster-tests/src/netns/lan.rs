//! Creates and removes the network namespaces and the veth pairs between them.
//!
//! Each node has a namespace, which is connected to the namespace `lan`, the router. To cut the
//! connection between two nodes, the router sends their packets to the namespace `sink`, which
//! discards them.

use std::cell::Cell;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::{Context as _, Result, ensure};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::thread;
use crate::programs::run;

/// The number of networks that this process has created.
static NETWORK_COUNT: AtomicU32 = AtomicU32::new(0);

/// The nodes and the test each take a /30 subnet, and all must fit in one /24.
const MAX_NODES: usize = 60;

/// The network of one cluster. It is removed when the value is dropped.
#[derive(Debug)]
pub struct Lan {
    /// The prefix of the names of its namespaces.
    name: String,
    hosts: Vec<LanHost>,
    /// The number of cuts made so far, which gives each cut's device a unique name.
    pub(super) cut_count: Cell<u32>,
}

/// The namespace and the address of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LanHost {
    pub namespace: String,
    pub address: Ipv4Addr,
    /// The device of the router that it is connected to.
    pub(super) port: String,
}

impl LanHost {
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

    /// Listens in this namespace.
    pub fn listen(&self, address: SocketAddr) -> Result<std::net::TcpListener> {
        let bind = move || std::net::TcpListener::bind(address);
        Ok(thread::inside(&self.namespace, bind)??)
    }

    /// Returns whether a connection from this namespace to `address` succeeds.
    pub fn reaches(&self, address: SocketAddr) -> Result<bool> {
        thread::connects(&self.namespace, address)
    }
}

impl Lan {
    /// Returns whether this process can create networks. Skips the test if not.
    pub fn available() -> bool {
        let result = Lan::create(1);
        if let Err(why) = &result {
            fleet_testing::skip(format!("network namespaces cannot be created: {why:#}"));
        }
        result.is_ok()
    }

    /// Creates a network for `count` nodes.
    pub fn create(count: usize) -> Result<Lan> {
        ensure!(count <= MAX_NODES, "{count} nodes are too many");
        let pid = std::process::id();
        let network_number = NETWORK_COUNT.fetch_add(1, Ordering::Relaxed);
        let mut lan = Lan {
            name: format!("fleet-{pid}-{network_number}"),
            hosts: Vec::new(),
            cut_count: Cell::new(0),
        };
        let net = [
            10,
            64 + (pid % 128) as u8,
            ((pid / 128 + network_number) % 256) as u8,
        ];
        for suffix in ["lan", "sink"] {
            ip(&["netns", "add", &lan.namespace_name(suffix)])?;
        }
        // The test stays in its original namespace.
        let tester = format!("fl{pid}x{network_number}");
        lan.add_veth_pair("tester", &tester, None, host(net, 0, 1))?;
        ip(&[
            "addr",
            "add",
            &format!("{}/30", host(net, 0, 2)),
            "dev",
            &tester,
        ])?;
        ip(&["link", "set", "dev", &tester, "up"])?;
        let network = format!("{}/24", host(net, 0, 0));
        let router = host(net, 0, 1).to_string();
        ip(&["route", "add", &network, "via", &router])?;
        for number in 1..=count {
            lan.add_node(net, number)?;
        }
        run(Command::new("nsenter")
            .arg(format!("--net=/run/netns/{}", lan.namespace_name("lan")))
            .args([
                "--",
                "/bin/sh",
                "-c",
                "echo 1 > /proc/sys/net/ipv4/ip_forward",
            ]))?;
        Ok(lan)
    }

    fn add_node(&mut self, net: [u8; 3], number: usize) -> Result<()> {
        let namespace = self.namespace_name(&format!("n{number}"));
        ip(&["netns", "add", &namespace])?;
        let (router, address) = (host(net, number, 1), host(net, number, 2));
        let port = format!("port{number}");
        self.add_veth_pair(&port, "eth0", Some(&namespace), router)?;
        let namespace_option = ["-n", &namespace];
        let add = format!("{address}/30");
        ip_in(namespace_option, &["addr", "add", &add, "dev", "eth0"])?;
        for device in ["eth0", "lo"] {
            ip_in(namespace_option, &["link", "set", "dev", device, "up"])?;
        }
        ip_in(
            namespace_option,
            &["route", "add", "default", "via", &router.to_string()],
        )?;
        self.hosts.push(LanHost {
            namespace,
            address,
            port,
        });
        Ok(())
    }

    /// Creates a veth pair between the router's `port`, which gets `address`, and `device` in the
    /// namespace `to`. `None` is the namespace of the test.
    fn add_veth_pair(
        &self,
        port: &str,
        device: &str,
        to: Option<&str>,
        address: Ipv4Addr,
    ) -> Result<()> {
        let lan = self.namespace_name("lan");
        let namespace_option = ["-n", lan.as_str()];
        let mut add = vec!["link", "add", port, "type", "veth", "peer", "name", device];
        // A pid selects the namespace of that process.
        let own_pid = std::process::id().to_string();
        add.extend(["netns", to.unwrap_or(&own_pid)]);
        ip_in(namespace_option, &add)?;
        ip_in(
            namespace_option,
            &["addr", "add", &format!("{address}/30"), "dev", port],
        )?;
        ip_in(namespace_option, &["link", "set", "dev", port, "up"])
    }

    /// Returns the namespace and the address of node `index`, counted from 0.
    pub fn lan_host(&self, index: usize) -> Result<&LanHost> {
        let lan_host = self.hosts.get(index);
        lan_host.with_context(|| format!("no host {index} in a network of {}", self.hosts.len()))
    }

    /// Returns the address at which the nodes reach a server of the test.
    pub fn tester_address(&self) -> Result<Ipv4Addr> {
        let [a, b, c, _] = self.lan_host(0)?.address.octets();
        Ok(host([a, b, c], 0, 2))
    }

    /// Limits the link of each node in each direction.
    pub fn limit_rate(&self, megabits: u32) -> Result<()> {
        let (router, rate) = (self.namespace_name("lan"), format!("{megabits}mbit"));
        for node in &self.hosts {
            for (namespace, device) in [(&node.namespace, "eth0"), (&router, &node.port)] {
                run(Command::new("tc")
                    .args([
                        "-n", namespace, "qdisc", "add", "dev", device, "root", "tbf",
                    ])
                    .args(["rate", &rate, "burst", "1mb", "latency", "20ms"]))?;
            }
        }
        Ok(())
    }

    /// Lets each node reach a server on the test's loopback device at the same address, until the
    /// result is dropped.
    pub fn forward(&self, address: SocketAddr) -> Result<JoinSet<()>> {
        let mut tasks = JoinSet::new();
        for node in &self.hosts {
            let listener = node.listen(address)?;
            listener.set_nonblocking(true)?;
            let listener = TcpListener::from_std(listener)?;
            tasks.spawn(async move {
                while let Ok((mut client, _)) = listener.accept().await {
                    tokio::spawn(async move {
                        let mut server = TcpStream::connect(address).await?;
                        tokio::io::copy_bidirectional(&mut client, &mut server).await
                    });
                }
            });
        }
        Ok(tasks)
    }

    pub(super) fn namespace_name(&self, suffix: &str) -> String {
        format!("{}-{suffix}", self.name)
    }
}

impl Drop for Lan {
    /// Deleting a namespace deletes its devices and their veth peers, including the one of the
    /// test.
    #[expect(clippy::print_stderr, reason = "drop cannot return an error")]
    fn drop(&mut self) {
        let hosts = self.hosts.iter().map(|lan_host| lan_host.namespace.clone());
        for namespace in hosts.chain(["lan", "sink"].map(|suffix| self.namespace_name(suffix))) {
            if std::path::Path::new("/run/netns").join(&namespace).exists()
                && let Err(error) = ip(&["netns", "del", &namespace])
            {
                eprintln!("cannot delete the network namespace {namespace}: {error:#}");
            }
        }
    }
}

/// Returns address `offset` in the /30 subnet `number`. Offset 1 is the router, and offset 2 is the
/// node or, in subnet 0, the test.
fn host(net: [u8; 3], number: usize, offset: u8) -> Ipv4Addr {
    let [a, b, c] = net;
    Ipv4Addr::new(a, b, c, 4 * number as u8 + offset)
}

pub(super) fn ip(arguments: &[&str]) -> Result<()> {
    run(Command::new("ip").args(arguments)).map(drop)
}

pub(super) fn ip_in(namespace_option: [&str; 2], arguments: &[&str]) -> Result<()> {
    run(Command::new("ip").args(namespace_option).args(arguments)).map(drop)
}
