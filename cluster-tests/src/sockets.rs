//! Keeps WebSockets open during a test, and reopens them when the server closes them.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::wait;
use crate::websocket::{Heard, WebSocket};

/// The interval between messages on each WebSocket.
const PACE: Duration = Duration::from_millis(100);

/// The history of one WebSocket.
#[derive(Clone, Debug)]
pub struct Life {
    pub ingress: SocketAddr,
    /// The time just before connecting.
    pub begun: Instant,
    /// When the first reply arrived.
    pub opened: Instant,
    /// The version that sent the replies. It must not change.
    pub answered_by: String,
    /// The number of replies.
    pub answers: usize,
    /// When and how it was closed. `None` if it is still open, or was open at the end of the test.
    pub ended: Option<(Instant, Heard)>,
}

/// Runs WebSocket clients until [`Sockets::stop`] is called.
#[derive(Debug)]
pub struct Sockets {
    lives: Arc<Mutex<Vec<Life>>>,
    stop: watch::Sender<bool>,
    holders: JoinSet<Result<()>>,
}

impl Sockets {
    /// Keeps `each` WebSockets open at every ingress.
    pub fn hold(ingresses: &[SocketAddr], each: usize, host: &str, path: &str) -> Sockets {
        let lives = Arc::new(Mutex::new(Vec::new()));
        let stop = watch::Sender::new(false);
        let mut holders = JoinSet::new();
        for ingress in ingresses
            .iter()
            .flat_map(|ingress| std::iter::repeat_n(*ingress, each))
        {
            let (host, path) = (host.to_owned(), path.to_owned());
            let (lives, mut stopped) = (Arc::clone(&lives), stop.subscribe());
            holders.spawn(async move {
                while !*stopped.borrow() {
                    live(ingress, (&host, &path), &lives, &mut stopped)
                        .await
                        .with_context(|| format!("a WebSocket at {ingress}"))?;
                }
                Ok(())
            });
        }
        Sockets {
            lives,
            stop,
            holders,
        }
    }

    /// Returns the records so far.
    pub fn so_far(&self) -> Vec<Life> {
        self.lives
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Closes all WebSockets and returns their records. Fails if one was refused or reset, or
    /// received an unexpected message.
    pub async fn stop(mut self) -> Result<Vec<Life>> {
        self.stop.send_replace(true);
        while let Some(held) = self.holders.join_next().await {
            held??;
        }
        Ok(self.so_far())
    }
}

/// Runs one WebSocket until it is closed.
async fn live(
    ingress: SocketAddr,
    (host, path): (&str, &str),
    lives: &Mutex<Vec<Life>>,
    stopped: &mut watch::Receiver<bool>,
) -> Result<()> {
    let begun = Instant::now();
    let mut socket = WebSocket::open(ingress, host, path).await?;
    let mut pace = tokio::time::interval(PACE);
    let mut place = None;
    loop {
        let heard = tokio::select! {
            heard = socket.hear() => heard?,
            _ = pace.tick() => {
                // Sending can fail if the server is closing. The next read reports that.
                drop(socket.say("who?").await);
                continue;
            }
            _ = stopped.changed() => return Ok(()),
        };
        let mut lives = lives.lock().unwrap_or_else(PoisonError::into_inner);
        match (heard, place) {
            (Heard::Text(by), None) => {
                place = Some(lives.len());
                lives.push(Life {
                    ingress,
                    begun,
                    opened: Instant::now(),
                    answered_by: by,
                    answers: 1,
                    ended: None,
                });
            }
            (Heard::Text(by), Some(place)) => {
                let life = &mut lives[place];
                if life.answered_by != by {
                    bail!("{} answered on it, and then {by}", life.answered_by);
                }
                life.answers += 1;
            }
            (end, Some(place)) => {
                lives[place].ended = Some((Instant::now(), end));
                return Ok(());
            }
            (end, None) => bail!("it ended before anybody answered: {end:?}"),
        }
    }
}

/// Waits until at least `count` WebSockets are open.
pub async fn living(sockets: &Sockets, count: usize) -> Result<()> {
    wait::until("WebSockets to live", async || {
        let living = sockets
            .so_far()
            .iter()
            .filter(|life| life.ended.is_none())
            .count();
        match living >= count {
            true => Ok(()),
            false => bail!("{living} of {count} live"),
        }
    })
    .await
}
