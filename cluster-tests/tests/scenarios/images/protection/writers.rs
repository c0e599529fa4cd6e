//! Writes ascending numbers to the stores of `fixtures/diary`, and records which were acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use fleet_cluster_tests::images::{DEADLINE, Project};
use fleet_cluster_tests::wait;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::{net::TcpStream, sync::watch, task::JoinSet};

pub(super) struct Writers {
    ingress: watch::Sender<SocketAddr>,
    hosts: BTreeMap<&'static str, String>,
    /// When each number was acknowledged.
    acknowledged: BTreeMap<&'static str, watch::Receiver<BTreeMap<u64, Instant>>>,
    _tasks: JoinSet<()>,
}

impl Writers {
    pub(super) fn start(app: &Project, stores: &[&'static str], ingress: SocketAddr) -> Self {
        let host = |store| match store {
            "sqlite" => app.host(store),
            "redis" if stores.contains(&"web") => app.host("queue"),
            _ => app.host("web"),
        };
        // Two clusters with five stores each must not fill two cores.
        let period = Duration::from_millis(if stores.len() > 3 { 300 } else { 100 });
        let hosts = BTreeMap::from_iter(stores.iter().map(|it| (*it, host(it))));
        let (ingress, mut tasks) = (watch::Sender::new(ingress), JoinSet::new());
        let acknowledged = BTreeMap::from_iter(hosts.clone().into_iter().map(|(store, host)| {
            let ((log, acknowledged), ingress) =
                (watch::channel(BTreeMap::new()), ingress.subscribe());
            tasks.spawn(async move {
                let mut clock = tokio::time::interval(period);
                for number in 1.. {
                    clock.tick().await;
                    clock.reset();
                    let address = *ingress.borrow();
                    if request(address, &host, &format!("POST /{store}/{number}"))
                        .await
                        .is_ok()
                    {
                        log.send_modify(|it| _ = it.insert(number, Instant::now()));
                    }
                }
            });
            (store, acknowledged)
        }));
        Self {
            ingress,
            hosts,
            acknowledged,
            _tasks: tasks,
        }
    }

    pub(super) fn route_to(&self, ingress: SocketAddr) {
        self.ingress.send_replace(ingress);
    }

    /// Waits until each store has acknowledged further writes.
    pub(super) async fn progress(&self, count: usize) -> Result<()> {
        let began = Instant::now();
        wait::until_within("further writes", 2 * DEADLINE, async || {
            for (store, log) in &self.acknowledged {
                let recent = log.borrow().values().filter(|at| **at > began).count();
                ensure!(recent >= count, "{store} has acknowledged {recent}");
            }
            Ok(())
        })
        .await
    }

    /// Returns the longest time without an acknowledged write since `start`, and the failed writes.
    pub(super) fn outage(&self, store: &str, start: Instant) -> (Duration, u64) {
        let log = self.acknowledged[store].borrow();
        let gaps = log
            .iter()
            .zip(log.iter().skip(1))
            .filter(|(_, (_, at))| **at > start);
        gaps.fold(Default::default(), |(longest, failed), (before, after)| {
            (
                longest.max(*after.1 - *before.1),
                failed + after.0 - before.0 - 1,
            )
        })
    }

    /// Returns the acknowledged writes, and those of them that the store lacks.
    pub(super) async fn compare(
        &self,
        store: &str,
    ) -> Result<(BTreeMap<u64, Instant>, BTreeSet<u64>)> {
        let (acknowledged, ingress) = (
            self.acknowledged[store].borrow().clone(),
            *self.ingress.borrow(),
        );
        let list = async || request(ingress, &self.hosts[store], &format!("GET /{store}")).await;
        let stored = numbers(&wait::until_within(store, DEADLINE, list).await?);
        let missing = acknowledged
            .keys()
            .filter(|it| !stored.contains(it))
            .copied()
            .collect();
        Ok((acknowledged, missing))
    }
}

pub(super) fn numbers(text: &str) -> BTreeSet<u64> {
    text.split(|it: char| !it.is_ascii_digit())
        .filter_map(|it| it.parse().ok())
        .collect()
}

pub(super) async fn request(ingress: SocketAddr, host: &str, line: &str) -> Result<String> {
    let exchange = async {
        let (mut stream, mut response) = (TcpStream::connect(ingress).await?, String::new());
        let head = format!(
            "{line} HTTP/1.1\r\nHost: {host}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
        );
        stream.write_all(head.as_bytes()).await?;
        stream.read_to_string(&mut response).await?;
        anyhow::Ok(response)
    };
    let response = tokio::time::timeout(Duration::from_secs(5), exchange).await??;
    ensure!(response.starts_with("HTTP/1.1 200"), "{response}");
    Ok(response
        .split_once("\r\n\r\n")
        .context("no body")?
        .1
        .to_owned())
}
