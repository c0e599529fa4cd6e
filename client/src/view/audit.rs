//! Audit records.

use fleet_proto::v1::AuditRecord;
use serde::Serialize;

use super::List;
use crate::output::{Table, Time};

#[derive(Debug, Serialize)]
pub(crate) struct AuditView {
    sequence: u64,
    log_index: u64,
    at: Time,
    user: String,
    credential: String,
    address: String,
    action: String,
    scope: String,
    detail: String,
    outcome: String,
}

impl From<&AuditRecord> for AuditView {
    fn from(record: &AuditRecord) -> Self {
        Self {
            sequence: record.sequence,
            log_index: record.log_index,
            at: Time(record.at),
            user: record.user.clone(),
            credential: record.credential.clone(),
            address: record.address.clone(),
            action: record.action.clone(),
            scope: record.scope.clone(),
            detail: record.detail.clone(),
            outcome: record.outcome.clone(),
        }
    }
}

pub(crate) type AuditList = List<AuditView>;

impl AuditList {
    pub(crate) fn text(&self, wide: bool) -> String {
        Table::ruled(&self.0)
            .column("time", |it| it.at.to_the_second())
            .column("user", |it| &it.user)
            .column("address", |it| &it.address)
            .only_if(wide)
            .column("action", |it| &it.action)
            .column("scope", |it| &it.scope)
            .column("outcome", |it| &it.outcome)
            .column("detail", |it| &it.detail)
            .render()
    }
}
