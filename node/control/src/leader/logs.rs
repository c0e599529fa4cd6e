//! The leader sends the log settings of all environments to every worker.
//!
//! The settings are the retention limits and the collectors. They are sent through the tunnel that
//! each worker keeps open to this node.

use std::{collections::BTreeMap, error::Error as _, sync::Arc, time::Duration};

use fleet_local::trust::COLLECTOR_HEADERS_PURPOSE;
use fleet_model::{
    State,
    app::{environment::Environment, logs::Collector},
    ids::{EnvironmentKey, NodeId},
};
use fleet_proto::internal::{
    LogEnvironment, LogForwarder, LogForwarders, LogRetention,
    log_forwarding_client::LogForwardingClient, node_logs_client::NodeLogsClient,
};
use fleet_trust::ClusterKey;
use futures::{StreamExt as _, future::OptionFuture, stream};
use tokio::time::{sleep, timeout};
use tonic::{Response, Status, transport::Channel};

use crate::context::{
    Context,
    periodic::{RETRY_DELAY, paced},
    tunnels::Connected,
};

/// The shortest time between two checks for changed settings. Each check reads all environments.
const MIN_INTERVAL: Duration = Duration::from_millis(100);

/// Bounds the memory for complete lists, which a new leader sends to every worker.
const CONCURRENT_CALLS: usize = 32;
/// Paces those lists, so that the sessions of workers come first.
const ENVIRONMENTS_PER_MESSAGE: usize = 4;

#[derive(Default, PartialEq)]
struct Settings {
    term: u64,
    environments: BTreeMap<EnvironmentKey, LogEnvironment>,
    forwarders: LogForwarders,
}

/// The workers that have the last settings, each with its tunnel.
type UpToDate = BTreeMap<NodeId, Arc<Channel>>;

pub(crate) async fn run(context: &Context) {
    let (mut states, mut tunnels) = (context.state.clone(), context.workers.connected());
    let (mut current, mut up_to_date) = (Settings::default(), UpToDate::new());
    loop {
        // Workers delete the logs of unlisted environments, so a quorum must confirm the state.
        let confirmed = context.quorum_read().await.ok();
        let Some(state) = confirmed.filter(|state| context.is_own_cluster(state)) else {
            sleep(RETRY_DELAY).await;
            continue;
        };
        let (new, pause) = paced(MIN_INTERVAL, || settings(context, &state));
        let old = std::mem::replace(&mut current, new);
        let connected = tunnels.borrow_and_update().clone();
        up_to_date = update(&connected, &up_to_date, &old, &current).await;
        sleep(pause).await;
        if old != current {
            crate::sessions::pause_after(connected.len()).await;
        }
        let changed = |new: &State| {
            !new.environments.ptr_eq(&state.environments) || new.is_paused() != state.is_paused()
        };
        tokio::select! {
            new = states.wait_for(changed) => if new.is_err() { return },
            _ = tunnels.changed() => {}
            () = sleep(RETRY_DELAY), if up_to_date.len() < connected.len() => {}
        }
    }
}

/// Sends each connected worker what it lacks of `new`. Those in `up_to_date` have `old`, unless they have
/// reconnected since. Returns the workers that have `new` now.
async fn update(
    connected: &Connected,
    up_to_date: &UpToDate,
    old: &Settings,
    new: &Settings,
) -> UpToDate {
    let only_in = |one: &Settings, other: &Settings| {
        let all = one
            .environments
            .iter()
            .filter(|(key, it)| other.environments.get(key) != Some(it));
        all.map(|(_, it)| it.clone()).collect()
    };
    let change = &LogRetention {
        environments: only_in(new, old),
        is_change: true,
        term: new.term,
        removed: only_in(old, new),
    };
    let (is_unchanged, has_new_forwarders) = (old == new, old.forwarders != new.forwarders);
    let calls = Vec::from_iter(
        connected
            .clone()
            .into_iter()
            .map(|(node, tunnel)| async move {
                let is_known = up_to_date
                    .get(&node)
                    .is_some_and(|known| Arc::ptr_eq(known, &tunnel));
                if is_known && is_unchanged {
                    return Some((node, tunnel));
                }
                let retention = if is_known {
                    change.clone()
                } else {
                    LogRetention {
                        environments: new.environments.values().cloned().collect(),
                        term: new.term,
                        ..LogRetention::default()
                    }
                };
                let forwarders = (!is_known || has_new_forwarders).then(|| new.forwarders.clone());
                let size = retention.environments.len();
                let sent = Box::pin(send(&tunnel, retention, forwarders)).await;
                crate::sessions::pause_after(size / ENVIRONMENTS_PER_MESSAGE).await;
                if let Err(error) = sent {
                    tracing::warn!(%node, error, "cannot send the log settings");
                    return None;
                }
                Some((node, tunnel))
            }),
    );
    let results: Vec<_> = stream::iter(calls)
        .buffer_unordered(CONCURRENT_CALLS)
        .collect()
        .await;
    results.into_iter().flatten().collect()
}

