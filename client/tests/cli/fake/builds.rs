//! Blobs and builds of the fake node.
//!
//! `script` holds the responses and errors that a test has prepared, and records the requests.

use fleet_proto::v1::*;
use tonic::{Request, Response, Status, Streaming};

use super::Fake;
use super::services::{ResponseStream, RpcResult, new_call};

#[tonic::async_trait]
impl blobs_server::Blobs for Fake {
    async fn upload(
        &self,
        request: Request<Streaming<UploadBlobRequest>>,
    ) -> RpcResult<UploadBlobResponse> {
        let mut messages = request.into_inner();
        let first = messages.message().await?.and_then(|message| message.part);
        let Some(upload_blob_request::Part::Header(header)) = first else {
            return Err(Status::invalid_argument("no header"));
        };
        let (error, limit, mut bytes) = self.begin_upload(&header);
        error.map_or(Ok(()), Err)?;
        assert!(
            bytes.len() as u64 >= header.offset,
            "the upload skips bytes"
        );
        bytes.truncate(usize::try_from(header.offset).unwrap());
        while let Some(message) = messages.message().await? {
            let Some(upload_blob_request::Part::Chunk(chunk)) = message.part else {
                return Err(Status::invalid_argument("a second header"));
            };
            assert!(chunk.len() <= 256 * 1024, "chunk of {} bytes", chunk.len());
            bytes.extend_from_slice(&chunk);
            if limit.is_some_and(|limit| bytes.len() >= limit) {
                let mut script = self.script.lock().unwrap();
                script.partial_blobs.push((header.sha256, bytes));
                return Err(Status::cancelled("the connection broke"));
            }
        }
        if bytes.len() as u64 != header.size {
            return Err(Status::invalid_argument("the size differs"));
        }
        let UploadBlobHeader { sha256, size, .. } = header;
        self.script
            .lock()
            .unwrap()
            .blobs
            .push((sha256.clone(), bytes));
        Ok(Response::new(UploadBlobResponse {
            sha256,
            size,
            already_there: false,
        }))
    }

    async fn has(&self, request: Request<HasBlobRequest>) -> RpcResult<HasBlobResponse> {
        let digest = request.into_inner().sha256;
        let script = self.script.lock().unwrap();
        let present = script.blobs.iter().any(|(sha256, _)| *sha256 == digest);
        let partial = script
            .partial_blobs
            .iter()
            .find(|(sha256, _)| *sha256 == digest);
        Ok(Response::new(HasBlobResponse {
            present,
            size: 0,
            received: partial.map_or(0, |(_, bytes)| bytes.len() as u64),
        }))
    }
}

impl Fake {
    /// Returns the scripted error of the next upload, the byte count after which it must fail, and
    /// the bytes received earlier.
    fn begin_upload(&self, header: &UploadBlobHeader) -> (Option<Status>, Option<usize>, Vec<u8>) {
        let mut script = self.script.lock().unwrap();
        script.upload_offsets.push(header.offset);
        let index = script
            .partial_blobs
            .iter()
            .position(|(digest, _)| *digest == header.sha256);
        let bytes = index.map(|at| script.partial_blobs.remove(at).1);
        (
            script.errors.pop_front(),
            script.upload_failures_after_bytes.pop_front(),
            bytes.unwrap_or_default(),
        )
    }
}

/// Returns a finished build.
fn build(name: &str) -> Build {
    Build {
        id: "BABCDEFGHI".to_owned(),
        name: name.to_owned(),
        status: BuildStatus::Available.into(),
        release_id: "RBCDEFGHIJ".to_owned(),
        description: "0a1b2c3d4e5f my commit message".to_owned(),
        created: Some(Instant {
            unix_ms: 1_433_814_625_000,
        }),
        updated: Some(Instant {
            unix_ms: 1_433_814_632_000,
        }),
        ..Default::default()
    }
}

#[tonic::async_trait]
impl builds_server::Builds for Fake {
    async fn create(&self, request: Request<CreateBuildRequest>) -> RpcResult<CreateBuildResponse> {
        let message = request.into_inner();
        let error = self.script.lock().unwrap().errors.pop_front();
        error.map_or(Ok(()), Err)?;
        let environment = message.environment.clone();
        let call = new_call("create_build", &message.request_id, &message.app, "");
        let receipt = self.receipt(&call, WaitGoal::BuildAvailable);
        let build = build(&message.name);
        self.script.lock().unwrap().builds.push(message);
        Ok(Response::new(CreateBuildResponse {
            receipt: Some(receipt),
            build: Some(build),
            release_id: environment.map_or_else(String::new, |_| "RBCDEFGHIJ".to_owned()),
        }))
    }

    async fn get_manifest_files(
        &self,
        _: Request<GetManifestFilesRequest>,
    ) -> RpcResult<GetManifestFilesResponse> {
        Ok(Response::new(GetManifestFilesResponse::default()))
    }

    async fn check(&self, request: Request<CheckBuildRequest>) -> RpcResult<CheckBuildResponse> {
        let mut script = self.script.lock().unwrap();
        script.check_requests.push(request.into_inner());
        Ok(Response::new(script.check_response.clone()))
    }

    async fn list(&self, _: Request<ListBuildsRequest>) -> RpcResult<ListBuildsResponse> {
        Ok(Response::new(ListBuildsResponse {
            builds: vec![build("0a1b2c3")],
            next_page_token: String::new(),
        }))
    }

    async fn get(&self, _: Request<GetBuildRequest>) -> RpcResult<GetBuildResponse> {
        Ok(Response::new(GetBuildResponse {
            build: Some(Build {
                images: self.script.lock().unwrap().images.clone(),
                ..build("0a1b2c3")
            }),
        }))
    }

    type LogsStream = ResponseStream<BuildLogsResponse>;

    async fn logs(&self, request: Request<BuildLogsRequest>) -> RpcResult<Self::LogsStream> {
        let line = |text: &str| BuildLogLine {
            at: None,
            text: text.to_owned(),
        };
        let response = |text: &str, offset: u64, r#final: bool| BuildLogsResponse {
            lines: vec![line(text)],
            offset,
            r#final,
            queue_reason: String::new(),
        };
        let offset = request.into_inner().offset;
        let lines = match offset {
            0 => vec![
                Ok(response("compiling", 10, false)),
                Err(Status::unavailable("the leader changed; ask again")),
            ],
            _ => vec![Ok(response("done \x1b[2J", offset + 10, true))],
        };
        Ok(Response::new(Box::pin(futures::stream::iter(lines))))
    }

    async fn destroy(
        &self,
        request: Request<DestroyBuildRequest>,
    ) -> RpcResult<DestroyBuildResponse> {
        let name = request.into_inner().build;
        Ok(Response::new(DestroyBuildResponse {
            name,
            ..Default::default()
        }))
    }
}
