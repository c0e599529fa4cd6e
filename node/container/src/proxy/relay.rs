//! Relays between the program in a container and a peer outside, for as long as the keeper runs.

use std::time::Duration;

use fleet_network::{
    Stream,
    relay::{Progress, Relay},
};
use tokio::{net::TcpStream, sync::watch};

/// How long peers may take to receive the output of a program that has exited.
pub(super) const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// Drops `unflushed` when all output of the program is sent. The keeper waits for that at its exit.
pub(super) async fn relay(program: TcpStream, peer: TcpStream, unflushed: watch::Receiver<()>) {
    let (mut relay, mut unflushed) = (
        Relay::new([program, peer].map(Stream::Tcp)),
        Some(unflushed),
    );
    let observe =
        |sender, progress| drop(unflushed.take_if(|_| (sender, progress) == (0, Progress::End)));
    // Both sides learn of an error through a reset.
    let _ = relay.run(observe).await;
}
