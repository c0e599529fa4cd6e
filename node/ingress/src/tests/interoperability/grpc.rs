//! grpc-go and grpc-java as clients of a grpc-go server behind the ingress.

use std::path::Path;

use fleet_proto::internal::backend::Protocol;

use super::{command, fixture, installed, output, routes_to, serve};
use crate::tests::harness::{HOST, Ingress, start_ingress};

const GOPATH: &str = "/usr/share/gocode";
const JARS: &str = "grpc-api grpc-context grpc-core grpc-netty grpc-stub guava perfmark-api jctools-core \
    netty-buffer netty-codec netty-codec-http netty-codec-http2 netty-common netty-handler netty-resolver \
    netty-transport";

#[tokio::test(flavor = "multi_thread")]
async fn small_messages_and_cancelled_calls_keep_their_connection() {
    if !installed(&["go", &format!("{GOPATH}/src/google.golang.org/grpc")]) {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let program = directory.path().join("grpc");
    let mut build = command("go");
    build.envs([
        ("GO111MODULE", "off"),
        ("GOPATH", GOPATH),
        ("CGO_ENABLED", "0"),
    ]);
    output(
        build
            .args(["build", "-o"])
            .arg(&program)
            .arg(fixture("grpc.go")),
    )
    .await;
    let (_server, address) = serve(command(&program).arg("server"));
    let (_control, ingress) = start_ingress(routes_to(address, Protocol::Http2)).await;
    tokio::join!(
        go(&program, "streams", &ingress),
        go(&program, "cancels", &ingress),
        java(&ingress)
    );
}

/// Runs the Go client of the fixture `grpc.go`. It fails if a call fails or it has to reconnect.
async fn go(program: &Path, mode: &str, ingress: &Ingress) {
    let seconds = if fleet_testing::long_run() {
        "600"
    } else {
        "5"
    };
    output(command(program).args([mode, &ingress.address.to_string(), HOST, seconds])).await;
}

/// Runs the Java client, which cancels calls while it receives a stream of 5,000 messages on the
/// same connection, and prints how many arrived.
async fn java(ingress: &Ingress) {
    if !installed(&["javac", "/usr/share/java/grpc-netty.jar"]) {
        return;
    }
    let jars = JARS.split_whitespace();
    let jars: Vec<_> = jars
        .map(|jar| format!("/usr/share/java/{jar}.jar"))
        .collect();
    let mut java = command("java");
    java.args(["-XX:TieredStopAtLevel=1", "-cp", &jars.join(":")]);
    java.arg(fixture("GrpcClient.java"));
    let received = output(java.args([&ingress.address.port().to_string(), HOST])).await;
    assert_eq!(received.trim(), "5000");
}
