//! Shows and changes the log settings of an environment.

use fleet_logs::forward::Destination;
use fleet_model::{Command, app::logs::Collector, command::LogChange, time::Millis};
use fleet_proto::{internal::log_forwarding_client::LogForwardingClient, v1};
use tokio::task::spawn_blocking;
use tonic::Status;

use super::workers;
use crate::{
    api::Api,
    api::{receipt, request_id, resolve},
    errors::invalid,
    leader::logs::{decrypt_headers, encrypt_headers, to_wire},
};

pub(super) async fn get(
    api: &Api,
    request: v1::GetLogSettingsRequest,
) -> Result<v1::GetLogSettingsResponse, Status> {
    let state = api.read(request.stale).await?;
    let environment = resolve::existing_environment(&state, &request.app, &request.environment)?;
    let logs = &environment.settings.logs;
    let mut reports = Vec::new();
    if logs.collectors().next().is_some() {
        let report = |channel| async move {
            let mut client = LogForwardingClient::new(channel);
            client.report(to_wire(environment)).await
        };
        reports = workers::call_all(api, &state, report).await;
    }
    let collectors = logs.collectors().map(|(protocol, collector)| {
        let mut status = v1::LogCollectorStatus {
            protocol: protocol.to_owned(),
            url: collector.url.to_string(),
            ..Default::default()
        };
        if decrypt_headers(&api.cluster_key(), collector).is_err() {
            let error = "cannot decrypt the headers; set --otlp and --otlp-header again";
            status.errors.push(error.to_owned());
        }
        for (node, report) in &reports {
            let error = match report.as_ref().map(|r| r.forwarders.get(protocol)) {
                Ok(Some(progress)) => {
                    status.sent += progress.sent;
                    status.dropped += progress.dropped;
                    progress.error.as_str()
                }
                Ok(None) => "not started yet",
                Err(reason) => reason.as_str(),
            };
            if !error.is_empty() {
                status.errors.push(format!("node {node}: {error}"));
            }
        }
        status
    });
    Ok(v1::GetLogSettingsResponse {
        keep_seconds: logs.keep.0 / 1_000,
        size_bytes: logs.size,
        collectors: collectors.collect(),
    })
}

pub(super) async fn set(
    api: &Api,
    request: v1::SetLogSettingsRequest,
) -> Result<v1::SetLogSettingsResponse, Status> {
    let id = request_id(&request.request_id)?;
    let state = api.quorum_read().await?;
    let key = &resolve::existing_environment(&state, &request.app, &request.environment)?.key;
    let command = Command::Logs(Box::new(LogChange {
        environment: key.clone(),
        keep: request.keep_seconds.map(Millis::seconds),
        size: request.size_bytes,
        syslog: collector(api, "syslog", request.syslog).await?,
        otlp: collector(api, "otlp", request.otlp).await?,
        // Hides the lines that this release has logged so far. The release itself stays.
        delete_release: match request.delete_release.as_str() {
            "" => None,
            release => Some(resolve::loaded(&state, key, release)?.release),
        },
    }));
    let outcome = api.commit(&id, command).await?;
    let receipt = Some(receipt::of_environment(&outcome, key));
    Ok(v1::SetLogSettingsResponse { receipt })
}

/// Validates a collector before it is proposed, so that a URL with a password is rejected before it
/// reaches the Raft log. Returns `None` for no change, and `Some(None)` to remove the collector.
async fn collector(
    api: &Api,
    protocol: &'static str,
    change: Option<v1::LogCollector>,
) -> Result<Option<Option<Collector>>, Status> {
    let new = match change {
        None => return Ok(None),
        Some(off) if off.url.is_empty() => return Ok(Some(None)),
        Some(new) => new,
    };
    api.check_destination(&api.local_state(), &new.url).await?;
    let collector = Collector {
        url: new.url.as_str().into(),
        ca_pem: new.ca_pem.as_str().into(),
        sealed_headers: encrypt_headers(&api.cluster_key(), &new.headers),
        ..Collector::default()
    };
    spawn_blocking(move || Destination::new(protocol, &new.url, &new.ca_pem, &new.headers))
        .await
        .map_err(|error| Status::internal(error.to_string()))?
        .map_err(|error| invalid(error.to_string(), "fleet env logs --help"))?;
    Ok(Some(Some(collector)))
}
