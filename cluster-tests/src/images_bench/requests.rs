//! CPU time per request to the same nginx binary, in a container and as a plain process.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use super::{BASE, add_second_node, median};
use crate::cluster::Cluster;
use crate::images::{Project, base_image};
use crate::node::Node;
use crate::programs::run;
use crate::workload;

const ROUNDS: usize = 7;
const REQUESTS: usize = 10_000;
const CONNECTIONS: usize = 16;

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
    server { listen $PORT; return 200 hello; }
}
CONF
exec usr/sbin/nginx -e stderr -p "$dir" -c nginx.conf
"#;

pub(super) async fn measure(cluster: &mut Cluster, app: &Project) -> Result<Vec<String>> {
    add_second_node(cluster).await?;
    extract_nginx(app)?;
    app.write("convox.yml", MANIFEST)?;
    app.write("serve.sh", SERVE)?;
    app.append("Dockerfile", "COPY serve.sh /\n")?;
    app.deploy().await?;
    let mut lines = vec![format!(
        "CPU time per request of ingress, keeper and nginx, median of {ROUNDS}"
    )];
    let worker = &cluster.nodes[1];
    for (name, ingress) in [
        ("the same node", worker),
        ("another node", &cluster.nodes[0]),
    ] {
        let (mut container, mut plain) = (Vec::new(), Vec::new());
        for _ in 0..ROUNDS {
            container.push(cost(app, "container", ingress, worker).await?);
            plain.push(cost(app, "plain", ingress, worker).await?);
        }
        let (container, plain) = (median(container), median(plain));
        lines.push(format!(
            "ingress on {name}: container {container:.1} us, plain process {plain:.1} us ({:.2} x)",
            container / plain
        ));
    }
    Ok(lines)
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
async fn cost(app: &Project, service: &str, ingress: &Node, worker: &Node) -> Result<f64> {
    // `f-` selects the cgroups of all frontends, including the keeper. The frontend of the other
    // service is idle and adds nothing.
    let cpu_used = || anyhow::Ok(cpu_time(ingress, "ingress")? + cpu_time(worker, "f-")?);
    let (host, before) = (app.host(service), cpu_used()?);
    let history = workload::burst(ingress.http(), &host, "/", CONNECTIONS, REQUESTS).await;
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
