//! The leader reads the external metrics of autoscaled services.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use fleet_exec::client::{Input, Output};
use fleet_local::duties::PerKey;
use fleet_model::{
    State,
    ids::FrontendId,
    manifest::{MAX_EXTERNAL_VALUE, MetricSource, Run, parse_thousandths},
    process::frontend::Frontend,
    scaling::{ServiceKey, external_metrics, metric_frontend},
};
use fleet_network::{Address, Dialer, sockets::KEEPALIVE};
use fleet_proto::v1::SessionCommand;
use http::header::HOST;
use http_body_util::Empty;
use hyper_util::rt::TokioIo;
use tokio::{
    sync::{mpsc, watch},
    time::{MissedTickBehavior, interval, sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use crate::{context::Context, outbound, workers::exec};

/// The pause between two readings of a metric.
const INTERVAL: Duration = Duration::from_secs(5);
/// A job in an empty queue waits this long for its worker, at most.
const INTERVAL_WITHOUT_FRONTENDS: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(10);
/// Far more than a number needs.
const MAX_OUTPUT_BYTES: usize = 1024;

/// A value in thousandths, or why there is none. The reason quotes neither the URL nor the output,
/// which may contain secrets.
type Reading = Result<u64, String>;

/// Records the last value of each metric once per second, the rate at which the autoscaler's other
/// inputs arrive.
pub(crate) async fn run(context: &Arc<Context>) {
    let mut readers = PerKey::new(&context.alarms, "external metrics");
    let mut readings: BTreeMap<ServiceKey, watch::Receiver<Option<Reading>>> = BTreeMap::new();
    let mut ticks = interval(Duration::from_secs(1));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            () = readers.ended() => continue,
        }
        let state = context.local_state();
        let metrics = BTreeMap::from_iter(external_metrics(&state));
        readers.retain(|key| metrics.contains_key(key));
        readings.retain(|key, _| metrics.contains_key(key));
        for (key, metric) in metrics {
            readers.ensure(key.clone(), || {
                let (sender, last) = watch::channel(None);
                readings.insert(key.clone(), last);
                read_repeatedly(context.clone(), key.clone(), metric.source.clone(), sender)
            });
            if let Some(reading) = readings.get(&key).and_then(|last| last.borrow().clone()) {
                let (observations, now) = (&context.observations, context.now());
                observations.measure(|signals| signals.record_external(&state, &key, now, reading));
            }
        }
    }
}

async fn read_repeatedly(
    context: Arc<Context>,
    key: ServiceKey,
    source: MetricSource,
    last: watch::Sender<Option<Reading>>,
) {
    for round in 0.. {
        let reading = timeout(TIMEOUT, Box::pin(read(&context, &key, &source, round))).await;
        let too_slow = || format!("no result within {} s", TIMEOUT.as_secs());
        last.send_replace(Some(reading.unwrap_or_else(|_| Err(too_slow()))));
        let has_frontends = metric_frontend(&context.local_state(), &key, 0).is_some();
        let is_waiting = !has_frontends && matches!(source, MetricSource::Query { .. });
        sleep(if is_waiting {
            INTERVAL_WITHOUT_FRONTENDS
        } else {
            INTERVAL
        })
        .await;
    }
}

/// `round` counts the readings, so that the healthy frontends take turns.
async fn read(
    context: &Arc<Context>,
    key: &ServiceKey,
    source: &MetricSource,
    round: u32,
) -> Reading {
    let state = context.local_state();
    let frontend = metric_frontend(&state, key, round).ok_or("no frontend is healthy");
    let output = match source {
        MetricSource::Command(command) => {
            let (frontend, argv) = (frontend?, argv(&state, frontend?, command));
            run_command(context, frontend.id, &frontend.name(), argv).await?
        }
        MetricSource::Url(path) if path.starts_with('/') => {
            get_from(context, frontend?, path).await?
        }
        MetricSource::Url(url) => get(url).await?,
        MetricSource::Query { resource, query } => {
            let found = state.declared_resource(&key.0.environment, resource);
            let server = found.and_then(|it| {
                let argv = it.definition.engine()?.metric_query(query)?;
                Some((it.healthy_process()?.id, argv))
            });
            let (id, argv) = server.ok_or_else(|| format!("resource {resource} is not running"))?;
            let output = run_command(context, id, &resource.host(), argv).await?;
            return sum(&output).ok_or_else(|| {
                format!("the query did not return numbers; to try it: fleet resources console {resource}")
            });
        }
    };
    number(&output)
        .ok_or_else(|| format!("the result is not a number from 0 to {MAX_EXTERNAL_VALUE}"))
}

