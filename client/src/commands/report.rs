//! `fleet report usage`.

use fleet_proto::v1::{
    DescribeEnvironmentRequest, SendNotificationRequest, environments_client::EnvironmentsClient,
    notifications_client::NotificationsClient,
};

use super::receipt;
use crate::args::{ReportMode, ReportVerb};
use crate::connection::request_id;
use crate::failure::Result;
use crate::session::Session;
use crate::view::UsageView;

pub(super) async fn run(session: &mut Session, ReportVerb::Usage { mode }: ReportVerb) -> Result {
    let stale = session.globals.stale;
    let name = session.app().await?;
    let app = session.get_app(name, stale).await?;
    let mut view = UsageView::default();
    for environment in session
        .globals
        .env
        .clone()
        .map_or(app.environments, |only| vec![only])
    {
        let request = DescribeEnvironmentRequest {
            app: app.name.clone(),
            environment,
            stale,
        };
        let response = session.read(EnvironmentsClient::describe, request).await?;
        view.add(
            response.description.unwrap_or_default(),
            session.invocation.now_ms,
        );
    }
    if mode == ReportMode::Console {
        return session.console.print(&view, UsageView::text);
    }
    let request = SendNotificationRequest {
        request_id: request_id(),
        r#type: "resource_management".to_owned(),
        subject: format!("Usage report of {}", app.name),
        body: view.text(),
    };
    let response = session.write(NotificationsClient::send, request).await?;
    receipt::report(session, response.receipt, "Queued the report").await
}
