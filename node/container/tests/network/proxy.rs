//! The port proxy, which forwards connections from a port of the node (the node port) to the
//! program in a container.

use std::io::{self, ErrorKind, IoSliceMut, Read, Write};
use std::mem::MaybeUninit;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use fleet_container::network::attach;
use fleet_container::proxy::Proxy;
use fleet_container::{Port, Ports};
use fleet_model::port::Protocol;
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg, sockopt};

use crate::harness::{
    AUTOMATIC_RANGE, DEADLINE, Namespace, assert_connected, isolated, stderr, wait_until,
};

const NODE: &str = "127.0.0.2";
const NODE_PORT: u16 = 20000;
const PORT: u16 = 3000;

#[test]
fn the_node_port_is_open_only_while_the_program_listens_on_some_address() {
    isolated(|| {
        let container = Namespace::new();
        let container_address = &*attach(&AUTOMATIC_RANGE, container.pid())
            .unwrap()
            .to_string();
        let _proxy = start(&container, NODE).unwrap();
        for (address, v6only, client_address) in [
            ("127.0.0.1", 0, container_address),
            ("::1", 0, "::1"),
            ("::ffff:127.0.0.1", 0, container_address),
            ("0.0.0.0", 0, container_address),
            ("::", 0, container_address),
            ("::", 1, "::1"),
            (container_address, 0, container_address),
        ] {
            assert!(is_refused(NODE));
            container.sh(&format!("echo {v6only} >/proc/sys/net/ipv6/bindv6only"));
            let listener = listen(&container, address, PORT);
            let (client, program) = connect(NODE, &listener);
            let peer_address = program.peer_addr().unwrap().ip().to_canonical();
            assert_eq!(peer_address.to_string(), client_address, "{address}");

            drop(listener);
            wait_until("the node port closes", || !node_port_listens());
            assert_connected(&client, &program);
        }
    });
}

#[test]
fn the_node_port_is_bound_to_the_advertised_address_if_that_is_local() {
    isolated(|| {
        let container = Namespace::new();
        let listener = listen(&container, "0.0.0.0", PORT);
        for (host, open, closed) in [
            (NODE, NODE, Some("127.0.0.3")),
            ("::1", "::1", Some(NODE)),
            ("localhost", "127.0.0.1", Some(NODE)),
            ("192.0.2.9", NODE, None),
            ("node.test", "::1", None),
        ] {
            let proxy = start(&container, host).unwrap();
            drop(connect(open, &listener));
            assert!(closed.is_none_or(is_refused), "{host}");
            let error = start(&container, host).err().unwrap();
            assert_eq!(error.kind(), ErrorKind::AddrInUse);
            proxy.finish();
        }
    });
}

#[test]
fn half_closes_are_passed_on() {
    in_both_directions(|mut first, mut second, _| {
        first.write_all(b"request").unwrap();
        first.shutdown(Shutdown::Write).unwrap();
        assert_eq!(io::read_to_string(&second).unwrap(), "request");
        second.write_all(b"response").unwrap();
        drop(second);
        assert_eq!(io::read_to_string(&first).unwrap(), "response");
    });
}

#[test]
fn resets_are_passed_on_after_the_data_before_them() {
    for_idle_and_uploading_peers(|mut first, mut second| {
        first.write_all(b"rejected").unwrap();
        sockopt::set_socket_linger(&first, Some(Duration::ZERO)).unwrap();
        drop(first);
        let mut received = Vec::new();
        let error = second.read_to_end(&mut received).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ConnectionReset);
        assert_eq!(received, b"rejected");
    });
}

#[test]
fn a_slow_receiver_blocks_its_sender_and_no_other_connection() {
    in_both_directions(|sender, receiver, listener| {
        let sent = fill(&sender);
        let (client, program) = connect(NODE, listener);
        assert_connected(&client, &program);
        drop(sender);
        assert!(io::read_to_string(receiver).unwrap() == sent);
    });
}

#[test]
fn finishing_delivers_the_last_output_and_resets_stalled_connections() {
    isolated(|| {
        let container = Namespace::new();
        let proxy = start(&container, NODE).unwrap();
        let listener = listen(&container, "0.0.0.0", PORT);
        let (stalled, program) = connect(NODE, &listener);
        fill(&program);
        let (client, mut program) = connect(NODE, &listener);

        let flush_deadline = Instant::now() + Duration::from_secs(5);
        let finish_thread = thread::spawn(|| proxy.finish());
        wait_until("the node port closes", || !node_port_listens());
        let _ = program.write_all(b"last");
        drop(program);
        let received = io::read_to_string(client);
        // On an overloaded machine, the proxy's flush timeout can expire for this client too.
        if Instant::now() < flush_deadline {
            assert_eq!(received.unwrap(), "last");
        }
        finish_thread.join().unwrap();
        let error = io::read_to_string(stalled).err().unwrap();
        assert_eq!(error.kind(), ErrorKind::ConnectionReset);
    });
}

#[test]
fn a_connection_obtained_through_the_unix_socket_outlives_the_proxy() {
    isolated(|| {
        fs::create_dir(socket_dir()).unwrap();
        env::set_current_dir(socket_dir()).unwrap();
        fs::write(NODE_PORT.to_string(), "stale").unwrap();
        let container = Namespace::new();
        let proxy = start(&container, NODE).unwrap();
        assert!(request_connection().is_none());

        let listener = listen(&container, "::1", PORT);
        wait_until("the node port opens", node_port_listens);
        let client = request_connection().unwrap();
        proxy.finish();
        client.set_nonblocking(false).unwrap();
        assert_connected(&client, &listener.accept().unwrap().0);
        assert_eq!(fs::read_dir(".").unwrap().count(), 0);
    });
}

