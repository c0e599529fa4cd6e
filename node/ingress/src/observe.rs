//! Metrics and the access log.
//!
//! A [`RequestRecord`] is created before a request is processed, and finished when it is dropped.
//! Each request is therefore counted exactly once, however it ends.
//!
//! Counting takes no lock and touches only cache lines of the current core. [`RequestStats`] has
//! several sets of counters (shards), and each thread uses one. A record references only its shard,
//! so that even the reference count is not shared. A disabled access log costs one branch.
//!
//! A release has its own metric series while the route table or a request refers to it. The process
//! totals are kept separately, because they must never decrease (see `registry`).

mod access_log;
mod connection_stats;
mod log_entry;
mod log_file;
mod metrics;
mod port_stats;
mod registry;
mod request_record;
mod request_stats;

use std::sync::Arc;

use http::{Request, Response};

use self::log_entry::LogEntry;
use crate::protocol::error_page::PageInfo;
use crate::protocol::forwarded_headers::Client;

pub(crate) use self::access_log::AccessLog;
pub(crate) use self::connection_stats::ConnectionStats;
pub(crate) use self::metrics::{ReleaseMetrics, RouteMetrics, render};
pub(crate) use self::port_stats::{Admission, PortMetrics, PortStats};
pub(crate) use self::registry::StatsRegistry;
pub(crate) use self::request_record::{ByteCounter, RequestRecord};
pub(crate) use self::request_stats::{ReleaseLabels, RequestStats};

/// The counters and the access log of one ingress.
#[derive(Debug)]
pub(crate) struct Observer {
    pub(crate) counters: ConnectionStats,
    /// For requests that match no environment.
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

    /// Creates the record of a request. `tls` is the TLS version of its connection.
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

    /// Records the response head. An error page counts towards the release that its host is routed
    /// to.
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
