//! `./dev bench cache`: the CPU time of a cache hit, compared with Varnish and nginx.
//!
//! The cache needs a leader, so this is the ingress of a running node, with a thread for each core.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};

use super::connector::Connector;
pub use super::load::PAGES_HOST as HOST;
use super::load::{self, Request, Site};
use super::{CONNECTIONS, REQUESTS, RUNS, median, ratio};
use crate::cluster::Cluster;
use crate::images::Project;
use crate::ports::PortBlock;
use crate::process::{Role, status_mib, thread_time};
use crate::programs::{KillOnDrop, installed};
use crate::{wait, workload};

pub async fn deploy(cluster: &Cluster) -> Result<Project> {
    let app = Project::copy_of(cluster, "pages", "cluster-tests/fixtures/pages").await?;
    app.deploy().await?;
    Ok(app)
}

/// Requests distinct pages of 1 KiB, and returns the peak of the ingress above its earlier size.
pub async fn growth_mib(cluster: &Cluster, urls: usize) -> Result<f64> {
    let pid = cluster.nodes[0].process(Role::Ingress)?.pid;
    let before = status_mib(pid, "VmRSS")?;
    send(cluster.nodes[0].http(), Site::DistinctPages, urls).await?;
    Ok(status_mib(pid, "VmHWM")? - before)
}

pub async fn measure(print: impl Fn(&str)) -> Result<()> {
    let (cluster, ports) = (Cluster::start(1).await?, PortBlock::reserve()?);
    deploy(&cluster).await?;
    let node = &cluster.nodes[0];
    let port = node.frontends().iter().find_map(|it| it.variable("PORT"));
    let app = format!("127.0.0.1:{}", port.context("no frontend")?);
    let nginx = nginx(cluster.path(), ports.http(), &app)?;
    let varnish = varnish(cluster.path(), ports.api(), &app)?;
    let addresses = [node.http(), ports.api(), ports.http()];
    for address in addresses {
        wait::until("a hit", async || {
            let first = workload::get(address, HOST, "/news").await;
            let second = workload::get(address, HOST, "/news").await;
            ensure!(
                first.succeeded() && first.body() == second.body(),
                "{second:?}"
            );
            Ok(())
        })
        .await?;
    }
    let varnish_worker =
        fs::read_to_string(format!("/proc/{0}/task/{0}/children", varnish.0.id()))?;
    let pids = [
        node.process(Role::Ingress)?.pid.to_string(),
        varnish_worker.trim().to_owned(),
        nginx.0.id().to_string(),
    ];
    print("cache: CPU microseconds per hit, the median and all trials");
    for kib in [1, 100] {
        let mut trials: [Vec<f64>; 3] = Default::default();
        for address in addresses {
            send(address, Site::Page(kib << 10), 1).await?;
        }
        for index in (0..3).cycle().take(3 * RUNS) {
            let before = thread_time(&pids[index])?;
            send(addresses[index], Site::Page(kib << 10), REQUESTS).await?;
            let used = thread_time(&pids[index])?.saturating_sub(before);
            trials[index].push(used.as_secs_f64() * 1e6 / REQUESTS as f64);
        }
        let medians = trials.clone().map(|it| median(it).unwrap_or(f64::NAN));
        for (index, name) in ["fleet", "Varnish", "nginx"].iter().enumerate() {
            print(&format!(
                "  {kib:>3} KiB {name:<8} {:>6.1} {:.1?}",
                medians[index], trials[index]
            ));
        }
        print(&format!(
            "  ratio to the better peer (goal 0.8): {:.2}",
            ratio(&trials).unwrap_or(f64::NAN)
        ));
    }
    drop((nginx, varnish));
    cluster.end()
}

async fn send(to: SocketAddr, site: Site, requests: usize) -> Result<()> {
    let request = Request {
        routes: 1,
        body: 0,
        site,
    };
    load::keep_alive(Connector::Plain(to), request, CONNECTIONS, requests).await
}

fn nginx(dir: &Path, address: SocketAddr, app: &str) -> Result<KillOnDrop> {
    let dir = dir.display();
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|it| format!("{it}_temp_path {dir}/{it};"))
        .concat();
    let file = format!("{dir}/nginx.conf");
    let configuration = format!(
        "daemon off; master_process off; pid {dir}/pid; events {{}}
         http {{ access_log off; sendfile on; tcp_nopush on; open_file_cache max=1000; {temporary}
         keepalive_requests 100000000; proxy_cache_path {dir}/cache keys_zone=pages:10m;
         server {{ listen {address}; location / {{ proxy_cache pages; proxy_pass http://{app}; }} }} }}"
    );
    fs::write(&file, configuration)?;
    start("nginx", &["-e", "stderr", "-c", &file])
}

fn varnish(dir: &Path, address: SocketAddr, app: &str) -> Result<KillOnDrop> {
    let (dir, address) = (format!("{}/varnish", dir.display()), address.to_string());
    start(
        "varnishd",
        &[
            "-j", "none", "-F", "-T", "none", "-n", &dir, "-a", &address, "-b", app,
        ],
    )
}

fn start(name: &str, arguments: &[&str]) -> Result<KillOnDrop> {
    let program = installed(name)
        .with_context(|| format!("{name} is missing; ./dev bench cache installs it"))?;
    Ok(KillOnDrop(
        Command::new(program)
            .args(arguments)
            .stdin(Stdio::null())
            .spawn()?,
    ))
}
