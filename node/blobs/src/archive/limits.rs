//! The resource limits for one archive.

/// Limits on what one archive can make a node read, write or keep in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Bytes of the tar stream after decompression, headers included.
    pub unpacked: u64,
    /// The number of entries, including parent directories that have no entry of their own.
    pub entries: u64,
    /// The maximum compression ratio, which applies above `ratio_floor`.
    pub ratio: u64,
    /// The unpacked size up to which the ratio is not checked. A small valid app may contain a
    /// highly compressible file.
    pub ratio_floor: u64,
    /// Bytes of all entry names together. This bounds the memory for detecting duplicates.
    pub names: u64,
    /// Bytes of the manifest.
    pub manifest: u64,
}

impl Default for Limits {
    /// A node easily handles `ratio_floor` bytes, whatever their ratio. `names` allows about 160
    /// bytes for each of 200,000 entries.
    fn default() -> Self {
        Self {
            unpacked: 2 << 30,
            entries: 200_000,
            ratio: 200,
            ratio_floor: 64 << 20,
            names: 32 << 20,
            manifest: 1 << 20,
        }
    }
}
