//! `fleet dashboard`.

use std::process::{Command, Stdio};

use fleet_proto::v1::{
    GetDashboardNetworksRequest, OpenDashboardRequest, SetDashboardNetworksRequest,
    dashboard_client::DashboardClient,
};

use super::receipt;
use crate::args::DashboardVerb;
use crate::connection::request_id;
use crate::failure::Result;
use crate::session::Session;

pub(super) async fn run(session: &mut Session, verb: DashboardVerb) -> Result {
    match verb {
        DashboardVerb::Open { no_browser } => open(session, no_browser).await,
        DashboardVerb::Allow { networks } if networks.is_empty() => {
            let request = GetDashboardNetworksRequest {
                stale: session.globals.stale,
            };
            let networks = session
                .read(DashboardClient::get_networks, request)
                .await?
                .networks;
            session
                .console
                .print_field("networks", &networks, &describe(&networks))
        }
        DashboardVerb::Allow { networks } => {
            let networks = match networks.join(" ").as_str() {
                "all" => vec!["0.0.0.0/0".to_owned(), "::/0".to_owned()],
                "none" => Vec::new(),
                _ => networks,
            };
            let message = describe(&networks);
            let request = SetDashboardNetworksRequest {
                request_id: request_id(),
                networks,
            };
            let response = session
                .write(DashboardClient::set_networks, request)
                .await?;
            receipt::report(session, response.receipt, &message).await
        }
    }
}

fn describe(networks: &[String]) -> String {
    match networks {
        [] => "The dashboard is closed".to_owned(),
        _ => format!("The dashboard accepts clients from {}", networks.join(", ")),
    }
}

async fn open(session: &mut Session, no_browser: bool) -> Result {
    let response = session
        .write(
            DashboardClient::open,
            OpenDashboardRequest {
                request_id: request_id(),
            },
        )
        .await?;
    let mut link = response.link;
    if let Some(app) = &session.globals.app {
        link = link.replacen("/#", &format!("/apps/{app}/{}#", session.environment()), 1);
    }
    let value = serde_json::json!({"url": response.url, "link": link});
    session
        .console
        .print(&value, |_| crate::output::escape(&link).to_string() + "\n")?;
    let mut notes = vec!["the link signs in once, within 10 minutes".to_owned()];
    notes.extend(response.receipt.unwrap_or_default().notices);
    session.console.notes(&notes);
    let has_display = ["DISPLAY", "WAYLAND_DISPLAY"]
        .iter()
        .any(|name| session.invocation.variable(name).is_some());
    let opener = if cfg!(target_os = "macos") {
        Some("open")
    } else {
        has_display.then_some("xdg-open")
    };
    let is_web = link.starts_with("https://") || link.starts_with("http://");
    if let Some(opener) =
        opener.filter(|_| is_web && !no_browser && session.console.stdout_is_terminal)
        && let Err(error) = Command::new(opener)
            .arg(&link)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
    {
        session.console.warn(format!(
            "cannot start {opener}: {error}; open the link yourself"
        ));
    }
    Ok(())
}
