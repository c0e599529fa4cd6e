//! Extra ports, health checks on a port other than the main one, and links between services.
//!
//! A *link* gives a service the URL of another service in a variable, such as `API_URL`.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::images::{DEADLINE, Project, Registry};
use fleet_cluster_tests::wait;

use super::{BUSYBOX, isolated};

/// `web` and `api` have the same port. `api` becomes healthy only through its check's port, and the
/// two frontends of `plain` bind the same ports on one node. `plain` has no Dockerfile (`none` does
/// not exist), so it runs without a container. `stats` is an agent service: it has one frontend on
/// each node, and uses the node's ports.
const MANIFEST: &str = r#"
services:
  web:
    build: .
    port: 3000
    links: [api]
    initContainer: {command: "sh -c 'until wget -qO- $API_URL; do sleep 1; done'"}
    scale: 1
  api:
    build: .
    port: 3000
    ports: [4000]
    internal: true
    health: {port: 4001, path: /only-4001}
    scale: 2
  stats:
    build: .
    agent: {ports: [8126]}
    startupProbe: {tcpSocketPort: 8126, grace: 0, interval: 1, failureThreshold: 60}
  plain:
    build: {manifest: none}
    command: [/usr/bin/python3, -I, plain.py]
    ports: [5000, 5001/udp]
    health: {port: 5000}
    links: [web]
    scale: 2
"#;

const DOCKERFILE: &str = "FROM busybox\nCOPY serve /\nCMD [\"sh\", \"/serve\"]\n";

/// Each port responds with its number and the host name.
const SERVE: &str = r#"
for port in $PORT_4000 $PORT_4001 $PORT_8126 $PORT; do
    mkdir /$port && echo "$port $(hostname)" | tee /$port/only-$port >/$port/index.html
    httpd -p $port -h /$port
done
exec sleep 3600
"#;

/// Serves HTTP and TFTP. The test uses busybox's `tftp` as its UDP client.
const PLAIN: &str = r#"
import http.server, socket, threading
udp = socket.socket(type=socket.SOCK_DGRAM)
udp.bind(("0.0.0.0", 5001))
server = http.server.HTTPServer(("0.0.0.0", 5000), http.server.SimpleHTTPRequestHandler)
threading.Thread(target=server.serve_forever, daemon=True).start()
while True:
    request, client = udp.recvfrom(512)
    if request.startswith(b"\0\1"):
        udp.sendto(b"\0\3\0\1by udp\n", client)
"#;

#[test]
fn containers_reach_the_ports_of_other_services() -> Result<()> {
    isolated(BUSYBOX, async {
        let cluster = Cluster::start(1).await?;
        let _registry = Registry::start_mirror(&cluster, BUSYBOX).await?;
        let app = Project::create(&cluster, "shop").await?;
        app.write("fleet.yml", MANIFEST)?;
        app.write("Dockerfile", DOCKERFILE)?;
        app.write("serve", SERVE)?;
        app.write("plain.py", PLAIN)?;
        app.write("index.html", "by tcp\n")?;
        app.deploy().await?;
        app.wait_for_healthy(6).await?;
        let services = app.cli.ok(&["services"]).await?.stdout;
        ensure!(services.contains("5000 5001/udp"), "{services}");
        tokio::net::TcpStream::connect("127.0.0.1:8126").await?;

        let fetch = [
            "exec",
            "plain",
            "--",
            "sh",
            "-c",
            "busybox wget -Y off -qO- $WEB_URL",
        ];
        let page = app.cli.retry(&fetch).await?;
        ensure!(page.stdout.starts_with("3000 web"), "{page}");

        let script = "wget -qO- $API_URL api.shop.$RACK.local:4000 web:3000 stats:8126 \
                      plain:5000 && tftp -g -r file -l - plain 5001";
        let job = app
            .cli
            .ok(&["run", "web", "--", "sh", "-c", script])
            .await?;
        let lines = job.stdout.lines();
        let lines: Vec<_> = lines.filter_map(|line| line.split('-').next()).collect();
        let expected = [
            "3000 api",
            "4000 api",
            "3000 web",
            "8126 stats",
            "by tcp",
            "by udp",
        ];
        ensure!(lines == expected, "{}", job.stdout);

        // After all frontends of api are replaced, web reaches the new ones without a restart.
        let before = wait_for_api(&app, &BTreeSet::new()).await?;
        app.cli.ok(&["restart", "api"]).await?;
        wait_for_api(&app, &before).await?;
        cluster.end()
    })
}

/// Waits until `web` reaches two frontends of `api` that are not in `old`, and returns them.
async fn wait_for_api(app: &Project, old: &BTreeSet<String>) -> Result<BTreeSet<String>> {
    wait::until_within("two new frontends of api", DEADLINE, async || {
        let command = ["exec", "web", "--", "wget", "-qO-", "api:3000", "api:3000"];
        let pages = app.cli.ok(&command).await?.stdout;
        let reached: BTreeSet<_> = pages.lines().map(str::to_owned).collect();
        ensure!(reached.len() == 2 && reached.is_disjoint(old), "{pages}");
        Ok(reached)
    })
    .await
}
