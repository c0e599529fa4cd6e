//! A Nomad server with its clients. The caller provides a network namespace without a route outside.

use std::{
    fs::{self, File},
    net::SocketAddr,
    path::Path,
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use tempfile::TempDir;

use super::{DEADLINE, PROGRAM, Scheduler, kill_all};
use crate::{
    node,
    process::{self, Process},
    programs::{self, KillOnDrop},
    wait, workload,
};

const CGROUPS: [&str; 2] = ["nomad", "nomad.slice"];
const SERVER: &str = r#"
server {
  enabled = true
  bootstrap_expect = 1
  default_scheduler_config { scheduler_algorithm = "spread" }
}"#;
const CLIENT: &str = r#"
client {
  enabled = true
  servers = ["127.0.0.1:4647"]
  network_interface = "lo"
  cpu_total_compute = 4000
  gc_disk_usage_threshold = 100
  options = {
    "driver.allowlist" = "raw_exec"
    "fingerprint.denylist" = "env_aws,env_azure,env_digitalocean,env_gce,consul,vault"
  }
}
plugin "raw_exec" {
  config { enabled = true }
}"#;

pub(super) struct Nomad {
    agents: Vec<KillOnDrop>,
    root: TempDir,
}

impl Nomad {
    pub(super) async fn start(workers: usize) -> Result<Self> {
        ensure!(
            CGROUPS.iter().all(|it| node::top_groups(it).is_empty()),
            "this machine has the cgroups of another Nomad"
        );
        let mut nomad = Self {
            agents: Vec::new(),
            root: tempfile::tempdir()?,
        };
        for role in std::iter::once(SERVER).chain(std::iter::repeat_n(CLIENT, workers)) {
            nomad.start_agent(role)?;
        }
        wait::until_within(
            "the clients of Nomad",
            2 * wait::DEFAULT_DEADLINE,
            async || {
                let nodes = get("/v1/nodes").await?;
                let ready = nodes
                    .as_array()
                    .into_iter()
                    .flatten()
                    .filter(|it| it["Status"] == "ready")
                    .count();
                ensure!(ready == workers, "{ready} are ready");
                Ok(())
            },
        )
        .await
        .with_context(|| fs::read_to_string(nomad.path().join("1.log")).unwrap_or_default())?;
        Ok(nomad)
    }

    fn start_agent(&mut self, role: &str) -> Result<()> {
        let number = self.agents.len();
        let (dir, [http, rpc, serf]) = (
            self.path().join(number.to_string()),
            [4646, 4647, 4648].map(|it| it + 3 * number),
        );
        let settings = format!(
            r#"
name = "node{number}"
data_dir = {dir:?}
bind_addr = "127.0.0.1"
log_level = "WARN"
disable_update_check = true
ports {{ http = {http}, rpc = {rpc}, serf = {serf} }}
advertise {{ http = "127.0.0.1", rpc = "127.0.0.1", serf = "127.0.0.1" }}
consul {{ auto_advertise = false, server_auto_join = false, client_auto_join = false }}
limits {{ rpc_max_conns_per_client = 0 }}
{role}"#
        );
        let (file, log) = (
            dir.with_extension("hcl"),
            File::create(dir.with_extension("log"))?,
        );
        fs::write(&file, settings)?;
        let agent = command()?
            .args(["agent", "-config"])
            .arg(file)
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn();
        self.agents
            .push(KillOnDrop(agent.context("starting Nomad")?));
        Ok(())
    }
}

impl Scheduler for Nomad {
    /// As in fleet, all instances are replaced at once, and each is healthy after one second.
    async fn deploy(&self, instances: usize, seconds: u32) -> Result<()> {
        let job = format!(
            r#"
job "sleep" {{
  group "sleep" {{
    count = {instances}
    update {{
      max_parallel = {instances}
      health_check = "task_states"
      min_healthy_time = "1s"
    }}
    task "sleep" {{
      driver = "raw_exec"
      config {{
        command = "{PROGRAM}"
        args = ["{seconds}"]
      }}
      logs {{ disabled = true }}
      resources {{
        cpu = 10
        memory = 64
      }}
    }}
  }}
}}"#
        );
        let file = self.path().join("job.hcl");
        fs::write(&file, job)?;
        programs::run(command()?.args(["job", "run", "-detach"]).arg(file))?;
        let version = get("/v1/job/sleep").await?["Version"].take();
        wait::until_within("the deployment", DEADLINE, async || {
            let it = get("/v1/job/sleep/deployment").await?;
            ensure!(
                it["JobVersion"] == version && it["Status"] == "successful",
                "{it}"
            );
            Ok(())
        })
        .await
    }

    fn path(&self) -> &Path {
        self.root.path()
    }

    fn control(&self) -> Result<Process> {
        process::of_child(&self.agents[0].0)
    }
}

impl Drop for Nomad {
    fn drop(&mut self) {
        kill_all(self.path());
        // Each instance has a tmpfs for secrets.
        let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
        for point in mounts
            .lines()
            .filter_map(|it| it.split(' ').nth(1))
            .filter(|it| Path::new(it).starts_with(self.path()))
        {
            let _ = rustix::mount::unmount(point, rustix::mount::UnmountFlags::DETACH);
        }
        for group in CGROUPS.into_iter().flat_map(node::top_groups) {
            wait::blocking(wait::DEFAULT_DEADLINE, || node::remove_tree(&group));
        }
    }
}

fn command() -> Result<Command> {
    Ok(Command::new(
        programs::cache_dir()?.join("tools/nomad/bin/nomad"),
    ))
}

async fn get(path: &str) -> Result<Value> {
    let exchange = workload::get(SocketAddr::from(([127, 0, 0, 1], 4646)), "localhost", path).await;
    Ok(serde_json::from_str(
        exchange.body().with_context(|| format!("{exchange:?}"))?,
    )?)
}
