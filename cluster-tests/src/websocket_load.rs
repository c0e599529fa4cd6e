//! Keeps WebSockets open during a test, and reopens them when the server closes them.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::wait;
use crate::websocket::{Message, WebSocket};

/// The interval between messages on each WebSocket.
const MESSAGE_INTERVAL: Duration = Duration::from_millis(100);

/// The history of one WebSocket.
#[derive(Clone, Debug)]
pub struct SocketRecord {
    pub ingress: SocketAddr,
    /// The time just before connecting.
    pub connecting: Instant,
    /// When the first reply arrived.
    pub opened: Instant,
    /// The version of the test app, which is its reply to the message "version". It must not
    /// change.
    pub version: String,
    /// The number of replies.
    pub replies: usize,
    /// When and how it was closed. `None` if it is still open, or was open at the end of the test.
    pub ended: Option<(Instant, Message)>,
}

/// Runs WebSocket clients until [`WebSocketLoad::stop`] is called.
#[derive(Debug)]
pub struct WebSocketLoad {
    records: Arc<Mutex<Vec<SocketRecord>>>,
    stop: watch::Sender<bool>,
    clients: JoinSet<Result<()>>,
}

impl WebSocketLoad {
    /// Keeps `sockets_per_ingress` WebSockets open at every ingress.
    pub fn start(
        ingresses: &[SocketAddr],
        sockets_per_ingress: usize,
        host: &str,
        path: &str,
    ) -> WebSocketLoad {
        let records = Arc::new(Mutex::new(Vec::new()));
        let stop = watch::Sender::new(false);
        let mut clients = JoinSet::new();
        for ingress in ingresses
            .iter()
            .flat_map(|ingress| std::iter::repeat_n(*ingress, sockets_per_ingress))
        {
            let (host, path) = (host.to_owned(), path.to_owned());
            let (records, mut stop_receiver) = (Arc::clone(&records), stop.subscribe());
            clients.spawn(async move {
                while !*stop_receiver.borrow() {
                    run_socket(ingress, (&host, &path), &records, &mut stop_receiver)
                        .await
                        .with_context(|| format!("a WebSocket at {ingress}"))?;
                }
                Ok(())
            });
        }
        WebSocketLoad {
            records,
            stop,
            clients,
        }
    }

    /// Returns the records so far.
    pub fn so_far(&self) -> Vec<SocketRecord> {
        self.records
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Closes all WebSockets and returns their records. Fails if one was refused or reset, or
    /// received an unexpected message.
    pub async fn stop(mut self) -> Result<Vec<SocketRecord>> {
        self.stop.send_replace(true);
        while let Some(result) = self.clients.join_next().await {
            result??;
        }
        Ok(self.so_far())
    }
}

/// Runs one WebSocket until it is closed.
async fn run_socket(
    ingress: SocketAddr,
    (host, path): (&str, &str),
    records: &Mutex<Vec<SocketRecord>>,
    stop_receiver: &mut watch::Receiver<bool>,
) -> Result<()> {
    let connecting = Instant::now();
    let mut socket = WebSocket::open(ingress, host, path).await?;
    let mut ticks = tokio::time::interval(MESSAGE_INTERVAL);
    let mut index = None;
    loop {
        let message = tokio::select! {
            message = socket.receive() => message?,
            _ = ticks.tick() => {
                // Sending can fail if the server is closing. The next read reports that.
                drop(socket.send_text("version").await);
                continue;
            }
            _ = stop_receiver.changed() => return Ok(()),
        };
        let mut records = records.lock().unwrap_or_else(PoisonError::into_inner);
        match (message, index) {
            (Message::Text(version), None) => {
                index = Some(records.len());
                records.push(SocketRecord {
                    ingress,
                    connecting,
                    opened: Instant::now(),
                    version,
                    replies: 1,
                    ended: None,
                });
            }
            (Message::Text(version), Some(index)) => {
                let record = &mut records[index];
                if record.version != version {
                    bail!(
                        "replies came from {} and then from {version}",
                        record.version
                    );
                }
                record.replies += 1;
            }
            (end, Some(index)) => {
                records[index].ended = Some((Instant::now(), end));
                return Ok(());
            }
            (end, None) => bail!("it was closed before the first reply: {end:?}"),
        }
    }
}

/// Waits until at least `count` WebSockets are open.
pub async fn wait_until_open(sockets: &WebSocketLoad, count: usize) -> Result<()> {
    wait::until("the WebSockets to open", async || {
        let open = sockets
            .so_far()
            .iter()
            .filter(|record| record.ended.is_none())
            .count();
        match open >= count {
            true => Ok(()),
            false => bail!("{open} of {count} are open"),
        }
    })
    .await
}