#[test]
fn a_program_on_another_port_is_reported_once() {
    isolated(|| {
        let container = Namespace::new();
        let _proxy = start(&container, NODE).unwrap();
        let _wrong = ["127.0.0.1", "::1"].map(|address| listen(&container, address, 8080));
        wait_until("the proxy warns", || !stderr().is_empty());
        assert!(is_refused(NODE));
        connect(NODE, &listen(&container, "0.0.0.0", PORT));
        assert_eq!(
            stderr(),
            "fleet: the program listens on port 8080, but the manifest has port 3000; \
             change `port` in the manifest or listen on $PORT\n"
        );
    });
}

/// Calls `test` twice with both ends of a connection, as (client, program) and as (program,
/// client). Then checks that no file descriptors have leaked.
fn in_both_directions(test: impl Fn(TcpStream, TcpStream, &TcpListener)) {
    isolated(|| {
        let container = Namespace::new();
        let _proxy = start(&container, NODE).unwrap();
        let listener = listen(&container, "0.0.0.0", PORT);
        wait_until("the node port opens", node_port_listens);
        let descriptors = || fs::read_dir("/proc/self/fd").unwrap().count();
        let idle = descriptors();
        let (client, program) = connect(NODE, &listener);
        test(client, program, &listener);
        let (client, program) = connect(NODE, &listener);
        test(program, client, &listener);
        wait_until("connections are closed", || descriptors() <= idle);
    });
}

/// Calls `test` with connections whose second end is idle, and with connections whose second end
/// has written until it blocked.
fn for_idle_and_uploading_peers(test: impl Fn(TcpStream, TcpStream)) {
    in_both_directions(|first, second, listener| {
        assert_connected(&first, &second);
        test(first, second);
        let (client, program) = connect(NODE, listener);
        assert_connected(&client, &program);
        fill(&client);
        test(program, client);
    });
}

/// Returns a directory whose path is too long for a socket address.
fn socket_dir() -> PathBuf {
    Path::new("/run").join("ports".repeat(30))
}

fn start(container: &Namespace, host: &str) -> io::Result<Proxy> {
    let port = Port {
        protocol: Protocol::Tcp,
        node_port: NODE_PORT,
        inner_port: PORT,
        main: true,
    };
    let ports = Ports {
        node_host: host.to_owned(),
        socket_dir: socket_dir(),
        any_port_socket: None,
        all: vec![port],
    };
    Proxy::for_ports(container.pid(), &ports, false)
}

fn listen(container: &Namespace, address: &str, port: u16) -> TcpListener {
    let listener = container.run(|| TcpListener::bind((address, port)).unwrap());
    // Accepted connections inherit both socket options.
    sockopt::set_socket_timeout(&listener, sockopt::Timeout::Recv, Some(DEADLINE)).unwrap();
    sockopt::set_tcp_nodelay(&listener, true).unwrap();
    listener
}

/// Returns whether the node port listens. It does not connect, because the program would receive
/// that connection.
fn node_port_listens() -> bool {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(|path| fs::read_to_string(path).unwrap());
    // A listening socket has the remote port 0000 and the state 0A.
    tables.concat().contains(":0000 0A ")
}

fn is_refused(host: &str) -> bool {
    TcpStream::connect((host, NODE_PORT)).is_err_and(|e| e.kind() == ErrorKind::ConnectionRefused)
}

/// The client's and the program's end of a connection through the proxy.
fn connect(host: &str, listener: &TcpListener) -> (TcpStream, TcpStream) {
    wait_until("the node port opens", node_port_listens);
    let client = TcpStream::connect((host, NODE_PORT)).unwrap();
    client.set_read_timeout(Some(DEADLINE)).unwrap();
    client.set_nodelay(true).unwrap();
    (client, listener.accept().unwrap().0)
}

/// Writes until the connection blocks, and returns what was written.
fn fill(mut stream: &TcpStream) -> String {
    let blocked_after = Duration::from_millis(100);
    stream.set_write_timeout(Some(blocked_after)).unwrap();
    let chunk: String = (0..20_000).map(|number| number.to_string()).collect();
    let mut sent = String::new();
    while let Ok(size) = stream.write(chunk.as_bytes()) {
        sent += &chunk[..size];
        assert!(sent.len() < 256 << 20, "the proxy buffers without limit");
    }
    sent
}

/// Asks the proxy, through its unix socket, for a TCP socket that is connected directly to the
/// program. Returns `None` if the program does not accept the connection.
fn request_connection() -> Option<TcpStream> {
    let proxy = UnixStream::connect(NODE_PORT.to_string()).unwrap();
    let mut version = [0];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let mut data = [IoSliceMut::new(&mut version)];
    recvmsg(&proxy, &mut data, &mut control, RecvFlags::empty()).unwrap();
    let RecvAncillaryMessage::ScmRights(mut descriptors) = control.drain().next()? else {
        return None;
    };
    assert_eq!(version, [1]);
    descriptors.next().map(TcpStream::from)
}
