//! `node disk`.

use std::{cmp::Reverse, collections::BTreeMap};

use fleet_proto::v1::DiskUsageResponse;
use indicatif::HumanBytes;
use serde::Serialize;

use crate::output::{Block, Table};

#[derive(Debug, Serialize)]
pub(crate) struct DiskUsageView {
    data_dir: String,
    total_bytes: u64,
    free_bytes: u64,
    /// The free space that artefacts and images may not use.
    reserve_bytes: u64,
    bytes_by_kind: BTreeMap<String, u64>,
}

impl From<DiskUsageResponse> for DiskUsageView {
    fn from(usage: DiskUsageResponse) -> Self {
        Self {
            data_dir: usage.data_dir,
            total_bytes: usage.total_bytes,
            free_bytes: usage.free_bytes,
            reserve_bytes: usage.reserve_bytes,
            bytes_by_kind: usage.kinds.into_iter().map(|k| (k.kind, k.bytes)).collect(),
        }
    }
}

impl DiskUsageView {
    pub(crate) fn text(&self) -> String {
        let size = |bytes| HumanBytes(bytes).to_string();
        let mut block = Block::default();
        block.row("data", &self.data_dir);
        block.row("disk size", size(self.total_bytes));
        block.row("used by fleet", size(self.bytes_by_kind.values().sum()));
        block.row("free", size(self.free_bytes));
        block.row("reserve", size(self.reserve_bytes));
        let mut kinds: Vec<_> = self.bytes_by_kind.iter().collect();
        kinds.sort_by_key(|(_, bytes)| Reverse(**bytes));
        let table = Table::ruled(&kinds)
            .column("kind", |(kind, _)| kind)
            .right("size", |(_, bytes)| size(**bytes));
        format!("{}\n{}", block.render(), table.render())
    }
}
