//! Reads whole bodies into memory, for requests that go to a control node.

use std::time::Duration;

use http::StatusCode;
use http_body_util::BodyExt as _;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::{BodyError, RequestBody};

const MAX_BODY: u64 = 8 << 20;
/// The memory limit for all bodies together. Bytes are counted rather than requests, so
/// that idle clients cannot block others.
const MAX_BUFFERED: usize = 64 << 20;
const TIMEOUT: Duration = Duration::from_secs(30);

/// Has one permit for each byte of `MAX_BUFFERED`.
#[derive(Debug)]
pub(crate) struct WholeBodies(Semaphore);

impl WholeBodies {
    pub(crate) fn new() -> Self {
        Self(Semaphore::new(MAX_BUFFERED))
    }

    pub(crate) async fn read(
        &self,
        mut body: RequestBody,
    ) -> Result<(Vec<u8>, SemaphorePermit<'_>), StatusCode> {
        if !body.limit(MAX_BODY) {
            return Err(StatusCode::PAYLOAD_TOO_LARGE);
        }
        let reserve = |bytes: usize| {
            let permit = self.0.try_acquire_many(bytes as u32);
            permit.map_err(|_| StatusCode::SERVICE_UNAVAILABLE)
        };
        let (mut bytes, mut reserved) = (Vec::new(), reserve(0)?);
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        let late = |_| StatusCode::REQUEST_TIMEOUT;
        while let Some(frame) = tokio::time::timeout_at(deadline, body.frame())
            .await
            .map_err(late)?
        {
            let frame = frame.map_err(|error| match error {
                BodyError::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
                _ => StatusCode::BAD_REQUEST,
            })?;
            if let Some(data) = frame.data_ref() {
                reserved.merge(reserve(data.len())?);
                bytes.extend_from_slice(data);
            }
        }
        Ok((bytes, reserved))
    }
}
