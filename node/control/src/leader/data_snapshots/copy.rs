//! Streams the data of one resource or volume into a blob for a snapshot, or out of a blob for a
//! restore.

use std::{io, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use fleet_blobs::{compressed, store};
use fleet_model::{
    command::TransferStep,
    data::{
        resource::{
            conversion,
            engine::{Tool, archive_tool},
        },
        restore::Script,
        snapshot::MAX_PART_BYTES,
    },
    ids::FrontendId,
    plan::transfers::{Direction, Endpoint, Task},
};
use futures::{Stream, StreamExt as _, TryFutureExt as _, TryStreamExt as _, stream};
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

use crate::{
    blobs::copies::{self, CopyError},
    context::Context,
    errors::with_causes,
    leader::archives,
    workers::{tool, volumes},
};

/// A database dump or volume export fails if it sends nothing for this long. The limit is high
/// because a dump can wait for a lock, and an export first copies the volume.
const STALL_TIMEOUT: Duration = Duration::from_secs(3600);

/// A tar archive without entries.
const EMPTY_ARCHIVE: Bytes = Bytes::from_static(&[0; 1024]);

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error(transparent)]
    Tool(#[from] tool::Error),
    #[error("script {name}: {source}")]
    Script { name: String, source: tool::Error },
    #[error("{}", .0.message())]
    Worker(#[from] Status),
    #[error("the leader cannot store it: {}", with_causes(.0))]
    Store(#[from] store::Error),
    #[error("the leader cannot fetch the snapshot: {}", with_causes(.0))]
    Fetch(#[from] CopyError),
    #[error("the leader cannot read the snapshot: {0}")]
    Read(#[from] io::Error),
    #[error("it sent no data for {} min", STALL_TIMEOUT.as_secs() / 60)]
    Stalled,
    #[error(transparent)]
    Archive(#[from] archives::Error),
}

impl Error {
    /// Whether another attempt may succeed.
    pub(super) fn is_transient(&self, direction: &Direction) -> bool {
        match self {
            // Every failure of a dump counts as transient. A dump fails if its database restarts,
            // and it has no input that could make it fail permanently.
            Self::Tool(_) if *direction == Direction::Save => true,
            Self::Archive(archives::Error::Bucket(error)) => !error.is_damage(),
            Self::Archive(archives::Error::Tool(source))
            | Self::Tool(source)
            | Self::Script { source, .. } => source.is_interruption(),
            Self::Worker(status) => !matches!(
                status.code(),
                Code::InvalidArgument | Code::DataLoss | Code::ResourceExhausted
            ),
            Self::Fetch(_) | Self::Read(_) => true,
            Self::Store(_) | Self::Stalled | Self::Archive(_) => false,
        }
    }
}

pub(super) async fn run(context: &Arc<Context>, task: &Task) -> Result<TransferStep, Error> {
    match (&task.direction, task.endpoint) {
        (Direction::Save, _) => {
            let stored = save(context, task.endpoint).await?.finish().await?;
            Ok(TransferStep::Stored {
                digest: stored.digest,
                size: stored.size,
                node: context.id(),
            })
        }
        (Direction::Load { blob, scripts }, _) => {
            // `fetch` verifies the digest, even if this node already has a copy.
            copies::fetch(context, &context.local_state(), blob).await?;
            let file = context.blobs.open_unverified(blob)?;
            let data = compressed::read(file.ok_or(CopyError::NotFound)?)?;
            load(context, task.endpoint, data, scripts).await?;
            Ok(TransferStep::Loaded)
        }
        (Direction::Download { blob }, _) => {
            let (state, (sender, chunks)) = (context.local_state(), mpsc::channel(4));
            let download = async {
                let repository = archives::open_repository(context, &state)?;
                Ok::<_, archives::Error>(
                    repository
                        .read_snapshot_part(&state.cluster.id, blob, sender)
                        .await?,
                )
            };
            let load = load(
                context,
                task.endpoint,
                ReceiverStream::new(chunks).map(Ok),
                &[],
            );
            tokio::try_join!(biased; download.err_into(), load)?;
            Ok(TransferStep::Loaded)
        }
        (Direction::Replay { replay, scripts }, Endpoint::Instance { process, .. }) => {
            let reached = archives::Server::new(context, process)
                .replay(replay)
                .await?;
            run_scripts(context, process, archive_tool("staged_sql", &[]), scripts).await?;
            let loaded = finish(context, process, archive_tool("staged_finish", &[])).await?;
            Ok(reached.map_or(loaded, TransferStep::Replayed))
        }
        (Direction::Upgrade { from }, Endpoint::Instance { process, engine }) => {
            let [dump, load] =
                [Tool::Dump, Tool::Restore].map(|it| engine.tool(it).unwrap_or_default());
            tool::pipe(context, (*from, dump), (process, load)).await?;
            finish(context, process, archive_tool("analyze", &[])).await
        }
        (Direction::Convert { from }, Endpoint::Instance { process, engine }) => {
            let dump = conversion::tool("dump_service");
            let load = engine.tool(Tool::Restore).unwrap_or_default();
            tool::pipe(context, (*from, dump), (process, load)).await?;
            finish(context, process, conversion::tool("finish")).await
        }
        (_, Endpoint::Volume { .. }) => Err(tool::Error::Unsupported.into()),
    }
}

/// Returns the blob only if the database or the worker has reported that the data is complete.
async fn save(context: &Arc<Context>, from: Endpoint) -> Result<compressed::Writer, Error> {
    match from {
        Endpoint::Instance { process, engine } => {
            let (stdout, chunks) = mpsc::channel(1);
            let argv = engine.tool(Tool::Dump).unwrap_or_default();
            let dump = tool::run(context, process, argv, stream::empty(), Some(stdout));
            let dump = async { Ok(dump.await?) };
            let blob = compress(context, ReceiverStream::new(chunks).map(Ok));
            tokio::try_join!(dump, blob).map(|((), blob)| blob)
        }
        Endpoint::Volume { node, volume } => match volumes::export(context, node, volume).await {
            Ok(chunks) => compress(context, chunks.map_err(Error::Worker)).await,
            Err(status) if volumes::means_empty(context, volume, &status) => {
                compress(context, stream::iter([Ok(EMPTY_ARCHIVE)])).await
            }
            Err(status) => Err(status.into()),
        },
    }
}

async fn compress(
    context: &Context,
    chunks: impl Stream<Item = Result<Bytes, Error>>,
) -> Result<compressed::Writer, Error> {
    let mut blob = compressed::Writer::begin(&context.blobs, MAX_PART_BYTES).await?;
    let mut chunks = pin!(chunks);
    while let Some(chunk) = timeout(STALL_TIMEOUT, chunks.next())
        .await
        .map_err(|_| Error::Stalled)?
    {
        blob = blob.write(chunk?).await?;
    }
    Ok(blob)
}

/// Loads `data` into a volume or a running database. The SQL `scripts` then run in the database.
async fn load(
    context: &Arc<Context>,
    into: Endpoint,
    data: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    scripts: &[Script],
) -> Result<(), Error> {
    match into {
        Endpoint::Volume { node, volume } => volumes::import(context, node, volume, data).await?,
        Endpoint::Instance { process, engine } => {
            let argv = |tool| engine.tool(tool).unwrap_or_default();
            tool::run(context, process, argv(Tool::Restore), data, None).await?;
            run_scripts(context, process, argv(Tool::Sql), scripts).await?;
        }
    }
    Ok(())
}

async fn run_scripts(
    context: &Arc<Context>,
    process: FrontendId,
    argv: Vec<String>,
    scripts: &[Script],
) -> Result<(), Error> {
    for script in scripts {
        let sql = stream::iter([Ok(Bytes::copy_from_slice(script.sql.as_bytes()))]);
        let result = tool::run(context, process, argv.clone(), sql, None).await;
        let name = script.name.clone();
        result.map_err(|source| Error::Script { name, source })?;
    }
    Ok(())
}

async fn finish(
    context: &Arc<Context>,
    process: FrontendId,
    argv: Vec<String>,
) -> Result<TransferStep, Error> {
    tool::run(context, process, argv, stream::empty(), None).await?;
    Ok(TransferStep::Loaded)
}