fn number(output: &[u8]) -> Option<u64> {
    parse_thousandths(&fleet_manifest::text::decode(output)?)
}

/// Adds up the lines of the result of a query. `OK` is the reply to the Redis command `SELECT`.
fn sum(output: &[u8]) -> Option<u64> {
    let lines = str::from_utf8(output).ok()?.lines();
    let numbers = lines.filter(|it| !matches!(*it, "" | "OK"));
    let sum = numbers
        .map(parse_thousandths)
        .reduce(|a, b| Some(a? + b?))??;
    Some(sum.min(MAX_EXTERNAL_VALUE * 1000))
}

fn argv(state: &State, frontend: &Frontend, command: &Run) -> Vec<String> {
    match command {
        Run::Shell(line) => vec!["/bin/sh".into(), "-c".into(), line.clone()],
        Run::Argv(_) => {
            let loaded = state.loaded.get(&frontend.loaded);
            let value = |name: &str| Some(&**loaded?.variables.get(name)?);
            command.arguments(&[], value).unwrap_or_default()
        }
    }
}

async fn run_command(
    context: &Arc<Context>,
    process: FrontendId,
    name: &str,
    argv: Vec<String>,
) -> Result<Vec<u8>, String> {
    let command = SessionCommand {
        argv,
        ..SessionCommand::default()
    };
    let (input, inputs) = mpsc::channel(1);
    let (output, mut outputs) = mpsc::channel(1);
    let _ = input.send(Input::Eof).await;
    let collect = async move {
        let mut all = Vec::new();
        while let Some(output) = outputs.recv().await {
            if let Output::Stdout(bytes) = output {
                append(&mut all, &bytes)?;
            }
        }
        Ok::<_, String>(all)
    };
    let session = exec::run_unrecorded(
        context,
        process,
        command,
        Default::default(),
        inputs,
        output,
    );
    let (exit, all) = tokio::join!(session, collect);
    let all = all?;
    match exit.map_err(|status| format!("{} (in {name})", status.message()))? {
        exit if exit.code == 0 => Ok(all),
        exit => Err(format!(
            "the command exited with status {} in {name}",
            exit.code
        )),
    }
}

async fn get(url: &str) -> Result<Vec<u8>, String> {
    let client = outbound::client()?;
    body(client.get(url).send().await.map_err(describe)?).await
}

/// Requests a path of a frontend through the private network.
async fn get_from(context: &Context, frontend: &Frontend, path: &str) -> Result<Vec<u8>, String> {
    let (node, host) = (
        &context.node,
        frontend.observed.address.as_deref().unwrap_or_default(),
    );
    let dialer = Dialer::new(
        node.trust.clone(),
        node.paths(),
        node.settings.advertise.host(),
        KEEPALIVE,
    );
    let send = async {
        let address = host.parse::<Address>()?.on(frontend.node.0, frontend.id.0);
        // Parsing the URL encodes the characters that a request line cannot contain.
        let uri: http::Uri = reqwest::Url::parse(&format!("http://{host}{path}"))?
            .as_str()
            .parse()?;
        let request = http::Request::get(uri.path_and_query().map_or("/", |it| it.as_str()));
        let request = request
            .header(HOST, host)
            .body(Empty::<bytes::Bytes>::new())?;
        let stream = TokioIo::new(dialer.connect(&address).await?);
        let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
        let connection = AbortOnDropHandle::new(tokio::spawn(connection));
        anyhow::Ok((sender.send_request(request).await?, connection))
    };
    let sent = send
        .await
        .map_err(|error| format!("the request failed: {}", error.root_cause()));
    let (response, _connection) = sent?;
    body(response.map(reqwest::Body::wrap).into()).await
}

async fn body(mut response: reqwest::Response) -> Result<Vec<u8>, String> {
    if !response.status().is_success() {
        return Err(format!("the URL returned {}", response.status()));
    }
    let mut body = Vec::new();
    while let Some(bytes) = response.chunk().await.map_err(describe)? {
        append(&mut body, &bytes)?;
    }
    Ok(body)
}

fn describe(error: reqwest::Error) -> String {
    format!("the request failed: {}", outbound::describe(error))
}

fn append(all: &mut Vec<u8>, more: &[u8]) -> Result<(), String> {
    if all.len() + more.len() > MAX_OUTPUT_BYTES {
        return Err(format!(
            "the result is longer than {MAX_OUTPUT_BYTES} bytes"
        ));
    }
    all.extend_from_slice(more);
    Ok(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_number_may_follow_a_byte_order_mark() {
        assert_eq!(super::number("\u{feff} 1.5\r\n".as_bytes()), Some(1_500));
    }
}
