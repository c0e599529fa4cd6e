//! `fleet.v1.Exports`.

mod import;

use fleet_model::{
    State,
    ids::EnvironmentKey,
    rules::{permission::builds::need_to_read, reference},
    status::export::{self, Data, Export},
};
use fleet_proto::v1::{self, exports_server::Exports};
use fleet_wire::Wire as _;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Status, Streaming};

use super::{Api, Reply, blocking, message, reply, resolve};
use crate::{
    errors::{failed_precondition, invalid_field, rejected, with_causes},
    store::{
        export::{ExportHeader, write},
        sink,
    },
};

/// The number of chunks buffered for a slow client.
const QUEUE_CAPACITY: usize = 4;

/// An import is one entry of the Raft log, which also has names and an audit record.
const MAX_IMPORT_BYTES: usize = fleet_raft::MAX_PROPOSAL_BYTES - 12 * 1024;

type Chunk = Result<v1::ExportResponse, Status>;

#[tonic::async_trait]
impl Exports for Api {
    async fn check_app(
        &self,
        call: Request<v1::ExportAppRequest>,
    ) -> Reply<v1::CheckAppExportResponse> {
        let (state, key, export) = self.select_export(message(call), Data::Planned).await?;
        reply(v1::CheckAppExportResponse {
            app: key.app.to_string(),
            environment: key.name.to_string(),
            has_data: !state.snapshot_sources(&key).is_empty(),
            warnings: export.warnings,
        })
    }

    type ExportAppStream = ReceiverStream<Chunk>;

    async fn export_app(
        &self,
        call: Request<v1::ExportAppRequest>,
    ) -> Reply<ReceiverStream<Chunk>> {
        let (state, _, export) = self.select_export(message(call), Data::None).await?;
        reply(stream(self.clone(), state, export))
    }

    type ExportBuildStream = ReceiverStream<Chunk>;

    async fn export_build(
        &self,
        call: Request<v1::ExportBuildRequest>,
    ) -> Reply<ReceiverStream<Chunk>> {
        let request = message(call);
        let (state, app) = self.target_app(&request.app).await?;
        if request.build.is_empty() {
            let hint = "list them: fleet builds";
            return Err(invalid_field("build", "no build is named", hint));
        }
        let build = reference::build(&state, &app, &request.build).map_err(rejected)?;
        self.require(need_to_read(build))?;
        self.require_that(|it| it.check_export(build))?;
        let export = export::of_build(build).map_err(rejected)?;
        reply(stream(self.clone(), state, export))
    }

    async fn import(
        &self,
        call: Request<Streaming<v1::ImportRequest>>,
    ) -> Reply<v1::ImportResponse> {
        reply(import::run(self, call.into_inner()).await?)
    }
}

impl Api {
    /// `unnamed` applies if the request names no snapshot.
    async fn select_export(
        &self,
        request: v1::ExportAppRequest,
        unnamed: Data<'_>,
    ) -> Result<(State, EnvironmentKey, Export), Status> {
        let state = self.quorum_read().await?;
        let key = resolve::environment_or_default(&state, &request.app, &request.environment)?;
        let data = match request.snapshot.as_str() {
            "" => unnamed,
            name => Data::Snapshot(name),
        };
        // An admin of the cluster can read the write-only variables in any backup.
        let export = export::of_environment(&state, &key, data, self.is_cluster_admin());
        let export = export.map_err(rejected)?;
        for build in export.builds.iter().filter_map(|id| state.builds.get(id)) {
            self.require_that(|it| it.check_export(build))?;
        }
        let size = export.import.encode().len();
        if size > MAX_IMPORT_BYTES {
            let message = format!(
                "the manifest, variables, config files and SQL scripts of {key} have {} KiB, and an \
                 export holds {} KiB of them",
                size.div_ceil(1024),
                MAX_IMPORT_BYTES / 1024
            );
            let hint = "save and remove the largest, and add them again after the import";
            return Err(failed_precondition("TOO_LARGE", message, hint));
        }
        Ok((state, key, export))
    }
}

/// Returns at once, because fetching the blobs of other nodes can take longer than a client waits
/// for a response.
fn stream(api: Api, state: State, export: Export) -> ReceiverStream<Chunk> {
    let (chunks, stream) = mpsc::channel(QUEUE_CAPACITY);
    tokio::spawn(async move {
        let sent = tokio::select! {
            sent = send(&api, &state, export, chunks.clone()) => sent,
            () = chunks.closed() => return,
        };
        let last = sent.map(|()| v1::ExportResponse {
            last: true,
            ..Default::default()
        });
        let _ = chunks.send(last).await;
    });
    ReceiverStream::new(stream)
}

async fn send(
    api: &Api,
    state: &State,
    export: Export,
    chunks: mpsc::Sender<Chunk>,
) -> Result<(), Status> {
    let store = api.blobs().clone();
    for digest in export.import.blobs().into_keys() {
        if !store.has(digest) {
            api.copy_blob(state, digest).await.map_err(|error| {
                let message = format!("artefact {digest} could not be fetched: {error}");
                failed_precondition("NO_ARTEFACT", message, "see fleet cluster status")
            })?;
        }
    }
    let header = ExportHeader {
        format_level: state.format.0,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        omitted: export.omitted,
        hold: export.hold.unwrap_or_default(),
    };
    let out = sink::chunked(move |chunk| {
        let response = v1::ExportResponse { chunk, last: false };
        chunks.blocking_send(Ok(response)).is_ok()
    });
    let write = move || write(&header, &export.import, &store, out);
    blocking("the export", write)
        .await?
        .map_err(|error| failed_precondition("NO_ARTEFACT", with_causes(&error), "try again"))
}
