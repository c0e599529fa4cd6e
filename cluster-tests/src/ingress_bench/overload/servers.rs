//! The app servers and the other proxies, with their default queues.

use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result};
use rustix::process::{Pid, Signal, kill_process};

use crate::{cluster::Cluster, programs::installed, workload};

#[derive(Clone, Copy)]
pub(super) enum App {
    Gunicorn,
    Php,
    Node,
}

const WSGI: &str = "import time\ndef application(_, respond):\n time.sleep(0.1)\n respond('200 OK', [])\n return [b'ok']\n";
/// It blocks its event loop, as rendering does.
const NODE: &str = "const cell = new Int32Array(new SharedArrayBuffer(4));
    require('http').createServer((_, it) => { Atomics.wait(cell, 0, 0, 50); it.end('ok') }).listen(+process.argv[2], '127.0.0.1')";

pub(super) struct Servers {
    dir: tempfile::TempDir,
    ports: Vec<u16>,
    processes: Vec<Child>,
}

impl Servers {
    pub(super) fn new(cluster: &Cluster) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        std::fs::write(dir.path().join("app.py"), WSGI)?;
        std::fs::write(
            dir.path().join("app.php"),
            "<?php usleep(100000); echo 'ok';",
        )?;
        Ok(Self {
            dir,
            ports: cluster.nodes[0].ports.frontends().collect(),
            processes: Vec::new(),
        })
    }

    pub(super) async fn app(&mut self, app: App) -> Result<SocketAddr> {
        let address = self.address()?;
        match app {
            App::Gunicorn => {
                self.spawn(&format!("gunicorn --workers 2 --bind {address} app"), "")?
            }
            App::Node => self.spawn(&format!("node FILE {}", address.port()), NODE)?,
            App::Php => {
                let pool = format!(
                    "[global]\nerror_log = /dev/null\n[www]\nlisten = {address}\npm = static\npm.max_children = 2\n"
                );
                self.spawn("php-fpm -nFR -y FILE", &pool)?;
                let script = self.dir.path().join("app.php");
                let location = format!(
                    "fastcgi_pass {address}; fastcgi_param REQUEST_METHOD GET; fastcgi_param SCRIPT_FILENAME {};",
                    script.display()
                );
                return self.nginx(&location).await;
            }
        }
        ready(address).await
    }

    pub(super) async fn behind_nginx(&mut self, app: App) -> Result<SocketAddr> {
        let backend = self.app(app).await?;
        self.nginx(&format!("proxy_pass http://{backend};")).await
    }

    pub(super) async fn behind_haproxy(&mut self, app: App, maxconn: u32) -> Result<SocketAddr> {
        let (backend, address) = (self.app(app).await?, self.address()?);
        let configuration = format!(
            "global\n nbthread 1\n maxconn 4000\nlisten app\n bind {address}\n mode http\n option abortonclose\n \
             timeout queue 1s\n timeout connect 5s\n timeout client 60s\n timeout server 60s\n \
             server app {backend} maxconn {maxconn}\n"
        );
        self.spawn("haproxy -db -f FILE", &configuration)?;
        ready(address).await
    }

    /// Only the number of connections differs from the defaults.
    async fn nginx(&mut self, location: &str) -> Result<SocketAddr> {
        let address = self.address()?;
        let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|it| format!("{it}_temp_path {it};"))
            .concat();
        let configuration = format!(
            "daemon off; master_process off; pid {address}.pid; events {{ worker_connections 8000; }}
             http {{ access_log off; {paths} server {{ listen {address}; location / {{ {location} }} }} }}"
        );
        self.spawn("nginx -p . -e stderr -c FILE", &configuration)?;
        ready(address).await
    }

    fn address(&mut self) -> Result<SocketAddr> {
        Ok(([127, 0, 0, 1], self.ports.pop().context("no port is free")?).into())
    }

    /// The word FILE in `line` stands for a file with `contents`.
    fn spawn(&mut self, line: &str, contents: &str) -> Result<()> {
        let file = self.dir.path().join(self.processes.len().to_string());
        std::fs::write(&file, contents)?;
        let (name, arguments) = line.split_once(' ').context("no arguments")?;
        let mut command =
            Command::new(installed(name).with_context(|| format!("{name} is not installed"))?);
        command.args(arguments.split(' ').map(|it| {
            if it == "FILE" {
                file.as_os_str()
            } else {
                it.as_ref()
            }
        }));
        self.processes.push(
            command
                .current_dir(&self.dir)
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()?,
        );
        Ok(())
    }
}

async fn ready(address: SocketAddr) -> Result<SocketAddr> {
    workload::wait_until_served(address, "app", "/")
        .await
        .map(|()| address)
}

/// SIGKILL would leave the workers of a server running.
impl Drop for Servers {
    fn drop(&mut self) {
        for it in &self.processes {
            let _ = kill_process(Pid::from_child(it), Signal::TERM);
        }
        self.processes.iter_mut().for_each(|it| drop(it.wait()));
    }
}
