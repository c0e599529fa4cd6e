//! Tests the ingress with real clients, load balancers and app servers. `./dev test --rest` installs them.

mod balancers;
mod curl;
mod grpc;
mod gunicorn;

use std::ffi::OsStr;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use fleet_proto::internal as wire;
use fleet_proto::internal::backend::Protocol;
use tokio::process::{Child, Command};

use super::harness::table;

/// Returns whether all these programs and absolute paths exist. If not, skips the test.
fn installed(names: &[&str]) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let exists = |name: &&str| std::env::split_paths(&path).any(|dir| dir.join(name).exists());
    let all = names.iter().all(exists);
    if !all {
        fleet_testing::skip(format!("needs {names:?}"));
    }
    all
}

fn fixture(name: &str) -> PathBuf {
    std::path::absolute(Path::new("fixtures").join(name)).unwrap()
}

fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.stdin(Stdio::null()).kill_on_drop(true);
    command
}

/// Runs a command that must succeed, and returns its standard output.
async fn output(command: &mut Command) -> String {
    let limit = Duration::from_secs(if fleet_testing::long_run() {
        1_200
    } else {
        300
    });
    let output = tokio::time::timeout(limit, command.output()).await;
    let output = output.expect("the command timed out").unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {errors}");
    String::from_utf8(output.stdout).unwrap()
}

/// Starts a server with a listening socket as its standard input, so that clients can connect at
/// once.
fn serve(command: &mut Command) -> (Child, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let address = listener.local_addr().unwrap();
    let child = command.stdin(OwnedFd::from(listener)).spawn().unwrap();
    (child, address)
}

fn routes_to(address: SocketAddr, protocol: Protocol) -> wire::RouteTable {
    let mut routes = table(1, &[]);
    routes.environments[0].pools[0].backends = vec![wire::Backend {
        frontend_id: 1,
        address: address.to_string(),
        protocol: protocol.into(),
        ..Default::default()
    }];
    routes
}
