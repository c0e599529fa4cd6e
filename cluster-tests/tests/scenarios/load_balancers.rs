//! nginx and haproxy run in front of two ingresses, with TLS to the ingresses, while two
//! environments are deployed. No request fails.

use std::net::SocketAddr;
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::app::{self, APP, Shop};
use fleet_cluster_tests::cluster::{Cluster, DOMAIN};
use fleet_cluster_tests::programs::installed;
use fleet_cluster_tests::wait;
use fleet_cluster_tests::workload::{self, Load, RunningLoad};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

const ENVIRONMENTS: [&str; 2] = ["prod", "staging"];
/// Deploys are repeated until this many requests have been sent in total.
const REQUESTS: usize = 10_000;
const SETTINGS: &str = "trusted_proxies = ['127.0.0.1']\ningress_stop_delay = 0\n";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn no_request_fails_during_deploys() -> Result<()> {
    if installed("nginx").is_none() || installed("haproxy").is_none() {
        fleet_testing::skip("needs nginx and haproxy");
        return Ok(());
    }
    let cluster = Cluster::start_configured(2, SETTINGS).await?;
    let mut shop = Shop::create(cluster.path())?;
    cluster.cli.ok(&["apps", "create", APP]).await?;
    cluster
        .cli
        .ok(&["env", "create", "staging", "-a", APP])
        .await?;
    for environment in ENVIRONMENTS {
        // Turns off the guard period, in which a new release is watched for failures. Otherwise the
        // test would spend most of its time waiting instead of switching releases.
        cluster
            .cli
            .ok(&["env", "guard", environment, "0", "-a", APP])
            .await?;
    }
    deploy(&cluster, &mut shop, "v0").await?;
    let listen = [0, 1].map(|node| cluster.nodes[node].ports.spare());
    let balancers = [nginx(&cluster, listen[0])?, haproxy(&cluster, listen[1])?];
    let mut loads = Vec::new();
    for balancer in listen {
        for environment in ENVIRONMENTS {
            loads.push(load(balancer, environment).await?);
        }
    }
    let manifest = std::fs::read_to_string(shop.repository.dir.join("fleet.yml"))?;
    let manifest = manifest.replace("  www:\n", "  www:\n    bufferRequests: false\n");
    shop.repository.write("fleet.yml", &manifest)?;
    let mut deploys = 0;
    while loads.iter().map(|load| load.so_far().sent()).sum::<usize>() < REQUESTS {
        deploys += 1;
        deploy(&cluster, &mut shop, &format!("v{deploys}")).await?;
    }
    println!("{deploys} deploys of each environment");
    for load in loads {
        let history = load.stop().await?;
        println!("{history}");
        ensure!(history.failed() == 0, "{history}");
        ensure!(app::responses_from(&history, "v1") > 0, "{history}");
    }
    for mut balancer in balancers {
        balancer.kill().await?;
    }
    let log = std::fs::read_to_string(cluster.path().join("haproxy.log"))?;
    let passed_checks = log
        .matches("succeeded, reason: Layer7 check passed")
        .count();
    ensure!(passed_checks >= 2 && !log.contains("is DOWN"), "{log}");
    the_app_gets_a_request_before_its_body(cluster.nodes[0].http()).await?;
    cluster.end()
}

async fn deploy(cluster: &Cluster, shop: &mut Shop, label: &str) -> Result<()> {
    shop.commit_version(label)?;
    let cli = cluster.cli.in_dir(&shop.repository.dir);
    for environment in ENVIRONMENTS {
        cli.ok(&["deploy", "-a", APP, "-e", environment]).await?;
    }
    Ok(())
}

async fn load(balancer: SocketAddr, environment: &str) -> Result<RunningLoad> {
    let host = format!("www.{environment}.{APP}.{DOMAIN}");
    workload::wait_until_served(balancer, &host, "/").await?;
    let load = Load {
        host,
        path: app::VERSION_PAGE.to_owned(),
        ingresses: vec![balancer],
        rate: 100,
    };
    Ok(load.start())
}

/// Checks that `bufferRequests: false` has reached the ingress: the app rejects this
/// `Content-Length` although no body was sent.
async fn the_app_gets_a_request_before_its_body(ingress: SocketAddr) -> Result<()> {
    let host = app::host("www");
    let head = format!("POST / HTTP/1.1\r\nHost: {host}\r\nContent-Length: 500000000\r\n\r\n");
    let mut stream = TcpStream::connect(ingress).await?;
    stream.write_all(head.as_bytes()).await?;
    let mut status = [0; 12];
    tokio::time::timeout(wait::DEFAULT_DEADLINE, stream.read_exact(&mut status)).await??;
    ensure!(&status == b"HTTP/1.1 413", "{}", status.escape_ascii());
    Ok(())
}

/// Starts nginx without retries. It reuses a connection for any host, regardless of the server name
/// in the handshake.
fn nginx(cluster: &Cluster, listen: SocketAddr) -> Result<Child> {
    let [one, two] = [0, 1].map(|node| cluster.nodes[node].https());
    let kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let temporary = kinds
        .map(|kind| format!("{kind}_temp_path nginx-{kind};"))
        .concat();
    let configuration = format!(
        "daemon off; master_process off; pid nginx.pid; error_log stderr; events {{}}
         http {{
           access_log off; {temporary}
           upstream fleet {{ server {one}; server {two}; keepalive 16; }}
           server {{
             listen {listen};
             location / {{
               proxy_pass https://fleet; proxy_http_version 1.1; proxy_next_upstream off;
               proxy_ssl_server_name on; proxy_ssl_name $host;
               proxy_set_header Host $host; proxy_set_header Connection \"\";
               proxy_set_header X-Forwarded-For $remote_addr;
             }}
           }}
         }}"
    );
    start(
        cluster,
        "nginx",
        &["-p", ".", "-e", "stderr", "-c"],
        &configuration,
    )
}

/// Starts haproxy without retries. It sends one server name for all hosts, and uses HTTP/1.1 to one
/// ingress and HTTP/2 to the other.
fn haproxy(cluster: &Cluster, listen: SocketAddr) -> Result<Child> {
    let [one, two] = [0, 1].map(|node| cluster.nodes[node].https());
    let name = app::host("www");
    let configuration = format!(
        "global
           maxconn 1000
         listen fleet
           mode http
           bind {listen}
           timeout connect 30s
           timeout client 60s
           timeout server 60s
           timeout check 30s
           retries 0
           http-reuse always
           option forwardfor
           option log-health-checks
           option httpchk GET /.well-known/fleet/ready
           default-server ssl verify none sni str({name}) check inter 2s fall 2
           server one {one}
           server two {two} alpn h2 check-alpn http/1.1
"
    );
    start(cluster, "haproxy", &["-db", "-f"], &configuration)
}

fn start(cluster: &Cluster, name: &str, flags: &[&str], configuration: &str) -> Result<Child> {
    let file = cluster.path().join(format!("{name}.conf"));
    std::fs::write(&file, configuration)?;
    let log = std::fs::File::create(file.with_extension("log"))?;
    let mut command = Command::new(installed(name).context("it is not installed")?);
    command.args(flags).arg(file).current_dir(cluster.path());
    command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(log);
    Ok(command.kill_on_drop(true).spawn()?)
}
