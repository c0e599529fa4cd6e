//! Uploads artefacts, and shows the progress.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use fleet_images::archive::Archive;
use fleet_package::{Package, Scratch};
use indicatif::HumanBytes;

use crate::connection::Artefact;
use crate::failure::{Failure, Result};
use crate::output::progress_bar;
use crate::session::Session;

/// The refresh interval of the progress bar.
const REDRAW_INTERVAL: Duration = Duration::from_millis(100);

/// The minimum size of an upload that gets a progress bar. Smaller ones end too quickly.
const MIN_BYTES_FOR_BAR: u64 = 1_000_000;

/// Where the steps of an upload are printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StepOutput {
    /// On standard output (`fleet build`).
    Stdout,
    /// On standard error, with sizes (`fleet release create`).
    Stderr,
    /// Below the progress line of the current task, on a terminal only (`fleet deploy`).
    Task,
}

impl StepOutput {
    fn line(self, session: &mut Session, text: &str) -> Result {
        match self {
            Self::Stderr if !session.console.is_json() => session.console.eprintln(text),
            Self::Task => self.begin(session, text)?,
            _ => session.console.line(text)?,
        }
        Ok(())
    }

    pub(super) fn begin(self, session: &mut Session, text: &str) -> Result {
        match self {
            Self::Stdout => session.console.begin_step(text)?,
            Self::Task => session.console.task_details(&[format!("  {text}")]),
            Self::Stderr if !session.console.is_json() => session.console.eprint(text),
            Self::Stderr => {}
        }
        Ok(())
    }

    pub(super) fn end<T>(self, session: &mut Session, result: &Result<T>, detail: &str) -> Result {
        let console = &mut session.console;
        match self {
            Self::Stdout => console.end_step(result)?,
            Self::Stderr if !console.is_json() => {
                let done = format!("OK{detail}");
                console.eprintln(if result.is_ok() { &done } else { "" });
            }
            Self::Stderr | Self::Task => {}
        }
        Ok(())
    }
}

/// Runs file work on another thread, so that the connection stays alive.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let result = tokio::task::spawn_blocking(work).await;
    result.unwrap_or_else(|error| Err(Failure::failed(error.to_string())))
}

/// Uploads the source archive unless the cluster has it.
pub(super) async fn package(session: &mut Session, package: &Package, steps: StepOutput) -> Result {
    let artefact = Artefact {
        sha256: package.sha256.clone(),
        size: package.size,
    };
    let text = "Uploading source... ";
    send(session, text, &artefact, package.path(), steps).await?;
    Ok(())
}

/// Compresses and sends the layers that the cluster lacks (`missing` has their digests), one at a
/// time to limit the temporary disk space.
pub(super) async fn layers(
    session: &mut Session,
    archive: &Arc<Archive>,
    missing: &[String],
    steps: StepOutput,
) -> Result {
    let mut layers = archive.config().layers.clone();
    layers.sort();
    layers.dedup();
    let total = layers.len();
    layers.retain(|layer| missing.contains(&layer.to_string()));
    let (mut new, mut bytes) = (0, 0);
    for (number, layer) in (1..).zip(&layers) {
        let sha256 = layer.to_string();
        let (scratch, file) = Scratch::create()?;
        let text = format!(
            "Uploading layer {sha256:.12} ({number}/{})... ",
            layers.len()
        );
        let (archive, layer) = (archive.clone(), layer.clone());
        let size = blocking(move || {
            let size = archive.encode_layer(&layer, file);
            size.map_err(|error| Failure::failed(format!("cannot pack the layer: {error}")))
        })
        .await?;
        let blob = Artefact { sha256, size };
        if send(session, &text, &blob, scratch.path(), steps).await? {
            new += 1;
            bytes += blob.size;
        }
    }
    let summary = format!(
        "Layers: {new} of {total} new, {} uploaded",
        HumanBytes(bytes)
    );
    steps.line(session, &summary)
}

/// Uploads a file, with `text` as its progress message. Returns false if the cluster already had
/// it.
async fn send(
    session: &mut Session,
    text: &str,
    artefact: &Artefact,
    file: &Path,
    steps: StepOutput,
) -> Result<bool> {
    let connection = session.connection().await?;
    let sent_bytes = Arc::new(AtomicU64::new(0));
    let is_large = artefact.size >= MIN_BYTES_FOR_BAR;
    let bar = (is_large && steps != StepOutput::Task && session.console.is_interactive())
        .then(|| progress_bar(Some(artefact.size)).with_prefix(text.to_owned()));
    // Clearing a bar erases its whole line, so with a bar the message is printed after the upload.
    if bar.is_none() {
        steps.begin(session, text)?;
    }
    let upload = connection.upload(artefact, file, sent_bytes.clone());
    let redraw_loop = async {
        let mut ticks = tokio::time::interval(REDRAW_INTERVAL);
        loop {
            ticks.tick().await;
            let sent_bytes = sent_bytes.load(Ordering::Relaxed);
            if let Some(bar) = &bar {
                bar.set_position(sent_bytes);
            } else if is_large {
                let line = format!(
                    "  {text}{}/{}",
                    HumanBytes(sent_bytes),
                    HumanBytes(artefact.size)
                );
                session.console.task_details(&[line]);
            }
        }
    };
    let uploaded = tokio::select! {
        uploaded = upload => uploaded,
        () = redraw_loop => Ok(false),
    };
    if let Some(bar) = &bar {
        bar.finish_and_clear();
        steps.begin(session, text)?;
    }
    let detail = match uploaded {
        Ok(true) => format!(", {}", HumanBytes(artefact.size)),
        _ => ", already there".to_owned(),
    };
    steps.end(session, &uploaded, &detail)?;
    uploaded
}
