//! `fleet metrics`.

use fleet_proto::v1::{
    GetNodeMetricsRequest, GetServiceMetricsRequest, MetricsRange, metrics_client::MetricsClient,
};

use crate::args::MetricsArgs;
use crate::failure::Result;
use crate::session::Session;
use crate::view::MetricsList;

pub(super) async fn run(session: &mut Session, options: MetricsArgs) -> Result {
    let (now, stale) = (session.invocation.now_ms, session.globals.stale);
    let range = Some(MetricsRange {
        since: options.since.map(|time| session.instant(time)),
        until: options
            .until
            .map(|time| session.instant(time))
            .or(Some(fleet_proto::v1::Instant { unix_ms: now })),
        points: options.points,
    });
    let mut all = Vec::new();
    if let Some(node) = options.node {
        all.push(
            session
                .read(
                    MetricsClient::get_node,
                    GetNodeMetricsRequest { node, range, stale },
                )
                .await?,
        );
    } else {
        let (app, environment) = (session.app().await?, session.environment());
        let request = |service| GetServiceMetricsRequest {
            app: app.clone(),
            environment: environment.clone(),
            service,
            range,
            stale,
        };
        let services = match options.service {
            Some(service) => vec![service],
            None => {
                session
                    .read(MetricsClient::get_service, request(String::new()))
                    .await?
                    .services
            }
        };
        for service in services {
            all.push(
                session
                    .read(MetricsClient::get_service, request(service))
                    .await?,
            );
        }
    }
    session
        .console
        .print(&MetricsList::new(&all), MetricsList::text)
}
