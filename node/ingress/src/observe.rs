//! What the ingress says of its work: an account of each request, sums of them, lines.
//!
//! An [`Account`] is opened before a request is looked at and settled when the last of its response
//! has gone, or nobody wants it any more; whatever way it ends, it is counted once. It is told what
//! happens in words of its own (chosen, lost, answered, ended), so the engine can be another one.
//!
//! Counting takes no lock and touches cache lines of one core only: a [`tally`] has a cell per shard,
//! and an account holds the cell, not the tally, so that not even the count of holders is shared.
//! With the access log off a request pays for one branch of it.
//!
//! A release has figures of its own for as long as the table or a request knows it. The sums over all
//! requests of this process are kept apart, for they may never shrink (`ledger`).

mod access_log;
mod connection_stats;
mod log_entry;
mod log_file;
mod metrics;
mod registry;
mod request_record;
mod request_stats;

use std::sync::Arc;

use http::{Request, Response};

use self::log_entry::LogEntry;
use crate::protocol::error_page::PageInfo;
use crate::protocol::forwarded_headers::Client;

pub(crate) use self::access_log::AccessLog;
pub(crate) use self::connection_stats::{ConnectionStats, HandshakeResult};
pub(crate) use self::metrics::{ReleaseMetrics, RouteMetrics, render};
pub(crate) use self::registry::StatsRegistry;
pub(crate) use self::request_record::{ByteCounter, RequestRecord};
pub(crate) use self::request_stats::{ReleaseLabels, RequestStats};
/// Who keeps the accounts of one ingress.
#[derive(Debug)]
pub(crate) struct Observer {
    pub(crate) counters: ConnectionStats,
    /// Of requests that led to no environment.
    unrouted: RequestStats,
    log: Option<AccessLog>,
}

impl Observer {
    pub(crate) fn new(log: Option<AccessLog>) -> Arc<Self> {
        Arc::new(Self {
            counters: ConnectionStats::default(),
            unrouted: RequestStats::unrouted(),
            log,
        })
    }

    /// Opens the account of a request; `tls` is the version it came by.
    pub(crate) fn start_request<B>(
        &self,
        client: &Client,
        tls: Option<&'static str>,
        request: &Request<B>,
    ) -> RequestRecord {
        let entry = self.log.as_ref();
        let entry = entry.map(|log| Box::new(LogEntry::new(log, client, tls, request)));
        RequestRecord::start(self.unrouted.shard(), entry)
    }

    /// Notes the head of the response. A page of ours is counted where its host leads.
    pub(crate) fn record_response<B>(
        &self,
        record: &mut RequestRecord,
        response: &Response<B>,
        stats_for_host: impl FnOnce(&str) -> Option<Arc<RequestStats>>,
    ) {
        let status = response.status().as_u16();
        let Some(info) = response.extensions().get::<PageInfo>() else {
            return record.responded(status);
        };
        if let Some(host) = &info.host
            && let Some(stats) = stats_for_host(host)
        {
            record.attribute_to(&stats);
        }
        record.responded_with_page(status, info.reason);
    }
}
