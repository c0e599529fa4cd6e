//! Runs the tools of `postgres-archive.sh` beside a server, and connects them to the bucket.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use fleet_model::{
    State, Time,
    data::resource::{
        archive::{END_OBJECT, End, Position, Replay},
        engine::archive_tool,
        wal::Wal,
    },
    ids::FrontendId,
};
use fleet_offsite::{Form, Repository};
use fleet_proto::internal::Compressed;
use futures::StreamExt;
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;

use crate::{Context, offsite::settings, workers::tool};

/// A base backup begins with a checkpoint, during which it sends nothing.
const STALL_TIMEOUT: Duration = Duration::from_secs(900);
/// Enough for the history of 20,000 fail-overs.
const MAX_OUTPUT_BYTES: usize = 1 << 20;
/// The largest segment that PostgreSQL allows.
const MAX_SEGMENT_BYTES: usize = 1 << 30;
/// The exit status of `wal_read` for a missing file.
const GONE: u32 = 44;
/// The exit status of `wal_replay` if it must be repeated.
const OVERSHOT: u32 = 45;

#[derive(Debug, thiserror::Error)]
pub(in crate::leader) enum Error {
    #[error(transparent)]
    Tool(#[from] tool::Error),
    #[error(transparent)]
    Bucket(#[from] fleet_offsite::Error),
    #[error("the server no longer has the WAL that comes next")]
    Gap,
    #[error("the output of a tool of the server is not understood")]
    Output,
    #[error("the server sent nothing for {} min", STALL_TIMEOUT.as_secs() / 60)]
    Stalled,
    #[error("the bucket, the primary or the leader has changed")]
    Outdated,
}

/// The result of `wal_switch`.
pub(super) struct Switch {
    pub(super) time: Time,
    pub(super) commits: String,
    pub(super) end: u64,
}

pub(in crate::leader) struct Server {
    context: Arc<Context>,
    process: FrontendId,
    repository: OnceLock<Repository>,
}

impl Server {
    pub(in crate::leader) fn new(context: &Arc<Context>, process: FrontendId) -> Self {
        Self {
            context: context.clone(),
            process,
            repository: OnceLock::new(),
        }
    }

    pub(super) fn repository(&self) -> Result<&Repository, Error> {
        if let Some(repository) = self.repository.get() {
            return Ok(repository);
        }
        let repository = open_repository(&self.context, &self.context.local_state())?;
        Ok(self.repository.get_or_init(|| repository))
    }

    /// Keeps the WAL from `offset` on. Returns it with a word that changes with each commit.
    pub(super) async fn status(&self, offset: u64) -> Result<(Wal, String), Error> {
        let position = format!("{:X}/{:X}", offset >> 32, offset & 0xffff_ffff);
        let output = self.output("wal_status", &[&position]).await?;
        let parse = || {
            let (status, history) = output.split_once('\n')?;
            let [timeline, segment_bytes, offset, commits] = words(status)?;
            let end = Position {
                timeline: timeline.parse().ok()?,
                offset: offset.parse().ok()?,
            };
            Some((
                Wal::new(end, segment_bytes.parse().ok()?, history)?,
                commits.to_owned(),
            ))
        };
        parse().ok_or(Error::Output)
    }

    pub(super) async fn switch(&self) -> Result<Switch, Error> {
        let output = self.output("wal_switch", &[]).await?;
        let parse = || {
            let [time, commits, end] = words(&output)?;
            Some(Switch {
                time: Time(time.parse().ok()?),
                commits: commits.to_owned(),
                end: end.parse().ok()?,
            })
        };
        parse().ok_or(Error::Output)
    }

    pub(super) async fn output(&self, action: &str, arguments: &[&str]) -> Result<String, Error> {
        let (stdout, chunks) = mpsc::channel(1);
        let run = self.run(action, arguments, Compressed::None, None, Some(stdout));
        let ((), output) = tokio::try_join!(run, collect(chunks, MAX_OUTPUT_BYTES))?;
        Ok(String::from_utf8_lossy(&output).into_owned())
    }

    /// Stores the output of a tool, if the tool succeeds.
    pub(super) async fn upload(
        &self,
        object: &str,
        max_bytes: u64,
        action: &str,
        arguments: &[&str],
    ) -> Result<(), Error> {
        let ((stdout, mut output), (sender, chunks)) = (mpsc::channel(1), mpsc::channel(4));
        // If the upload has ended, it has the error.
        let forward = async {
            while let Some(chunk) = next(&mut output).await? {
                if !chunk.is_empty() {
                    let _ = sender.send(chunk).await;
                }
            }
            Ok(())
        };
        let read = async {
            let run = self.run(action, arguments, Compressed::Stdout, None, Some(stdout));
            tokio::try_join!(run, forward)?;
            let _ = sender.send(Bytes::new()).await;
            Ok(())
        };
        let write = async {
            Ok(self
                .repository()?
                .write_archived(object, Form::Zstd, chunks, max_bytes)
                .await?)
        };
        tokio::try_join!(read, write).map(drop)
    }

    /// Restores an archive beside the data of the server. PostgreSQL requests each file, so only
    /// the WAL up to the target is downloaded, and none of it accumulates on the disk.
    ///
    /// After a replay to the end, returns the time of the last commit.
    pub(in crate::leader) async fn replay(&self, replay: &Replay) -> Result<Option<Time>, Error> {
        if replay.is_latest {
            let end = self.end_of(&replay.directory).await?;
            self.replay_to(
                replay,
                replay.time.max(end.map_or(replay.time, |it| it.until)),
            )
            .await?;
            let time = self.output("replay_time", &[]).await?;
            return Ok(Some(Time(time.trim().parse().map_err(|_| Error::Output)?)));
        }
        match self.replay_to(replay, replay.time).await {
            Err(Error::Tool(tool::Error::Failed { code: OVERSHOT, .. })) => {
                self.replay_to(replay, replay.time).await
            }
            other => other,
        }
        .map(|()| None)
    }

    /// fleet 0.3.0 did not record the end, and a replay does not depend on it.
    async fn end_of(&self, directory: &str) -> Result<Option<End>, Error> {
        let object = format!("{directory}/{END_OBJECT}");
        match self.repository()?.read_archived_start(&object, 100).await {
            Ok(text) => Ok(End::parse(&String::from_utf8_lossy(&text))),
            Err(error) if error.is_damage() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    async fn replay_to(&self, replay: &Replay, time: Time) -> Result<(), Error> {
        let (sender, base) = mpsc::channel(4);
        let object = format!("{}/base/{}", replay.directory, replay.base);
        let download = async {
            Ok(self
                .repository()?
                .read_archived(&object, Form::Zstd, sender)
                .await?)
        };
        let unpack = self.run("base_unpack", &[], Compressed::Stdin, Some(base), None);
        tokio::try_join!(biased; download, unpack)?;

        let time = i64::try_from(time.0)
            .ok()
            .and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
        let time = time
            .ok_or(Error::Output)?
            .strftime("%F %T%.3f+00")
            .to_string();
        let arguments = [
            time.as_str(),
            if replay.is_latest { "true" } else { "false" },
        ];
        let ((answers, stdin), (stdout, requests)) = (mpsc::channel(1), mpsc::channel(1));
        let run = self.run(
            "wal_replay",
            &arguments,
            Compressed::None,
            Some(stdin),
            Some(stdout),
        );
        tokio::try_join!(biased; self.serve_wal(&replay.directory, requests, answers), run)
            .map(drop)
    }

    async fn serve_wal(
        &self,
        directory: &str,
        mut requests: mpsc::Receiver<Bytes>,
        answers: mpsc::Sender<Bytes>,
    ) -> Result<(), Error> {
        let mut line = String::new();
        while let Some(chunk) = requests.recv().await {
            line += &String::from_utf8_lossy(&chunk);
            // The image comes from a user, who must not reach other objects.
            if line.len() > 32
                || !line
                    .trim_end()
                    .bytes()
                    .all(|it| it.is_ascii_alphanumeric() || it == b'.')
            {
                return Err(Error::Output);
            }
            let Some(name) = line.strip_suffix('\n') else {
                continue;
            };
            let (object, (sender, chunks)) = (format!("{directory}/{name}"), mpsc::channel(4));
            let download = async {
                match self
                    .repository()?
                    .read_archived(&object, Form::Plain, sender)
                    .await
                {
                    Err(fleet_offsite::Error::Missing(_)) => Ok(()),
                    other => Ok(other?),
                }
            };
            let ((), content) = tokio::try_join!(download, collect(chunks, MAX_SEGMENT_BYTES))?;
            let size = format!("{}\n", content.len());
            for chunk in [size.as_bytes()]
                .into_iter()
                .chain(content.chunks(fleet_exec::MAX_CHUNK))
            {
                let _ = answers.send(Bytes::copy_from_slice(chunk)).await;
            }
            line.clear();
        }
        Ok(())
    }

    async fn run(
        &self,
        action: &str,
        arguments: &[&str],
        compressed: Compressed,
        stdin: Option<mpsc::Receiver<Bytes>>,
        stdout: Option<mpsc::Sender<Bytes>>,
    ) -> Result<(), Error> {
        let stdin = ReceiverStream::new(stdin.unwrap_or_else(|| mpsc::channel(1).1)).map(Ok);
        match Box::pin(tool::run_compressed(
            &self.context,
            self.process,
            archive_tool(action, arguments),
            compressed,
            stdin,
            stdout,
        ))
        .await
        {
            Err(tool::Error::Failed { code: GONE, .. }) => Err(Error::Gap),
            other => Ok(other?),
        }
    }
}

pub(in crate::leader) fn open_repository(
    context: &Context,
    state: &State,
) -> Result<Repository, Error> {
    let offsite = state.backups.offsite.as_ref().ok_or(Error::Outdated)?;
    let key = context.cluster_key();
    Ok(settings::repository(&key, state, &offsite.bucket)?)
}

fn words<const N: usize>(text: &str) -> Option<[&str; N]> {
    Vec::from_iter(text.split_whitespace()).try_into().ok()
}

async fn next(chunks: &mut mpsc::Receiver<Bytes>) -> Result<Option<Bytes>, Error> {
    timeout(STALL_TIMEOUT, chunks.recv())
        .await
        .map_err(|_| Error::Stalled)
}

async fn collect(mut chunks: mpsc::Receiver<Bytes>, limit: usize) -> Result<Vec<u8>, Error> {
    let mut all = Vec::new();
    while let Some(chunk) = next(&mut chunks).await? {
        if all.len() + chunk.len() > limit {
            return Err(Error::Output);
        }
        all.extend_from_slice(&chunk);
    }
    Ok(all)
}
