//! The examples of docs/reference/api.md, errors as the gRPC libraries of Python and Go read them,
//! and a client generated from the OpenAPI file.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use fleet_cluster_tests::app::Shop;
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::programs::run;
use fleet_cluster_tests::python::{API_CLIENT, Environment};
use fleet_cluster_tests::wait;

const OPENAPI_FILE: &str = "../docs/openapi.json";
const OPENAPI_TOOLS: Environment = Environment {
    name: "python-openapi",
    packages: &["openapi-python-client==0.29.*", "openapi-spec-validator"],
    modules: "openapi_python_client, openapi_spec_validator",
};

/// A protoc flag that selects the API of the released version 0.5.0 instead of the current one.
const RELEASED_API: &str = "--descriptor_set_in=compat/interface/fleet-v1.pb";

const EXAMPLE_OUTPUT: &str = "created blog
error UNKNOWN_APP: did you mean \"blog\"?
app blog
app store
event app of blog: app blog locked
";

/// Starts a cluster with one app, and writes its CA certificate to a file.
async fn start() -> Result<(Cluster, PathBuf)> {
    let cluster = Cluster::start(1).await?;
    cluster.cli.ok(&["apps", "create", "store"]).await?;
    let ca = cluster.path().join("ca.pem");
    std::fs::write(
        &ca,
        cluster.cli.ok(&["cluster", "ca", "show"]).await?.stdout,
    )?;
    Ok((cluster, ca))
}

/// Passes the cluster's address, CA file and token to a client program.
fn connect<'a>(command: &'a mut Command, cluster: &Cluster, ca: &Path) -> &'a mut Command {
    command
        .arg(cluster.nodes[0].api().to_string())
        .arg(ca)
        .env("FLEET_TOKEN", &cluster.credentials.operator_token)
        .env("no_proxy", "127.0.0.1")
}

#[tokio::test(flavor = "multi_thread")]
async fn python_runs_the_example_and_reads_errors() -> Result<()> {
    let python = API_CLIENT.python().await?;
    let (cluster, ca) = start().await?;
    let script = |path: &str, api: &str, name: &str| -> Result<Command> {
        let generated = cluster.path().join(name);
        std::fs::create_dir(&generated)?;
        let outputs =
            ["python", "grpc_python"].map(|kind| format!("--{kind}_out={}", generated.display()));
        let files = ["common", "apps", "events"].map(|name| format!("fleet/v1/{name}.proto"));
        run(Command::new(&python)
            .args(["-m", "grpc_tools.protoc", api])
            .args(outputs)
            .args(files))?;
        let mut command = Command::new(&python);
        connect(
            command.arg(path).env("PYTHONPATH", generated),
            &cluster,
            &ca,
        );
        Ok(command)
    };
    let output = run(script("../examples/api/client.py", "-I../proto", "current")?.arg("blog"))?;
    ensure!(output == EXAMPLE_OUTPUT, "{output}");
    run(&mut script(
        "fixtures/api/errors.py",
        RELEASED_API,
        "released",
    )?)?;
    cluster.end()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn go_runs_the_example_and_reads_errors() -> Result<()> {
    let build_dir = tempfile::tempdir()?;
    let build = |name: &str, options: &[&str]| -> Result<Command> {
        let dir = build_dir.path().join(name);
        run(Command::new("../examples/api/build-go.sh")
            .arg(&dir)
            .args(options))?;
        Ok(Command::new(dir.join("client")))
    };
    let mut example = build("current", &[])?;
    let mut errors = build("released", &["fixtures/api/errors.go", RELEASED_API])?;
    let (cluster, ca) = start().await?;
    let output = run(connect(&mut example, &cluster, &ca).arg("blog"))?;
    ensure!(output == EXAMPLE_OUTPUT, "{output}");
    let output = run(connect(&mut errors, &cluster, &ca))?;
    let expected = [
        "Unauthenticated UNAUTHENTICATED candidates=0",
        "NotFound UNKNOWN_APP candidates=1",
        "InvalidArgument INVALID_VALUE field=request_id candidates=0",
        "AlreadyExists ALREADY_EXISTS candidates=0",
        "InvalidArgument INVALID_NAME field= candidates=0",
    ];
    ensure!(output.lines().eq(expected), "{output}");
    cluster.end()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_client_generated_from_openapi_scales_a_service() -> Result<()> {
    let python = OPENAPI_TOOLS.python().await?;
    let generated = tempfile::tempdir()?;
    run(Command::new(&python)
        .args(["-m", "openapi_python_client", "generate", "--meta", "none"])
        .args(["--path", OPENAPI_FILE, "--output-path"])
        .arg(generated.path().join("fleet_client")))?;
    let cluster = Cluster::start(1).await?;
    Shop::deploy(&cluster, "one").await?;
    let ingress = cluster.nodes[0].https().to_string();
    wait::until("the dashboard", async || {
        run(Command::new("curl")
            .args(["-fsSk", "--noproxy", "*", "-m", "60", "--connect-to"])
            .args([&format!("::{ingress}"), "https://dashboard.localhost/"]))
    })
    .await?;
    let output = run(Command::new(&python)
        .args(["fixtures/api/openapi.py", OPENAPI_FILE, &ingress])
        .env("PYTHONPATH", generated.path())
        .env("FLEET_TOKEN", &cluster.credentials.operator_token))?;
    let expected = [
        "404 UNKNOWN_SERVICE ['admin']",
        "PROGRESS_OUTCOME_OK",
        "3 of 3",
    ];
    ensure!(output.lines().eq(expected), "{output}");
    cluster.end()
}