async fn send(
    channel: &Channel,
    retention: LogRetention,
    forwarders: Option<LogForwarders>,
) -> Result<(), String> {
    let mut store = NodeLogsClient::new(channel.clone());
    let mut forwarding = LogForwardingClient::new(channel.clone());
    let configure =
        OptionFuture::from(forwarders.map(|it| call(RETRY_DELAY, forwarding.configure(it))));
    let (stored, configured) =
        tokio::join!(call(RETRY_DELAY, store.set_retention(retention)), configure);
    configured.transpose().and(stored).map(drop)
}

/// Awaits a call to a worker. The error is a reason that can be shown to the user.
pub(crate) async fn call<T>(
    limit: Duration,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, String> {
    match timeout(limit, Box::pin(call)).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) if status.source().is_some() => Err("not connected".to_owned()),
        Ok(Err(status)) => Err(status.message().to_owned()),
        Err(_) => Err(format!("no response within {} s", limit.as_secs())),
    }
}

fn settings(context: &Context, state: &State) -> Settings {
    let mut forwarders = Vec::new();
    for environment in state.environments.values().filter(|_| !state.is_paused()) {
        for (protocol, collector) in environment.settings.logs.collectors() {
            // Skip a collector whose headers cannot be decrypted. `fleet env logs` reports the
            // error.
            let Ok(headers) = decrypt_headers(&context.cluster_key(), collector) else {
                continue;
            };
            forwarders.push(LogForwarder {
                environment: Some(to_wire(environment)),
                protocol: protocol.to_owned(),
                url: collector.url.to_string(),
                ca_pem: collector.ca_pem.to_string(),
                headers,
                since_unix_ms: collector.since.0,
            });
        }
    }
    let environments = state
        .environments
        .iter()
        .map(|(key, it)| (key.clone(), to_wire(it)))
        .collect();
    Settings {
        term: context.term(),
        environments,
        forwarders: LogForwarders { forwarders },
    }
}

pub(crate) fn to_wire(environment: &Environment) -> LogEnvironment {
    let logs = &environment.settings.logs;
    let deleted = logs.deleted_until.iter();
    LogEnvironment {
        app: environment.stored_key().app.to_string(),
        name: environment.key.name.to_string(),
        created_unix_ms: environment.created.0,
        keep_seconds: logs.keep.0 / 1_000,
        size_bytes: logs.size,
        deleted_until_us: deleted
            .map(|(release, until)| (release.to_string(), until.0.saturating_mul(1_000)))
            .collect(),
    }
}

pub(crate) fn encrypt_headers(key: &ClusterKey, headers: &[String]) -> Arc<[u8]> {
    if headers.is_empty() {
        return Arc::default();
    }
    key.seal(COLLECTOR_HEADERS_PURPOSE, headers.join("\n").as_bytes())
        .into()
}

/// Fails if the cluster was restored from a backup without the key that encrypted the headers.
pub(crate) fn decrypt_headers(
    key: &ClusterKey,
    collector: &Collector,
) -> anyhow::Result<Vec<String>> {
    if collector.sealed_headers.is_empty() {
        return Ok(Vec::new());
    }
    let text = String::from_utf8(key.open(COLLECTOR_HEADERS_PURPOSE, &collector.sealed_headers)?)?;
    Ok(text.lines().map(str::to_owned).collect())
}
