//! Volumes, and the files that the manifest key `configMounts` mounts into frontends.

use std::collections::BTreeSet;

use fleet_proto::v1::{ConfigFile, Volume};
use indicatif::HumanBytes;
use serde::Serialize;

use super::data_move::MoveView;
use super::snapshot_summary::{DataStore, SnapshotSummaryView};
use super::volume_size::SizeView;
use super::{List, enum_name, or_empty};
use crate::output::{Table, Time, escape};

/// `volumes list`, and a section of `env describe`.
pub(crate) type VolumeList = List<VolumeView>;

#[derive(Debug, Serialize)]
pub(crate) struct VolumeView {
    id: u64,
    name: String,
    kind: String,
    node: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    mirror_node: String,
    status: String,
    /// Why the data is unavailable, or empty. The text continues the volume's name as a sentence.
    reason: String,
    services: Vec<String>,
    used_bytes: Option<u64>,
    size: Option<SizeView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_move: Option<MoveView>,
    snapshots: Option<SnapshotSummaryView>,
    created: Time,
}

impl From<&Volume> for VolumeView {
    fn from(volume: &Volume) -> Self {
        Self {
            id: volume.id,
            name: volume.name.clone(),
            kind: enum_name(volume.kind().as_str_name(), "VOLUME_KIND_").to_lowercase(),
            node: volume.node.clone(),
            mirror_node: volume.mirror_node.clone(),
            status: enum_name(volume.status().as_str_name(), "VOLUME_STATUS_"),
            reason: volume.reason.clone(),
            services: volume.services.clone(),
            used_bytes: volume.used_bytes,
            size: volume.size.as_ref().map(SizeView::from),
            last_move: volume.last_move.as_ref().map(MoveView::from),
            snapshots: volume.snapshots.as_ref().map(SnapshotSummaryView::from),
            created: Time(volume.created),
        }
    }
}

impl VolumeList {
    pub(crate) fn text(&self) -> String {
        let table = Table::plain(&self.0)
            .column("NAME", |volume| &volume.name)
            .column("ID", |volume| volume.id)
            .column("KIND", |volume| &volume.kind)
            .column("NODE", |volume| &volume.node)
            .column("MIRROR", |volume| &volume.mirror_node)
            .only_if(self.has_mirrors())
            .column("STATUS", |volume| volume.status.to_lowercase())
            .column("USED", |volume| or_empty(volume.used_bytes.map(HumanBytes)))
            .column("SIZE", |volume| SizeView::cell(volume.size.as_ref()))
            .column("SERVICES", |volume| volume.services.join(","));
        table.render() + &self.reasons() + &self.moves()
    }

    fn has_mirrors(&self) -> bool {
        self.0.iter().any(|it| !it.mirror_node.is_empty())
    }

    /// Returns the section of `env describe`, which is empty without volumes.
    pub(super) fn section(&self) -> String {
        let table = Table::ruled(&self.0)
            .column("name", |volume| &volume.name)
            .column("status", |volume| &volume.status)
            .column(
                if self.has_mirrors() {
                    "node"
                } else {
                    "only copy on"
                },
                |volume| &volume.node,
            )
            .column("mirror on", |volume| &volume.mirror_node)
            .only_if(self.has_mirrors())
            .column("last snapshot", |volume| {
                SnapshotSummaryView::cell(volume.snapshots.as_ref())
            })
            .column("services", |volume| volume.services.join(", "));
        let notes: String = self.data_stores().map(|store| store.notes()).collect();
        table.render_below("\nVolumes:\n") + &notes
    }

    pub(super) fn data_stores(&self) -> impl Iterator<Item = DataStore<'_>> {
        self.0.iter().map(|volume| DataStore {
            name: format!("volume {}", volume.name),
            reason: &volume.reason,
            destroy_command: format!("volumes destroy {}", crate::grammar::quoted(&volume.name)),
            is_lost: volume.status == "LOST",
            snapshots: volume.snapshots.as_ref(),
        })
    }

    /// Returns a line for each move that is running or has failed. Volumes can share a move.
    fn moves(&self) -> String {
        let notes = self.0.iter().filter_map(|it| it.last_move.as_ref()?.note());
        let lines: BTreeSet<String> = notes.map(|note| format!("{}\n", escape(&note))).collect();
        lines.into_iter().collect()
    }

    fn reasons(&self) -> String {
        let reasons = self.0.iter().flat_map(|volume| {
            let of_size = volume.size.iter().map(SizeView::reason);
            of_size
                .chain([&*volume.reason])
                .map(|it| (&volume.name, it))
        });
        reasons
            .filter(|(_, reason)| !reason.is_empty())
            .map(|(name, reason)| format!("volume {} {}\n", escape(name), escape(reason)))
            .collect()
    }
}

/// `configs`.
pub(crate) type ConfigFileList = List<ConfigFileView>;

#[derive(Debug, Serialize)]
pub(crate) struct ConfigFileView {
    id: String,
    /// `manifest`, or `set` if a user has overridden the content that the manifest gives.
    source: &'static str,
    size_bytes: u64,
    services: Vec<String>,
}

impl From<&ConfigFile> for ConfigFileView {
    fn from(config: &ConfigFile) -> Self {
        Self {
            id: config.id.clone(),
            source: if config.set { "set" } else { "manifest" },
            size_bytes: config.size_bytes,
            services: config.services.clone(),
        }
    }
}

impl ConfigFileList {
    pub(crate) fn text(&self) -> String {
        Table::plain(&self.0)
            .column("CONFIG-ID", |config| &config.id)
            .column("SOURCE", |config| config.source)
            .column("SIZE", |config| HumanBytes(config.size_bytes))
            .column("SERVICES", |config| config.services.join(","))
            .render()
    }
}
