//! CPU time per request to the same nginx binary, in a container and as a plain process.
//!
//! If `FLEET_BASELINE_BIN_DIR` is set, a second cluster with its `fleetd` is measured in turns.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use super::{BASE, add_second_node, median};
use crate::cluster::Cluster;
use crate::images::{Project, Registry, base_image};
use crate::node::Node;
use crate::process::Role;
use crate::programs::run;
use crate::workload;

const ROUNDS: usize = 7;
const REQUESTS: usize = 3_000;
const CONNECTIONS: usize = 16;

/// The name, the node of the ingress and the path. The app is on node 1.
const CASES: [(&str, usize, &str); 3] = [
    ("ingress on the same node", 1, "/"),
    ("ingress on another node", 0, "/"),
    (
        "ingress on another node, the app closes each connection",
        0,
        "/close",
    ),
];

const MANIFEST: &str = "services:
  container: &service
    command: [/bin/sh, serve.sh]
    port: 8080
    scale: 1
    nodeSelectorLabels: {role: run}
  plain:
    <<: *service
    build: {manifest: none}
";

const SERVE: &str = r#"dir=$(mktemp -d)
cat >"$dir/nginx.conf" <<CONF
daemon off; master_process off; user nobody root; pid pid;
events {}
http {
    access_log off; keepalive_requests 1000000;
    $(printf '%s_temp_path temp; ' client_body proxy fastcgi uwsgi scgi)
    server {
        listen $PORT;
        location / { return 200 hello; }
        location /close { keepalive_timeout 0; return 200 hello; }
    }
}
CONF
exec usr/sbin/nginx -e stderr -p "$dir" -c nginx.conf
"#;

pub(super) async fn measure(cluster: &mut Cluster, app: &Project) -> Result<Vec<String>> {
    deploy(cluster, app).await?;
    let baseline = start_baseline().await?;
    let mut lines = vec![format!(
        "CPU time per request of ingress, gateways, keeper and nginx, median of {ROUNDS}"
    )];
    for (name, ingress, path) in CASES {
        let mut services = ["container", "plain"].map(|name| (name, Vec::new(), Vec::new()));
        for _ in 0..ROUNDS {
            for (service, current, earlier) in &mut services {
                let host = app.host(service);
                current.push(cost(cluster, ingress, &host, path).await?);
                if let Some(baseline) = &baseline {
                    earlier.push(cost(baseline, ingress, &host, path).await?);
                }
            }
        }
        lines.push(format!("{name}:"));
        for (service, current, earlier) in services {
            let current = median(current);
            let mut line = format!("  {service} {current:.1} us");
            if !earlier.is_empty() {
                let earlier = median(earlier);
                line += &format!(", baseline {earlier:.1} us ({:.2} x)", current / earlier);
            }
            lines.push(line);
        }
    }
    baseline.map(Cluster::end).transpose()?;
    Ok(lines)
}

async fn start_baseline() -> Result<Option<Cluster>> {
    let Some(dir) = std::env::var_os("FLEET_BASELINE_BIN_DIR") else {
        return Ok(None);
    };
    let mut cluster = Cluster::start_with_daemon(1, &Path::new(&dir).join("fleetd")).await?;
    let _registry = Registry::start_mirror(&cluster, BASE).await?;
    let app = Project::example(&cluster, "nginx").await?;
    deploy(&mut cluster, &app).await?;
    Ok(Some(cluster))
}

async fn deploy(cluster: &mut Cluster, app: &Project) -> Result<()> {
    add_second_node(cluster).await?;
    extract_nginx(app)?;
    app.write("convox.yml", MANIFEST)?;
    app.write("serve.sh", SERVE)?;
    app.append("Dockerfile", "COPY serve.sh /\n")?;
    app.deploy().await.map(drop)
}

/// Copies the nginx binary from the base image into the app. The image is made of this
/// distribution's packages, so the binary also runs outside a container.
fn extract_nginx(app: &Project) -> Result<()> {
    let image = base_image(BASE)?;
    let manifest: serde_json::Value =
        serde_json::from_slice(&std::fs::read(image.join("manifest.json"))?)?;
    let digest = manifest["layers"][0]["digest"]
        .as_str()
        .context("the image has no layer")?;
    let layer = image.join(digest.trim_start_matches("sha256:"));
    run(Command::new("tar")
        .arg("-xf")
        .arg(layer)
        .arg("usr/sbin/nginx")
        .current_dir(&app.dir))
    .map(drop)
}

/// Returns the CPU microseconds per request.
async fn cost(cluster: &Cluster, ingress: usize, host: &str, path: &str) -> Result<f64> {
    let (ingress, worker) = (&cluster.nodes[ingress], &cluster.nodes[1]);
    // A baseline may have none.
    let has_gateways = !cluster.processes(&[Role::Gateway]).is_empty();
    // `f-` selects the cgroups of all frontends, including the keeper. The frontend of the other
    // service is idle and adds nothing.
    let cpu_used = || {
        let nodes = cluster.nodes.iter().filter(|_| has_gateways);
        let gateways: Result<f64> = nodes.map(|node| cpu_time(node, "gateway")).sum();
        anyhow::Ok(cpu_time(ingress, "ingress")? + gateways? + cpu_time(worker, "f-")?)
    };
    let before = cpu_used()?;
    let history = workload::burst(ingress.http(), host, path, CONNECTIONS, REQUESTS).await;
    ensure!(history.failed() == 0, "{history}");
    Ok((cpu_used()? - before) / REQUESTS as f64)
}

/// Returns the CPU microseconds used by the node's cgroups whose name starts with `prefix`.
fn cpu_time(node: &Node, prefix: &str) -> Result<f64> {
    let mut hierarchies = node.cgroups()?.into_iter();
    let top = hierarchies.find(|top| top.join("cgroup.controllers").exists());
    let mut micros = 0.0;
    for cgroup in std::fs::read_dir(top.context("the node has no v2 cgroup")?)? {
        let cgroup = cgroup?;
        if cgroup.file_name().to_string_lossy().starts_with(prefix) {
            let stat = std::fs::read_to_string(cgroup.path().join("cpu.stat"))?;
            let usage = stat
                .lines()
                .find_map(|line| line.strip_prefix("usage_usec "));
            micros += usage.context("cpu.stat has no usage")?.parse::<f64>()?;
        }
    }
    ensure!(micros > 0.0, "{} has no cgroup {prefix}*", node.name);
    Ok(micros)
}
