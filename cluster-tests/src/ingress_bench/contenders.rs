//! The compared proxies, each with one worker thread and the same hosts.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use super::backend::Backend;
use super::connector::Certificate;
use super::{load, standalone};
use crate::cluster::Cluster;
use crate::programs::{KillOnDrop, installed};
use crate::wait;
use crate::workload;

/// A proxy that runs until it is dropped.
#[derive(Debug)]
pub struct Contender {
    pub name: &'static str,
    pub(super) http1: SocketAddr,
    pub(super) http2: SocketAddr,
    pub(super) https: SocketAddr,
    process: KillOnDrop,
}

/// Starts the ingress, and haproxy and nginx if they are installed. Each proxy routes `routes`
/// hosts to `backend`.
pub(super) async fn start(
    cluster: &mut Cluster,
    backend: &Backend,
    certificate: &Certificate,
    routes: usize,
) -> Result<Vec<Contender>> {
    let (process, address) = standalone::start(
        cluster,
        Command::new(crate::binaries::binaries()?.fleetd),
        backend.address,
        certificate,
        routes,
    )
    .await?;
    let mut contenders = vec![Contender {
        name: "fleet",
        http1: address,
        http2: address,
        https: cluster.nodes[0].https(),
        process: KillOnDrop(process),
    }];
    // The proxies use ports from the node's frontend range, which are free because the node runs no
    // frontends.
    let ports = cluster.nodes[0].ports.frontends();
    let mut ports = ports.map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
    for (name, configure) in [
        ("haproxy", haproxy as ConfigureFn),
        ("nginx", nginx as ConfigureFn),
    ] {
        let Some(program) = installed(name) else {
            continue;
        };
        let mut port = || ports.next().context("no port is free");
        let [http1, http2, https] = [port()?, port()?, port()?];
        let dir = cluster.path().join(format!("{name}-{routes}"));
        std::fs::create_dir_all(&dir)?;
        std::fs::write(dir.join("certificate.pem"), &certificate.pem)?;
        let (configuration, flags) =
            configure(&dir, [http1, http2, https], backend.address, routes)?;
        let file = dir.join("configuration");
        std::fs::write(&file, configuration)?;
        let process = Command::new(program)
            .args(flags)
            .arg(&file)
            .current_dir(&dir)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(std::fs::File::create(dir.join("errors"))?)
            .spawn()
            .with_context(|| format!("starting {name}"))?;
        let contender = Contender {
            name,
            http1,
            http2,
            https,
            process: KillOnDrop(process),
        };
        wait::until(&format!("{name} to respond"), async || {
            let response = workload::get(http1, &load::host(routes - 1), "/").await;
            let errors = std::fs::read_to_string(dir.join("errors")).unwrap_or_default();
            ensure!(response.succeeded(), "{:?}\n{errors}", response.outcome);
            Ok(())
        })
        .await?;
        contenders.push(contender);
    }
    Ok(contenders)
}

impl Contender {
    pub(super) fn cpu_time(&self) -> Result<Duration> {
        crate::process::thread_time(self.process.0.id())
    }

    pub(super) fn resident_mib(&self) -> Result<f64> {
        crate::process::status_mib(self.process.0.id(), "VmRSS")
    }
}

/// Returns a configuration for the three addresses (HTTP/1.1, HTTP/2, TLS), and the flags that
/// precede its path on the command line.
type ConfigureFn =
    fn(&Path, [SocketAddr; 3], SocketAddr, usize) -> Result<(String, &'static [&'static str])>;

fn haproxy(
    dir: &Path,
    [http1, http2, https]: [SocketAddr; 3],
    backend: SocketAddr,
    routes: usize,
) -> Result<(String, &'static [&'static str])> {
    let map = dir.join("hosts");
    let lines: String = (0..routes)
        .map(|number| format!("{} app\n", load::host(number)))
        .collect();
    std::fs::write(&map, lines)?;
    let configuration = format!(
        "global\n  nbthread 1\n  maxconn 9900\n\
         defaults\n  mode http\n  timeout connect 5s\n  timeout client 300s\n  timeout server 30s\n  \
         option forwardfor\n\
         frontend entry\n  bind {http1}\n  bind {http2} proto h2\n  \
         bind {https} ssl crt {} ssl-min-ver TLSv1.3\n  \
         use_backend %[req.hdr(host),lower,map({})]\n\
         backend app\n  http-reuse always\n  server s0 {backend}\n  server s1 {backend}\n",
        dir.join("certificate.pem").display(),
        map.display()
    );
    Ok((configuration, &["-db", "-f"]))
}

fn nginx(
    dir: &Path,
    [http1, http2, https]: [SocketAddr; 3],
    backend: SocketAddr,
    routes: usize,
) -> Result<(String, &'static [&'static str])> {
    let names: Vec<String> = (0..routes).map(load::host).collect();
    let names = names.join("\n");
    let dir = dir.display();
    let locations: String = (0..load::PREFIXES)
        .map(|it| {
            format!(
                "location {}/ {{ proxy_pass http://app; }}\n",
                load::prefix(it)
            )
        })
        .collect();
    let (prefix_host, gzip_host) = (load::PREFIX_HOST, load::GZIP_HOST);
    let kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let temporary: String = kinds
        .iter()
        .map(|kind| format!("{kind}_temp_path {dir}/{kind};\n"))
        .collect();
    let configuration = format!(
        "daemon off;\nmaster_process off;\npid {dir}/pid;\nerror_log stderr;\n\
         events {{ worker_connections 24000; }}\nhttp {{\naccess_log off;\n{temporary}\
         keepalive_requests 100000000;\nkeepalive_timeout 300s;\nhttp2_max_requests 100000000;\n\
         server_names_hash_max_size 65536;\nserver_names_hash_bucket_size 128;\n\
         ssl_protocols TLSv1.3; ssl_certificate {dir}/certificate.pem;\n\
         ssl_certificate_key {dir}/certificate.pem;\n\
         upstream app {{ server {backend}; server {backend}; keepalive 128;\n\
         keepalive_requests 100000000; }}\n\
         server {{ listen {http1}; listen {http2} http2; listen {https} ssl; server_name {names};\n\
         location / {{ proxy_pass http://app; }} }}\n\
         server {{ listen {http1}; server_name {prefix_host};\n{locations}}}\n\
         server {{ listen {http1}; server_name {gzip_host}; gzip on; gzip_vary on;\n\
         gzip_types application/json; proxy_buffers 8 16k; location / {{ proxy_pass http://app; }} }}\n\
         proxy_http_version 1.1;\n\
         proxy_set_header Connection \"\"; proxy_set_header Host $host;\n\
         proxy_set_header X-Forwarded-For $remote_addr;\n\
         server {{ listen {http1} default_server; listen {http2} default_server http2;\n\
         return 404; }}\n}}\n"
    );
    Ok((configuration, &["-e", "stderr", "-c"]))
}
