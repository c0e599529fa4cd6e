//! Places orders in `examples/orders` at a constant rate, and records outside the cluster what
//! became of each.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, JoinSet};

use crate::images::DEADLINE;
use crate::wait;

/// An order takes a second, so three are always in flight.
const INTERVAL: Duration = Duration::from_millis(333);

/// Longer than the 60 s for which an ingress holds a request.
const TIMEOUT: Duration = Duration::from_secs(90);

/// One order.
#[derive(Clone, Debug)]
pub struct Entry {
    pub id: String,
    pub sent: Instant,
    pub ended: Instant,
    pub outcome: Outcome,
    /// The status and the body, or the error.
    pub response: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Acknowledged,
    /// It has not reached the app, so it must not be stored.
    Refused,
    /// It may or may not be stored.
    Unknown,
}

/// The orders of one environment.
#[derive(Debug)]
pub struct Ledger {
    /// The time between two orders, from the next start of the load.
    pub interval: Duration,
    environment: &'static str,
    book: Arc<Mutex<Book>>,
    load: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

#[derive(Debug, Default)]
struct Book {
    placed: usize,
    ingresses: Vec<SocketAddr>,
    entries: Vec<Entry>,
}

impl Ledger {
    pub fn new(environment: &'static str) -> Self {
        Self {
            interval: INTERVAL,
            environment,
            book: Arc::default(),
            load: None,
        }
    }

    /// Sends further orders to these ingresses in turn, as a load balancer would.
    pub fn route_to(&self, ingresses: Vec<SocketAddr>) {
        lock(&self.book).ingresses = ingresses;
    }

    /// Returns the orders that have ended.
    pub fn entries(&self) -> Vec<Entry> {
        lock(&self.book).entries.clone()
    }

    pub fn is_running(&self) -> bool {
        self.load.is_some()
    }

    pub fn start(&mut self, host: String) {
        let (stop, mut stopped) = oneshot::channel();
        let (book, prefix, interval) = (Arc::clone(&self.book), self.environment, self.interval);
        let task = tokio::spawn(async move {
            let (mut clock, mut in_flight) = (tokio::time::interval(interval), JoinSet::new());
            loop {
                tokio::select! {
                    _ = clock.tick() => in_flight.spawn(place(Arc::clone(&book), host.clone(), prefix)),
                    _ = &mut stopped => break,
                };
            }
            in_flight.join_all().await;
        });
        self.load = Some((stop, task));
    }

    /// Stops the load, and waits for the orders in flight.
    pub async fn stop(&mut self) -> Result<()> {
        let (stop, task) = self.load.take().context("the load does not run")?;
        drop(stop);
        Ok(task.await?)
    }

    /// Waits until `count` orders that are sent from now on have ended.
    pub async fn until_ended(&self, count: usize) -> Result<()> {
        self.until_in_a_row(count, |_| true).await
    }

    /// Waits until `count` orders in a row that are sent from now on are acknowledged.
    pub async fn until_acknowledged(&self, count: usize) -> Result<()> {
        self.until_in_a_row(count, |it| it.outcome == Outcome::Acknowledged)
            .await
    }

    async fn until_in_a_row(&self, count: usize, counts: fn(&Entry) -> bool) -> Result<()> {
        let began = Instant::now();
        wait::until_within(&format!("{count} orders in a row"), DEADLINE, async || {
            let book = lock(&self.book);
            let newest = book.entries.iter().rev().filter(|it| it.sent > began);
            let found = newest.take_while(|it| counts(it)).count();
            ensure!(found >= count, "the last is {:?}", book.entries.last());
            Ok(())
        })
        .await
    }
}

fn lock(book: &Mutex<Book>) -> MutexGuard<'_, Book> {
    book.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn place(book: Arc<Mutex<Book>>, host: String, prefix: &str) {
    let (id, ingress, sent) = {
        let mut book = lock(&book);
        book.placed += 1;
        let ingress = book.ingresses[book.placed % book.ingresses.len()];
        (format!("{prefix}{}", book.placed), ingress, Instant::now())
    };
    let (outcome, response) = match TcpStream::connect(ingress).await {
        Err(error) => (Outcome::Refused, format!("connecting: {error}")),
        Ok(stream) => match post(stream, &host, &id).await {
            Err(error) => (Outcome::Unknown, format!("{error:#}")),
            Ok((status, body)) => (outcome_of(status), format!("{status} {}", body.trim())),
        },
    };
    lock(&book).entries.push(Entry {
        id,
        sent,
        ended: Instant::now(),
        outcome,
        response,
    });
}

fn outcome_of(status: u16) -> Outcome {
    match status {
        201 => Outcome::Acknowledged,
        // The app never returns these to an order, so they come from the ingress.
        404 | 429 | 503 => Outcome::Refused,
        _ => Outcome::Unknown,
    }
}

/// Each order has a connection of its own, so that the client never has a reason to send it again.
async fn post(mut stream: TcpStream, host: &str, id: &str) -> Result<(u16, String)> {
    let request = format!(
        "POST /orders/{id} HTTP/1.1\r\nHost: {host}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    tokio::time::timeout(TIMEOUT, stream.read_to_string(&mut response)).await??;
    let (head, body) = response.split_once("\r\n\r\n").context("no response")?;
    let status = head.split(' ').nth(1).context("no status")?;
    Ok((status.parse()?, body.to_owned()))
}
