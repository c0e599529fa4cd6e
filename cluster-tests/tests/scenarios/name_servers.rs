//! Knot with the zone `example.org`, Unbound as the machine's resolver, and Cloudflare's API before
//! the same zone. The test must have its own network and mounts.

use std::net::Ipv4Addr;
use std::process::{Command, Stdio};
use std::{fs, path::Path};

use anyhow::{Context as _, Result};
use fleet_cluster_tests::programs::{KillOnDrop, installed, run};
use fleet_cluster_tests::wait;

const SECRET: &str = "dGhlIGtleSBvZiBhIHRlc3QsIG9mIDMyIGJ5dGVzLi4=";
pub(crate) const RESOLVER: &str = "127.0.0.3";
pub(crate) const CLOUDFLARE: &str = "http://127.0.0.1:81";

pub(crate) struct NameServers {
    _children: Vec<KillOnDrop>,
}

/// Skips the test if they are not.
pub(crate) fn are_installed() -> bool {
    let are_installed = ["knotd", "knotc", "unbound"]
        .iter()
        .all(|it| installed(it).is_some());
    if !are_installed {
        fleet_testing::skip("it needs knot and unbound");
    }
    are_installed
}

fn program(name: &str) -> Result<Command> {
    installed(name)
        .map(Command::new)
        .context("it is not installed")
}

pub(crate) fn knotc(dir: &Path, line: &str) -> Result<String> {
    run(program("knotc")?
        .arg("-s")
        .arg(dir.join("knot.sock"))
        .args(line.split(' ')))
}

impl NameServers {
    /// Knot listens at `address`. The files `key` and `token` in `dir` get the secrets of the two APIs.
    pub(crate) async fn start(dir: &Path, address: Ipv4Addr, records: &str) -> Result<Self> {
        let path = dir.display();
        let zone = format!(
            "$ORIGIN example.org.\n$TTL 1\n@ SOA ns hostmaster 1 60 60 60 1\n@ NS ns\nns A {address}\n{records}"
        );
        let knot = format!(
            "server:\n  rundir: {path}\n  listen: {address}@53\ndatabase:\n  storage: {path}\n\
             key:\n  - id: fleet\n    algorithm: hmac-sha256\n    secret: {SECRET}\n\
             acl:\n  - id: update\n    key: fleet\n    action: update\n\
             zone:\n  - domain: example.org\n    file: {path}/zone\n    acl: update\n"
        );
        let unbound = format!(
            "server:\n interface: {RESOLVER}\n username: \"\"\n chroot: \"\"\n pidfile: \"\"\n directory: \"\"\n \
             use-syslog: no\n do-not-query-localhost: no\n module-config: iterator\n cache-max-ttl: 1\n use-caps-for-id: yes\n\
             stub-zone:\n name: example.org\n stub-addr: {address}\n"
        );
        for (name, text) in [
            ("zone", zone),
            ("knot.conf", knot),
            ("unbound.conf", unbound),
            ("resolv.conf", format!("nameserver {RESOLVER}\n")),
            ("key", format!("hmac-sha256:fleet:{SECRET}\n")),
            ("token", "the-token\r\n".to_owned()),
        ] {
            fs::write(dir.join(name), text)?;
        }
        run(Command::new("mount")
            .arg("--bind")
            .arg(dir.join("resolv.conf"))
            .arg("/etc/resolv.conf"))?;
        let log = fs::File::create(dir.join("dns.log"))?;
        let spawn = |command: &mut Command| {
            let command = command
                .stdin(Stdio::null())
                .stdout(log.try_clone()?)
                .stderr(log.try_clone()?);
            anyhow::Ok(KillOnDrop(command.spawn()?))
        };
        let children = vec![
            spawn(program("knotd")?.arg("-c").arg(dir.join("knot.conf")))?,
            spawn(
                program("unbound")?
                    .args(["-d", "-c"])
                    .arg(dir.join("unbound.conf")),
            )?,
            spawn(
                Command::new("/usr/bin/python3")
                    .args(["fixtures/cloudflare_api.py", "81"])
                    .args(installed("knotc"))
                    .arg(dir.join("knot.sock")),
            )?,
        ];
        wait::until("the name servers", async || {
            knotc(dir, "zone-read example.org")?;
            tokio::net::lookup_host("ns.example.org:53")
                .await
                .map(drop)?;
            Ok(tokio::net::TcpStream::connect("127.0.0.1:81")
                .await
                .map(drop)?)
        })
        .await
        .with_context(|| fs::read_to_string(dir.join("dns.log")).unwrap_or_default())?;
        Ok(Self {
            _children: children,
        })
    }
}
