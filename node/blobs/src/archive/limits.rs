//! The resource limits for one archive.

/// Limits on what one archive can make a node read, write or keep in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Bytes of the tar stream after decompression, headers included.
    pub max_unpacked_bytes: u64,
    /// The number of entries, including parent directories that have no entry of their own.
    pub max_entries: u64,
    /// The maximum compression ratio, which applies above `ratio_floor`.
    pub max_compression_ratio: u64,
    /// The unpacked size up to which the ratio is not checked. A small valid app may contain a
    /// highly compressible file.
    pub ratio_floor: u64,
    /// Bytes of all entry names together. This bounds the memory for detecting duplicates.
    pub max_total_name_bytes: u64,
    /// Bytes of the app's manifest, such as `fleet.yml`.
    pub max_manifest_bytes: u64,
}

impl Default for Limits {
    /// `ratio_floor` is small enough that a node can easily unpack that much from any archive.
    /// `max_total_name_bytes` allows about 160 bytes for each of 200,000 entries.
    fn default() -> Self {
        Self {
            max_unpacked_bytes: 2 << 30,
            max_entries: 200_000,
            max_compression_ratio: 200,
            ratio_floor: 64 << 20,
            max_total_name_bytes: 32 << 20,
            max_manifest_bytes: 1 << 20,
        }
    }
}
