//! Third-party clients through the ingress: Python's grpcio, a WebSocket client, curl with HTTP/1
//! and HTTP/2, and h2load. All but h2load run with and without TLS between ingress and frontend.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::binaries::source_root;
use fleet_cluster_tests::cli::REFUSED;
use fleet_cluster_tests::cluster::{Cluster, DOMAIN};
use fleet_cluster_tests::python::{self, GRPC, WEBSOCKETS};
use fleet_cluster_tests::workload;
use tokio::process::Command;

const APP: &str = "orchard";

#[tokio::test(flavor = "multi_thread")]
async fn third_party_clients_work_through_the_ingress() -> Result<()> {
    let grpc = GRPC.python().await?;
    let cluster = Cluster::start(2).await?;
    deploy(&cluster, &grpc).await?;
    let ingress = cluster.nodes[1].http();

    for (api, web) in [("api", "web"), ("secure-api", "secure-web")] {
        let authority = host(api);
        let unknown = format!("unknown.{DOMAIN}");
        let script = fixture("grpc_client.py");
        run_client(Command::new(&grpc).args([&script, &ingress.to_string(), &authority, &unknown]))
            .await?;
        match WEBSOCKETS.python().await {
            Ok(python) => {
                let script = fixture("websocket_client.py");
                run_client(Command::new(python).args([&script, &ingress.to_string(), &host(web)]))
                    .await?;
            }
            Err(error) => fleet_testing::skip(format!(
                "Python's WebSocket client is not available: {error:#}"
            )),
        }
        curl(ingress, &host(web)).await?;
    }
    for service in ["impatient", "secure-impatient"] {
        let slow = workload::get(ingress, &host(service), "/slow").await;
        ensure!(
            !slow.succeeded() && format!("{:?}", slow.outcome).contains("504"),
            "the timeout of {service} has no effect: {:?}",
            slow.outcome
        );
    }
    if !h2load(ingress, &host("web")).await? {
        fleet_testing::skip("h2load is not installed (package nghttp2-client)");
    }

    domains(&cluster).await?;
    cluster.end()
}

/// Deploys the app, which has a gRPC and an HTTP health check. `grpc` is the Python interpreter of
/// a virtual environment with grpcio.
async fn deploy(cluster: &Cluster, grpc: &Path) -> Result<()> {
    let sources = cluster.path().join(APP);
    python::copy_without_bytecode(
        &source_root().join("cluster-tests/fixtures/protocols"),
        &sources,
    )?;
    // The app includes a copy of grpcio, because frontends cannot read the files of the user who
    // runs the test.
    let packages = python::packages(grpc)?;
    python::copy_without_bytecode(&packages.join("grpc"), &sources.join("lib/grpc"))?;
    std::fs::copy(
        packages.join("typing_extensions.py"),
        sources.join("lib/typing_extensions.py"),
    )?;
    let certified = rcgen::generate_simple_self_signed(["unrelated.test".to_owned()])?;
    let key = fleet_trust::pem_section("PRIVATE KEY", &certified.signing_key.serialize_der());
    let certificate = fleet_trust::pem_section("CERTIFICATE", certified.cert.der());
    std::fs::write(sources.join("key.pem"), key)?;
    std::fs::write(sources.join("cert.pem"), certificate)?;
    let cli = cluster.cli.in_dir(&sources);
    cli.ok(&["apps", "create", APP]).await?;
    cli.ok(&["env", "set", "DOMAIN=apples.test", "-a", APP])
        .await?;
    cli.ok(&["deploy", "-a", APP]).await.map(drop)
}

/// A custom domain routes to its service, and only one environment can use it.
async fn domains(cluster: &Cluster) -> Result<()> {
    let ingress = cluster.nodes[0].http();
    workload::wait_until_served(ingress, "apples.test", "/").await?;
    let cli = cluster.cli.in_dir(&cluster.path().join(APP));
    cli.ok(&["env", "create", "staging", "-a", APP]).await?;
    cli.ok(&[
        "env",
        "set",
        "DOMAIN=apples.test",
        "-a",
        APP,
        "-e",
        "staging",
    ])
    .await?;
    let expected_messages =
        ["domain apples.test of service web belongs to environment prod of orchard"];
    let deploy_command = ["deploy", "-a", APP, "-e", "staging"];
    cli.expect_failure(REFUSED, &expected_messages, &deploy_command)
        .await
        .map(drop)
}

