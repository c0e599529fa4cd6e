//! Converts what a backup contains to API messages.

use fleet_model::{
    data::snapshot::SourceKind,
    rules::coverage::{Coverage, DataCoverage},
};
use fleet_proto::v1;

#[must_use]
pub fn to_api(coverage: &Coverage) -> v1::BackupCoverage {
    v1::BackupCoverage {
        data: coverage.data.iter().map(data_to_api).collect(),
        missing_builds: coverage.missing_builds.clone(),
    }
}

pub(crate) fn kind_to_api(kind: SourceKind) -> v1::SnapshotType {
    match kind {
        SourceKind::Resource => v1::SnapshotType::Database,
        SourceKind::Volume => v1::SnapshotType::Volume,
    }
}

pub(crate) fn data_to_api(data: &DataCoverage) -> v1::CoveredData {
    let saved = data.saved.as_ref();
    v1::CoveredData {
        app: data.environment.app.to_string(),
        environment: data.environment.name.to_string(),
        r#type: kind_to_api(data.source.kind).into(),
        name: data.source.name.clone(),
        snapshot: saved.map(|s| s.snapshot.to_string()).unwrap_or_default(),
        taken: saved.map(|s| v1::Instant { unix_ms: s.taken.0 }),
        verified: saved.is_some_and(|s| s.verified),
        archived_until: data.archived.map(|it| v1::Instant { unix_ms: it.0 }),
        initial: saved.is_some_and(|s| s.initial),
    }
}
