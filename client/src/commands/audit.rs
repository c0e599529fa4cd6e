//! `audit`.

use fleet_proto::v1::{ListAuditRequest, ListAuditResponse, audit_client::AuditClient};

use super::scope;
use crate::args::AuditArgs;
use crate::failure::Result;
use crate::session::Session;
use crate::view::AuditList;

pub(super) async fn run(session: &mut Session, options: AuditArgs) -> Result {
    let filter = ListAuditRequest {
        user: options.user.unwrap_or_default(),
        action: options.action.unwrap_or_default(),
        scope: scope::optional(session, None).await?,
        since: options.since.map(|time| session.instant(time)),
        until: options.until.map(|time| session.instant(time)),
        only_failed: options.failed,
        stale: session.globals.stale,
        ..ListAuditRequest::default()
    };
    let request = |page_size, page_token| ListAuditRequest {
        page_size,
        page_token,
        ..filter.clone()
    };
    let split = |page: ListAuditResponse| (page.records, page.next_page_token);
    let mut records = session
        .pages(AuditClient::list, request, split, Some(options.limit))
        .await?;
    records.reverse();
    session
        .console
        .print_columns(&AuditList::new(&records), AuditList::text)
}