async fn curl(ingress: SocketAddr, host: &str) -> Result<()> {
    let page = format!("http://{host}:{}", ingress.port());
    let resolve = format!("{host}:{}:{}", ingress.port(), ingress.ip());
    let file = big_file()?;
    let upload = format!("@{}", file.path().display());
    for version in ["--http1.1", "--http2-prior-knowledge", "--http1.0"] {
        let fetch = async |what: &[&str]| {
            let common = [
                "--silent",
                "--show-error",
                "--fail",
                "--noproxy",
                "*",
                "--max-time",
                "60",
                version,
            ];
            let curl = Command::new("curl")
                .args(common)
                .args(["--resolve", &resolve])
                .args(what)
                .stdin(Stdio::null())
                .output();
            let output = curl.await.context("running curl")?;
            let errors = String::from_utf8_lossy(&output.stderr).into_owned();
            ensure!(output.status.success(), "curl {version} {what:?}: {errors}");
            anyhow::Ok(String::from_utf8_lossy(&output.stdout).into_owned())
        };
        let events = fetch(&["--no-buffer", &format!("{page}/events")]).await?;
        ensure!(events == "data: 0\n\ndata: 1\n\ndata: 2\n\n", "{events:?}");
        let received_bytes = fetch(&["--data-binary", &upload, &format!("{page}/upload")]).await?;
        ensure!(
            received_bytes == UPLOAD_BYTES.to_string(),
            "{version}: {received_bytes}"
        );
        // A cookie pins the client to one frontend.
        let jar = tempfile::NamedTempFile::new()?;
        let jar = jar.path().to_string_lossy().into_owned();
        let mut frontends = std::collections::BTreeSet::new();
        for _ in 0..6 {
            frontends.insert(fetch(&["-b", &jar, "-c", &jar, &format!("{page}/")]).await?);
        }
        ensure!(frontends.len() == 1, "{version}: {frontends:?}");
    }
    Ok(())
}

/// The size of the upload, about a hundred times that of any buffer on the path.
const UPLOAD_BYTES: usize = 8 << 20;

fn big_file() -> Result<tempfile::NamedTempFile> {
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(file.path(), vec![b'a'; UPLOAD_BYTES])?;
    Ok(file)
}

/// Runs h2load with 100 concurrent streams. Each may need a connection to the app, so they must fit
/// in its listen backlog of 128. Returns `false` if h2load is not installed.
async fn h2load(ingress: SocketAddr, host: &str) -> Result<bool> {
    let output = Command::new("h2load")
        .args(["-n", "2000", "-c", "1", "-m", "100"])
        .args(["-H", &format!(":authority: {host}")])
        .arg(format!("http://{ingress}/"))
        .stdin(Stdio::null())
        .output()
        .await;
    let Ok(output) = output else {
        return Ok(false);
    };
    let stdout = String::from_utf8_lossy(&output.stdout);
    ensure!(
        stdout.contains("2000 succeeded, 0 failed, 0 errored"),
        "{stdout}"
    );
    ensure!(stdout.contains("2000 2xx, 0 3xx, 0 4xx, 0 5xx"), "{stdout}");
    Ok(true)
}

async fn run_client(command: &mut Command) -> Result<()> {
    let output = command.stdin(Stdio::null()).output().await?;
    let stdout = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?}: {stdout}\n{errors}");
    ensure!(stdout.trim() == "done", "{stdout}");
    Ok(())
}

fn host(service: &str) -> String {
    format!("{service}.prod.{APP}.{DOMAIN}")
}

fn fixture(name: &str) -> String {
    let path = source_root()
        .join("cluster-tests/fixtures/protocols")
        .join(name);
    path.to_string_lossy().into_owned()
}
