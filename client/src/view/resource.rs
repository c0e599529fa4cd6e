//! The output for the resources of an environment. No view contains a password.

use fleet_proto::v1::{Resource, ResourceStatus};
use serde::Serialize;

use super::replication::{ArchiveView, ReplicationView};
use super::snapshot_summary::{DataStore, SnapshotSummaryView};
use super::volume_size::SizeView;
use super::{List, enum_name};
use crate::output::{Block, Table, Time};

/// `resources list`.
pub(crate) type ResourceList = List<ResourceView>;

/// `resources info`.
#[derive(Debug, Serialize)]
pub(crate) struct ResourceView {
    name: String,
    r#type: String,
    url: String,
    status: String,
    reason: String,
    version: String,
    image: String,
    /// Whether the server runs from the operating system's packages on its node instead of an
    /// image.
    packages: bool,
    storage_bytes: u64,
    size: Option<SizeView>,
    node: String,
    node_lost: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    mirror_node: String,
    /// The number of copies of its data, not counting snapshots: 1, or 0 if it keeps none.
    copies: u32,
    /// The name of its process for `fleet exec`; empty if it has none.
    process: String,
    address: String,
    /// The services that use it.
    services: Vec<String>,
    snapshots: Option<SnapshotSummaryView>,
    created: Time,
    #[serde(skip_serializing_if = "Option::is_none")]
    replication: Option<ReplicationView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    archive: Option<ArchiveView>,
}

impl From<&Resource> for ResourceView {
    fn from(resource: &Resource) -> Self {
        let status = resource.status();
        let resource = resource.clone();
        Self {
            name: resource.name,
            r#type: resource.r#type,
            url: resource.url,
            status: enum_name(status.as_str_name(), "RESOURCE_STATUS_").to_lowercase(),
            reason: resource.reason,
            version: resource.version,
            packages: resource.image.is_empty() && status != ResourceStatus::External,
            image: resource.image,
            storage_bytes: resource.storage_bytes,
            size: resource.size.as_ref().map(SizeView::from),
            node: resource.node,
            node_lost: resource.node_lost,
            mirror_node: resource.mirror_node,
            copies: resource.copies,
            process: resource.process,
            address: resource.address,
            services: resource.services,
            snapshots: resource.snapshots.as_ref().map(SnapshotSummaryView::from),
            created: Time(resource.created),
            replication: resource.replication.map(Into::into),
            archive: resource.archive.map(Into::into),
        }
    }
}

impl ResourceView {
    pub(crate) fn text(&self) -> String {
        let mut block = Block::default();
        block.row("Name", &self.name);
        block.row("Type", &self.r#type);
        block.optional_row("URL", &self.url);
        block.row("Status", &self.status);
        block.optional_row("Reason", &self.reason);
        block.optional_row("Version", &self.version);
        block.optional_row(
            "Image",
            if self.packages {
                "none (packages of the node)"
            } else {
                &self.image
            },
        );
        match &self.replication {
            Some(replication) => replication.add_rows(&mut block),
            None => {
                block.optional_row("Node", self.node());
                block.optional_row("Mirror", &self.mirror_node);
            }
        }
        if self.copies > 0 {
            block.row("Storage", SizeView::describe(self.size.as_ref()));
            block.row("Copies", self.copies);
            block.optional_row(
                "Last snapshot",
                SnapshotSummaryView::cell(self.snapshots.as_ref()),
            );
        }
        if let Some(archive) = &self.archive {
            archive.add_rows(&mut block);
        }
        block.optional_row("Process", &self.process);
        block.optional_row("Services", self.services.join(", "));
        block.render_plain()
    }

    fn node(&self) -> String {
        format!(
            "{}{}",
            self.node,
            if self.node_lost { " (lost)" } else { "" }
        )
    }
}

impl ResourceList {
    /// Returns the section of `env describe`, which is empty without resources.
    pub(super) fn section(&self) -> String {
        let copy_location = |resource: &ResourceView| match resource.copies {
            0 if resource.status == "external" => String::new(),
            0 => "(keeps no data)".to_owned(),
            1 => resource.node.clone(),
            _ => {
                let standby = resource
                    .replication
                    .as_ref()
                    .map_or(&resource.mirror_node, |it| &it.standby);
                format!("{}, {standby}", resource.node)
            }
        };
        let table = Table::ruled(&self.0)
            .column("name", |resource| &resource.name)
            .column("type", |resource| &resource.r#type)
            .column("status", |resource| resource.status.to_uppercase())
            .column(
                if self.0.iter().any(|it| it.copies > 1) {
                    "copies on"
                } else {
                    "only copy on"
                },
                copy_location,
            )
            .column("last snapshot", |resource| {
                SnapshotSummaryView::cell(resource.snapshots.as_ref())
            });
        let notes: String = self.data_stores().map(|store| store.notes()).collect();
        table.render_below("\nResources:\n") + &notes
    }

    pub(super) fn data_stores(&self) -> impl Iterator<Item = DataStore<'_>> {
        self.0.iter().map(|resource| DataStore {
            name: format!("resource {}", resource.name),
            reason: &resource.reason,
            destroy_command: format!("resources destroy {} --force", resource.name),
            is_lost: resource.node_lost,
            snapshots: resource.snapshots.as_ref(),
        })
    }

    pub(crate) fn text(&self, wide: bool) -> String {
        Table::plain(&self.0)
            .column("NAME", |resource| &resource.name)
            .column("TYPE", |resource| &resource.r#type)
            .column("STATUS", |resource| &resource.status)
            .only_if(wide)
            .column("NODE", ResourceView::node)
            .only_if(wide)
            .column("URL", |resource| &resource.url)
            .render()
    }
}
