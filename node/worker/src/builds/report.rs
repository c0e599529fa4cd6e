//! Reports the output and the results of builds over the worker's session, its connection to the
//! leader. Results are uploaded before they are reported, so the leader has every file that a
//! report names by its digest.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use fleet_proto::internal::{self as wire, build_ended::End, worker_report::Report};
use tokio::{sync::mpsc, time::timeout};

use super::{BlobFile, BuildResult, Builds, Output, Stage, log};
use crate::{build_runtime::BuildKey, error::error_chain};
use fleet_blobs::send;
use fleet_local::trust::Trust;
use fleet_wire::Wire as _;

/// How often growing logs are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The delay before a failed upload is retried.
const RETRY: Duration = Duration::from_secs(2);

/// The maximum size of the log output in one message.
const MAX_CHUNK_BYTES: u64 = 64 << 10;
/// A new session sends at most this much of the existing output of a build, from its end.
const MAX_RESENT_BYTES: u64 = 1 << 20;

/// Reports builds to the leader at `address` until the session fails. Returns the reason.
pub(crate) async fn report(
    builds: Builds,
    address: &str,
    trust: &Trust,
    reports: mpsc::Sender<wire::WorkerReport>,
) -> String {
    let mut reporter = Reporter {
        address,
        trust,
        reports,
        offsets: BTreeMap::new(),
        reported: BTreeSet::new(),
    };
    let mut views = builds.view();
    loop {
        let view = views.borrow_and_update().clone();
        reporter.reported.retain(|key| view.contains_key(key));
        reporter.offsets.retain(|key, _| view.contains_key(key));
        let mut pause = None;
        for (key, stage) in &view {
            if reporter.reported.contains(key) {
                continue;
            }
            pause = match reporter.build(&builds, key, stage).await {
                Ok(()) => Some(POLL_INTERVAL),
                Err(ReportError::Closed(reason)) => return reason,
                Err(ReportError::Transient(reason)) => {
                    tracing::warn!(build = %key, reason, "cannot report the build; retrying");
                    Some(RETRY)
                }
            };
        }
        let changed = match pause {
            None => views.changed().await,
            Some(pause) => timeout(pause, views.changed()).await.unwrap_or(Ok(())),
        };
        if changed.is_err() {
            return "the builds task has ended".to_owned();
        }
    }
}

enum ReportError {
    /// The session has failed.
    Closed(String),
    /// The report can be retried in this session.
    Transient(String),
}

struct Reporter<'a> {
    address: &'a str,
    trust: &'a Trust,
    reports: mpsc::Sender<wire::WorkerReport>,
    /// The number of bytes sent of each log.
    offsets: BTreeMap<BuildKey, u64>,
    /// The builds whose result has been reported.
    reported: BTreeSet<BuildKey>,
}

impl Reporter<'_> {
    async fn build(
        &mut self,
        builds: &Builds,
        key: &BuildKey,
        stage: &Stage,
    ) -> Result<(), ReportError> {
        self.output(builds, key).await?;
        if let Stage::Ended(ended) = stage {
            self.send(Report::BuildEnded(self.ended(key, ended).await?))
                .await?;
            self.reported.insert(key.clone());
        }
        Ok(())
    }

    /// Sends new log output.
    async fn output(&mut self, builds: &Builds, key: &BuildKey) -> Result<(), ReportError> {
        loop {
            let (path, sent_offset) = (builds.log(key), self.offsets.get(key).copied());
            let read = tokio::task::spawn_blocking(move || {
                let offset = sent_offset.map_or_else(|| log::tail(&path, MAX_RESENT_BYTES), Ok)?;
                Ok((offset, log::read_chunk(&path, offset, MAX_CHUNK_BYTES)?))
            });
            let read: std::io::Result<(u64, Vec<u8>)> =
                read.await.unwrap_or_else(|error| Err(error.into()));
            let (offset, data) = read.map_err(|error| ReportError::Transient(error.to_string()))?;
            if data.is_empty() {
                return Ok(());
            }
            self.offsets.insert(key.clone(), offset + data.len() as u64);
            let output = wire::BuildOutput {
                build_id: key.build.to_string(),
                attempt: key.attempt,
                offset,
                data: data.into(),
                first: sent_offset.is_none(),
            };
            self.send(Report::BuildOutput(output)).await?;
        }
    }

    async fn ended(
        &self,
        key: &BuildKey,
        ended: &BuildResult,
    ) -> Result<wire::BuildEnded, ReportError> {
        let failed = |reason, last_lines| wire::BuildEnded {
            end: Some(End::Failed(wire::BuildFailure { reason, last_lines })),
            ..wire::BuildEnded::default()
        };
        let result = match &ended.end {
            Err(failure) => failed(failure.reason.clone(), failure.last_lines.clone()),
            Ok(output) => match self.upload_all(output).await {
                Ok(result) => result,
                Err(error) if error.is_out_of_space() => failed(
                    format!("its result could not be stored: {error}"),
                    Vec::new(),
                ),
                Err(error) => return Err(ReportError::Transient(error_chain(&error))),
            },
        };
        let log = match &ended.log {
            None => None,
            Some(log) => match self.upload(log).await {
                Err(error) if !error.is_out_of_space() => {
                    return Err(ReportError::Transient(error_chain(&error)));
                }
                sent => sent.ok(),
            },
        };
        Ok(wire::BuildEnded {
            build_id: key.build.to_string(),
            attempt: key.attempt,
            log,
            ..result
        })
    }

    async fn upload_all(&self, output: &Output) -> Result<wire::BuildEnded, send::Error> {
        let mut layers = Vec::new();
        for layer in &output.layers {
            layers.push(self.upload(layer).await?);
        }
        // The artefact is the archive of the source tree after the build commands. There is none if
        // no command ran.
        let end = match &output.artefact {
            Some(artefact) => End::Artefact(self.upload(artefact).await?),
            None => End::OnlyImages(true),
        };
        Ok(wire::BuildEnded {
            end: Some(end),
            images: output
                .images
                .iter()
                .map(|image| image.encode().into())
                .collect(),
            layers,
            ..wire::BuildEnded::default()
        })
    }

    /// Uploads a file to the leader.
    async fn upload(&self, blob: &BlobFile) -> Result<wire::Object, send::Error> {
        let BlobFile { object, file } = blob;
        send::send(object, file, self.address, self.trust).await?;
        Ok(wire::Object {
            digest: object.digest.to_string(),
            size: object.size,
        })
    }

    async fn send(&self, report: Report) -> Result<(), ReportError> {
        let sent = crate::report::send(&self.reports, report).await;
        sent.map_err(ReportError::Closed)
    }
}
