//! Connects from another network namespace. A separate thread enters that namespace, so the rest of
//! the process is not affected.

use std::fs::File;
use std::net::{SocketAddr, TcpStream};
use std::os::fd::AsFd as _;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// Longer than any local connection takes, and shorter than TCP's first retransmission.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(700);

/// Returns whether a connection from a namespace succeeds in time.
pub(super) fn connects(namespace: &str, address: SocketAddr) -> Result<bool> {
    let path = format!("/run/netns/{namespace}");
    let namespace_file = File::open(&path).with_context(|| format!("opening {path}"))?;
    let thread = std::thread::spawn(move || -> Result<bool> {
        move_into_link_name_space(namespace_file.as_fd(), Some(LinkNameSpaceType::Network))?;
        Ok(TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).is_ok())
    });
    thread.join().map_err(|_| anyhow!("the thread panicked"))?
}
