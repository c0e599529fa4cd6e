//! Connects standard input and output to a TCP connection.

use std::{
    fs::File,
    io::{self, Read, Write},
    net::{Ipv4Addr, Ipv6Addr, Shutdown, SocketAddr, TcpStream, ToSocketAddrs as _},
    thread,
    time::Duration,
};

use crate::MAX_CHUNK;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn run(host: &str, port: u16, input: File, output: File) -> io::Result<()> {
    let socket = connect(host, port).map_err(|error| {
        io::Error::other(format!("cannot connect to {host} port {port}: {error}"))
    })?;
    socket.set_nodelay(true)?;
    let writer = socket.try_clone()?;
    let upload = thread::Builder::new().spawn(move || {
        // A peer may close without reading everything, and its response is still valid.
        drop(copy(input, &writer));
        drop(writer.shutdown(Shutdown::Write));
    })?;
    copy(&socket, output)?;
    // Replacing standard output closes it, so its reader sees EOF while the input is still being
    // sent.
    rustix::stdio::dup2_stdout(io::stderr())?;
    drop(upload.join());
    Ok(())
}

fn connect(host: &str, port: u16) -> io::Result<TcpStream> {
    let addresses: Vec<SocketAddr> = match host {
        // `localhost` is resolved here, because an image may have no /etc/hosts.
        "localhost" => vec![
            (Ipv4Addr::LOCALHOST, port).into(),
            (Ipv6Addr::LOCALHOST, port).into(),
        ],
        _ => (host, port).to_socket_addrs()?.collect(),
    };
    let mut first_error = None;
    for address in addresses {
        match TcpStream::connect_timeout(&address, CONNECT_TIMEOUT) {
            Ok(socket) => return Ok(socket),
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    Err(first_error.unwrap_or_else(|| io::Error::other("the name has no address")))
}

/// Replaces `io::copy`, which can use `splice` and would then hold the kernel lock of the input or
/// output pipe while it waits for the socket, blocking the other end of the pipe.
fn copy(mut from: impl Read, mut to: impl Write) -> io::Result<()> {
    let mut buffer = vec![0; MAX_CHUNK];
    loop {
        match from.read(&mut buffer) {
            Ok(0) => return Ok(()),
            Ok(length) => to.write_all(&buffer[..length])?,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}
