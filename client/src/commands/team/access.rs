//! `access`.

use fleet_proto::v1::{
    ListGrantsRequest, SetAppCreatorRequest, SetGrantRequest, grants_client::GrantsClient,
};

use crate::args::AccessVerb;
use crate::commands::{receipt, scope};
use crate::connection::request_id;
use crate::failure::Result;
use crate::session::Session;
use crate::view::AccessView;

pub(super) async fn run(session: &mut Session, verb: AccessVerb) -> Result {
    match verb {
        AccessVerb::List { scope, user } => {
            let request = ListGrantsRequest {
                subject: user.unwrap_or_default(),
                scope: scope::optional(session, scope).await?,
                stale: session.globals.stale,
            };
            let view = AccessView::from(session.read(GrantsClient::list, request).await?);
            session.console.print(&view, AccessView::text)
        }
        AccessVerb::Grant {
            subject,
            create_apps: true,
            ..
        } => set_creator(session, subject, true).await,
        AccessVerb::Revoke {
            subject,
            create_apps: true,
            ..
        } => set_creator(session, subject, false).await,
        AccessVerb::Grant {
            subject,
            role,
            scope,
            ..
        } => set_role(session, subject, role, scope).await,
        AccessVerb::Revoke { subject, scope, .. } => set_role(session, subject, None, scope).await,
    }
}

async fn set_role(
    session: &mut Session,
    subject: String,
    role: Option<String>,
    scope: Option<String>,
) -> Result {
    let scope = scope::required(session, scope).await?;
    let message = match &role {
        Some(role) => format!("{subject} is {role} on {scope}"),
        None => format!("Removed the role of {subject} on {scope}"),
    };
    let request = SetGrantRequest {
        request_id: request_id(),
        subject,
        role: role.unwrap_or_default(),
        scope,
    };
    let response = session.write(GrantsClient::set, request).await?;
    receipt::report(session, response.receipt, &message).await
}

async fn set_creator(session: &mut Session, subject: String, on: bool) -> Result {
    let message = format!(
        "{subject} {} create apps",
        if on { "may" } else { "may no longer" }
    );
    let request = SetAppCreatorRequest {
        request_id: request_id(),
        subject,
        on,
    };
    let response = session
        .write(GrantsClient::set_app_creator, request)
        .await?;
    receipt::report(session, response.receipt, &message).await
}
