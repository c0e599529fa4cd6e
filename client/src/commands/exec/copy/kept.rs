//! `fleet cp --kept`: reads the files of a kept volume, which no frontend mounts.

use std::io::{self, Write as _};

use bytes::Bytes;
use fleet_exec::tools;
use fleet_proto::v1::{ReadKeptRequest, kept_client::KeptClient};
use futures::StreamExt as _;
use indicatif::HumanBytes;
use tokio::sync::mpsc;

use crate::commands::exec::{pipe, signals, time_limit};
use crate::failure::{Failure, Result};
use crate::session::Session;
use crate::view::KeptFiles;

pub(super) async fn list(session: &mut Session, id: u64, path: String) -> Result {
    let request = ReadKeptRequest {
        id,
        path: path.clone(),
        without_data: true,
    };
    let list = move |from| {
        let mut files = Vec::new();
        tools::list(from, path.as_ref(), |path, record| {
            files.push((path.to_owned(), record.clone()))
        })?;
        files.sort_by(|a, b| a.0.cmp(&b.0));
        Ok(KeptFiles::new(&files))
    };
    let files = read(session, request, list).await?;
    session.console.print(&files, KeptFiles::text)
}

/// Passes the records of the response to `local`, on another thread.
pub(super) async fn read<T: Send + 'static>(
    session: &mut Session,
    request: ReadKeptRequest,
    local: impl FnOnce(io::PipeReader) -> io::Result<T> + Send + 'static,
) -> Result<T> {
    let mut from = session
        .connection()
        .await?
        .export(KeptClient::read, request)
        .await?;
    let mut signals = signals::catch(&signals::INTERRUPTS)?;
    let (reader, mut writer) = io::pipe().map_err(super::failed)?;
    let (chunks, mut queue) = mpsc::channel::<Bytes>(pipe::QUEUE_LENGTH);
    std::thread::spawn(move || {
        while queue
            .blocking_recv()
            .is_some_and(|it| writer.write_all(&it).is_ok())
        {}
    });
    let local = pipe::spawn(move || local(reader));
    if session.console.is_interactive() {
        session.console.begin_task("Reading");
    }
    let (console, mut bytes) = (&mut session.console, 0);
    let receive = async move {
        while let Some(message) = from.message().await.map_err(|it| Failure::from(&it))? {
            bytes += message.chunk.len() as u64;
            console.task_details(&[HumanBytes(bytes).to_string()]);
            if chunks.send(message.chunk).await.is_err() {
                break;
            }
        }
        Ok(())
    };
    let received = tokio::select! {
        received = receive => received,
        Some(signal) = signals.next() => Err(signals::ended_by(signal)),
        failure = time_limit(session.globals.timeout) => Err(failure),
    };
    // Wait also after a failure, so that an incomplete file is removed.
    let result = local.await.map_err(super::failed)?;
    let result = received.and(result.map_err(super::failed))?;
    session.console.end_task("OK");
    Ok(result)
}
