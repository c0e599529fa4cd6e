//! The supervisor redirects `bind` with BPF: a process that binds the fixed port `from` listens on
//! its assigned port `to` instead.

use std::io::read_to_string;

use fleet_model::port::Protocol;
use fleet_supervisor::{ExitStatus, Landlock, PortRedirect, ProcessSpec, User};
use tokio::net::TcpSocket;

use super::harness::{Supervisor, info, run, sh, skip, wait_for_output};

/// Perl code that precedes each script. `bind_port` prints the port that it got, or the error, and
/// returns the socket.
const PRELUDE: &str = r#"
    use Socket qw(:all); $| = 1; my ($host, $from, $to) = @ARGV; my @open;
    sub bind_port {
        my ($port, $type) = (@_, SOCK_STREAM);
        my (undef, $at) = getaddrinfo($host, $port, {flags => AI_NUMERICHOST});
        socket(my $s, $at->{family}, $type, 0); setsockopt($s, SOL_SOCKET, SO_REUSEADDR, 1);
        bind($s, $at->{addr}) or do { print "$!\n"; return };
        listen($s, 1); push @open, $s;
        print "port ", unpack("x2 n", getsockname($s)), "\n"; $s
    }
"#;

/// A bound socket that does not listen, so that the kernel gives its port to no other test.
fn reserve_port(host: &str) -> std::io::Result<(TcpSocket, u16)> {
    let address = std::net::SocketAddr::new(host.parse().unwrap(), 0);
    let socket = if address.is_ipv4() {
        TcpSocket::new_v4()
    } else {
        TcpSocket::new_v6()
    }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    let port = socket.local_addr()?.port();
    Ok((socket, port))
}

fn frontend(name: &str, host: &str, from: u16, to: u16, script: &str) -> ProcessSpec {
    let mut spec = sh(name, "");
    let script = format!("{PRELUDE}{script}");
    spec.argv = ["perl", "-e", &script, host].map(Into::into).to_vec();
    spec.argv.extend([from.to_string(), to.to_string()]);
    spec.user = Some(User {
        uid: 700_003,
        gid: 700_003,
    });
    spec.sandbox.seccomp = true;
    spec.sandbox.landlock = Some(Landlock {
        execute: vec!["/".into()],
        bind_tcp: vec![to],
        ..Landlock::default()
    });
    let protocol = Protocol::Tcp;
    spec.port_redirects = vec![PortRedirect { from, to, protocol }];
    spec
}

/// Starts a supervisor, or skips the test on a machine without root, cgroups or BPF. On any other
/// machine, a missing `port_redirect` capability fails the test: the kernel rejected the program.
async fn supervisor() -> Option<Supervisor> {
    let supervisor = Supervisor::start().await;
    let has_bpf = std::path::Path::new("/proc/sys/kernel/unprivileged_bpf_disabled").exists();
    if has_bpf && supervisor.capabilities.own_uids && supervisor.capabilities.tree_kill {
        assert!(supervisor.capabilities.port_redirect);
        return Some(supervisor);
    }
    skip("needs root, cgroup v2 and BPF");
    supervisor.finish().await;
    None
}

#[tokio::test]
async fn several_copies_bind_the_same_privileged_port() {
    let Some(supervisor) = supervisor().await else {
        return;
    };
    let mut copies = Vec::new();
    for (name, host) in [("f-1", "127.0.0.1"), ("f-2", "127.0.0.1"), ("f-3", "::1")] {
        let Ok((_reserved, to)) = reserve_port(host) else {
            skip(format!("this machine has no address {host}"));
            continue;
        };
        let script = format!("accept(my $c, bind_port($from)); print $c '{name}'");
        let spec = frontend(name, host, 80, to, &script);
        supervisor.client.start(spec).await.unwrap();
        assert_eq!(
            wait_for_output(&supervisor, name, "port ").await,
            to.to_string()
        );
        copies.push((name, host, to));
    }
    for (name, host, port) in copies {
        let stream = std::net::TcpStream::connect((host, port)).unwrap();
        assert_eq!(read_to_string(stream).unwrap(), name);
    }
    supervisor.finish().await;
}

/// These programs do not depend on the redirect: they bind `to` themselves, or another port, or use
/// UDP.
#[tokio::test]
async fn other_programs_get_the_same_results_as_without_a_redirect() {
    let Some(supervisor) = supervisor().await else {
        return;
    };
    // No other test binds UDP ports on this address.
    let host = "127.80.0.1";
    let [(_a, from), (_b, to), (_c, other)] = [host; 3].map(|host| reserve_port(host).unwrap());
    let other_port = format!("bind_port({other})");
    let cases = [
        ("assigned", "bind_port($to) or exit 1"),
        (
            "udp",
            "bind_port($from, SOCK_DGRAM); bind_port($to) or exit 1",
        ),
        ("other", &other_port),
        (
            "assigned-first",
            "bind_port($to) or exit 1; bind_port($from)",
        ),
    ];
    for (name, script) in cases {
        for landlock in [true, false] {
            let spec = |variant: &str| {
                let name = format!("{name}-{landlock}-{variant}");
                let mut spec = frontend(&name, host, from, to, script);
                spec.sandbox.landlock.take_if(|_| !landlock);
                spec
            };
            let plain = ProcessSpec {
                port_redirects: Vec::new(),
                ..spec("plain")
            };
            let expected = run(&supervisor, plain).await.exit.unwrap().output;
            let process = run(&supervisor, spec("redirected")).await;
            let exit = process.exit.as_ref().unwrap();
            assert_eq!(
                (exit.status(), &exit.output),
                (ExitStatus::Code(0), &expected)
            );
        }
    }
    supervisor.finish().await;
}

#[tokio::test]
async fn the_redirect_survives_a_supervisor_crash() {
    let Some(mut supervisor) = supervisor().await else {
        return;
    };
    let (_reserved, to) = reserve_port("127.0.0.1").unwrap();
    let script = r#"$SIG{USR1} = sub { bind_port($from) }; print "waiting\n"; sleep 1 while 1"#;
    let spec = frontend("f-1", "127.0.0.1", 80, to, script);
    let pid = supervisor.client.start(spec).await.unwrap().pid;
    wait_for_output(&supervisor, "f-1", "waiting").await;
    supervisor.crash().await;
    supervisor.recover().await;
    super::harness::kill(pid.unwrap(), "USR1");
    assert_eq!(
        wait_for_output(&supervisor, "f-1", "port ").await,
        to.to_string()
    );
    assert_eq!(info(&supervisor, "f-1").await.pid, pid);
    supervisor.finish().await;
}
