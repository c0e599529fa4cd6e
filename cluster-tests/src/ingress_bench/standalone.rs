//! An ingress without a control plane, with a generated route table.
//!
//! It is the ingress of a real node whose other processes are stopped. Without a control plane, an
//! ingress serves the table that it finds on disk, so the benchmark replaces that file.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result};
use fleet_proto::internal as wire;
use prost::Message as _;

use super::connector::Certificate;
use super::load;
use crate::cluster::Cluster;
use crate::wait;
use crate::workload;

/// The start of the table file: "FLIT" and the format version. A checksum of the encoded table
/// follows.
const MAGIC: &[u8; 5] = b"FLIT\x01";

const CERTIFICATE: &str = "bench";

/// Starts the ingress with `routes` hosts that lead to `backend`.
pub(super) async fn start(
    cluster: &mut Cluster,
    fleetd: Command,
    backend: SocketAddr,
    certificate: &Certificate,
    routes: usize,
) -> Result<(Child, SocketAddr)> {
    start_with(
        cluster,
        fleetd,
        certificate,
        vec![environment(routes, backend)],
    )
    .await
}

/// The environments must have the first [`load::host`].
pub(super) async fn start_with(
    cluster: &mut Cluster,
    mut fleetd: Command,
    certificate: &Certificate,
    environments: Vec<wire::EnvironmentRoutes>,
) -> Result<(Child, SocketAddr)> {
    let node = &mut cluster.nodes[0];
    let address = node.http();
    let table = node.dir.join("ingress/table.pb");
    // A node is ready before its ingress has stored a table with the session ticket keys.
    wait::until_true("a stored table", async || {
        let tls = read(&table).ok().and_then(|it| it.table?.tls);
        tls.is_some_and(|it| it.tickets.is_some())
    })
    .await?;
    if !node.processes().is_empty() {
        node.stop().await?;
    }

    rewrite(&table, environments, certificate)?;
    let settings = node.dir.join("run/settings.toml");
    let log = cluster.path().join("ingress.log");
    let log = std::fs::File::options()
        .create(true)
        .append(true)
        .open(log)?;
    let child = fleetd
        .args(["ingress", "--config"])
        .arg(settings)
        .env("TOKIO_WORKER_THREADS", "1")
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .spawn()
        .context("starting an ingress")?;
    workload::wait_until_served(address, &load::host(0), "/").await?;
    Ok((child, address))
}

/// Replaces the routes in the stored table, and keeps the fields that identify the cluster.
fn rewrite(
    path: &PathBuf,
    environments: Vec<wire::EnvironmentRoutes>,
    certificate: &Certificate,
) -> Result<()> {
    let mut table = read(path)?;
    // Keeps the cluster's session ticket keys.
    let tls = table.table.take().and_then(|stored| stored.tls);
    let tls = wire::ServedTls {
        certificates: vec![wire::ServedCertificate {
            name: CERTIFICATE.to_owned(),
            chain: vec![certificate.certificate.to_vec().into()],
            key: certificate.key.clone().into(),
            own_domain: String::new(),
        }],
        ..tls.unwrap_or_default()
    };
    table.table = Some(wire::RouteTable {
        generation: 1,
        environments,
        tls: Some(tls),
    });
    let body = table.encode_to_vec();
    let mut bytes = MAGIC.to_vec();
    bytes.extend(crc32c::crc32c(&body).to_le_bytes());
    bytes.extend(body);
    std::fs::write(path, bytes).with_context(|| format!("writing {}", path.display()))
}

/// All hosts lead to the same frontends, as in the runs of haproxy and nginx. Otherwise the
/// benchmark would measure rarely used upstream connections instead of routing.
fn environment(routes: usize, backend: SocketAddr) -> wire::EnvironmentRoutes {
    let (release, service) = ("R1".to_owned(), "www".to_owned());
    // Two frontends, so that the balancer has to choose. Both have the same address.
    let frontends = [1, 2].map(|frontend_id| wire::Backend {
        frontend_id,
        address: backend.to_string(),
        ..wire::Backend::default()
    });
    let host = |number| wire::HostRoute {
        host: load::host(number),
        release: release.clone(),
        service: service.clone(),
    };
    let domain = |host: &str, path: String| wire::DomainRoute {
        host: host.to_owned(),
        compress: path.is_empty(),
        path,
        release: release.clone(),
        service: service.clone(),
        ..wire::DomainRoute::default()
    };
    let prefixes = (0..load::PREFIXES).map(|it| domain(load::PREFIX_HOST, load::prefix(it)));
    wire::EnvironmentRoutes {
        domains: prefixes
            .chain([domain(load::GZIP_HOST, String::new())])
            .collect(),
        app: "bench".to_owned(),
        environment: "prod".to_owned(),
        active_release: release.clone(),
        hosts: (0..routes).map(host).collect(),
        pools: vec![wire::ReleasePool {
            release: release.clone(),
            service: service.clone(),
            backends: frontends.to_vec(),
            ..wire::ReleasePool::default()
        }],
        settings: Some(wire::RouteSettings::default()),
        certificate: CERTIFICATE.to_owned(),
        ..wire::EnvironmentRoutes::default()
    }
}

/// Returns an app with one host and one frontend.
pub(super) fn app(number: usize, backend: SocketAddr) -> wire::EnvironmentRoutes {
    let mut it = environment(1, backend);
    (it.app, it.domains, it.hosts[0].host) =
        (format!("app{number}"), Vec::new(), load::host(number));
    it.pools[0].backends.truncate(1);
    it.pools[0].backends[0].frontend_id = number as u64 + 1;
    it
}

fn read(path: &PathBuf) -> Result<wire::DurableTable> {
    let bytes = std::fs::read(path).with_context(|| format!("reading {}", path.display()))?;
    let body = bytes
        .get(MAGIC.len() + 4..)
        .context("the stored table is too short")?;
    Ok(wire::DurableTable::decode(body)?)
}
