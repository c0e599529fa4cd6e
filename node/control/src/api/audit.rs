//! `fleet.v1.Audit`.

use fleet_model::{
    State,
    team::Role,
    team::audit::{OK, Record},
};
use fleet_proto::v1::{self, audit_server::Audit};
use tonic::{Request, Response, Status};

use super::{Api, Reply, blocking, instant, message, page, resolve};
use crate::store::audit;

const DEFAULT_PAGE_SIZE: usize = 1_000;
const MAX_PAGE_SIZE: usize = 3_000;
/// Bounds the time of a call whose filter matches little.
const MAX_SEGMENTS_PER_PAGE: usize = 100;

#[tonic::async_trait]
impl Audit for Api {
    async fn list(&self, call: Request<v1::ListAuditRequest>) -> Reply<v1::ListAuditResponse> {
        let request = message(call);
        let (api, state) = (self.clone(), self.read(request.stale).await?);
        let page = blocking("reading the audit log", move || {
            search(&api, &state, &request)
        });
        page.await?.map(Response::new)
    }
}

fn search(
    api: &Api,
    state: &State,
    request: &v1::ListAuditRequest,
) -> Result<v1::ListAuditResponse, Status> {
    let (me, is_admin) = (api.principal(state)?, api.is_cluster_admin());
    let (scope, action) = (
        resolve::scope(&request.scope)?,
        request.action.to_lowercase(),
    );
    let period =
        request.since.map_or(0, |it| it.unix_ms)..request.until.map_or(u64::MAX, |it| it.unix_ms);
    // An earlier app may have had the same name.
    let is_of_own_app = |it: &Record| {
        let app = it.scope.app.as_ref().and_then(|app| state.apps.get(app));
        app.is_some_and(|app| app.renamed.unwrap_or(app.created) <= it.at)
            && me.has(Role::Admin, &it.scope)
    };
    let matches = |it: &Record| {
        period.contains(&it.at.0)
            && scope.includes(&it.scope)
            && ["", &it.user].contains(&request.user.as_str())
            && !(request.only_failed && it.outcome == OK)
            && it.action.to_lowercase().contains(&action)
            && (is_admin || is_of_own_app(it))
    };
    let log = &state.audit;
    let oldest = log
        .segments
        .values()
        .find(|it| it.until.0 >= period.start)
        .map(|it| it.first);
    let oldest = oldest
        .or(log.tail.get_min().map(|it| it.0))
        .unwrap_or(u64::MAX);
    let size = page::size(request.page_size, DEFAULT_PAGE_SIZE, MAX_PAGE_SIZE);
    let mut next = page::number(&request.page_token)?
        .unwrap_or(u64::MAX)
        .min(log.last_sequence());
    let mut records = Vec::new();
    for _ in 0..MAX_SEGMENTS_PER_PAGE {
        if next < oldest || records.len() == size {
            break;
        }
        let found =
            audit::around(log, next).map_err(|error| Status::data_loss(error.to_string()))?;
        for record in found.iter().rev() {
            if record.sequence <= next && records.len() < size {
                next = record.sequence - 1;
                records.extend(matches(record).then(|| to_api(record)));
            }
        }
    }
    let next_page_token = if next < oldest {
        String::new()
    } else {
        page::key(next)
    };
    Ok(v1::ListAuditResponse {
        records,
        next_page_token,
    })
}

fn to_api(record: &Record) -> v1::AuditRecord {
    v1::AuditRecord {
        sequence: record.sequence,
        log_index: record.index,
        at: Some(instant(record.at)),
        user: record.user.to_string(),
        credential: record.credential.to_string(),
        address: record.address.clone(),
        action: record.action.clone(),
        scope: record.scope.to_string(),
        detail: record.detail.clone(),
        outcome: record.outcome.clone(),
    }
}
