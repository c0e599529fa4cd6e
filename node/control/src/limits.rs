//! Size limits of gRPC messages.

/// The size limit of a message. Uploads are chunked, lists are paginated, and Raft has its own
/// limit.
pub(super) const MAX_MESSAGE_BYTES: usize = 16 * 1024 * 1024;

/// The size limit for services that accept anonymous calls, whose messages are buffered before
/// authentication. The largest is a join request with labels.
pub(super) const MAX_ANONYMOUS_MESSAGE_BYTES: usize = 16 * 1024;

/// The size limit of a public request that is not part of a stream.
pub(super) const MAX_REQUEST_BYTES: usize = 4 * 1024 * 1024;

/// A worker's first report lists all its frontends, each failed one with up to 24 KiB of output.
pub(super) const MAX_WORKER_REPORT_BYTES: usize = 64 << 20;
