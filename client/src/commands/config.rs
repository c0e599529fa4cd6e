//! `fleet config`: the cluster's domain, and an app's default environment, Git repository, SQL
//! scripts and config files.

use fleet_proto::v1::cluster_client::ClusterClient;
use fleet_proto::v1::{ClusterConfig, GetConfigRequest, SetConfigRequest};

use super::{git, receipt, sql};
use crate::args::ConfigVerb;
use crate::connection::request_id;
use crate::failure::Result;
use crate::session::Session;
use crate::view::ConfigView;

pub(super) async fn run(session: &mut Session, verb: ConfigVerb) -> Result {
    match verb {
        ConfigVerb::Git(verb) => git::config(session, verb).await,
        ConfigVerb::Sql(options) => sql::run(session, options.verb).await,
        ConfigVerb::File(verb) => super::config_files::run(session, verb).await,
        ConfigVerb::Show => {
            let view = ConfigView::from(&get(session).await?);
            session.console.print(&view, ConfigView::text)
        }
        ConfigVerb::DefaultEnv { environment: None } => {
            let name = get(session).await?.default_environment;
            session
                .console
                .print_field("default_environment", &name, &name)
        }
        ConfigVerb::Domain { domain: None } => {
            let domain = get(session).await?.domain;
            session.console.print_field("domain", &domain, &domain)
        }
        ConfigVerb::DefaultEnv {
            environment: Some(name),
        } => {
            let message = format!("The default environment is now {name}");
            set(session, Some(name), None, &message).await
        }
        ConfigVerb::Domain {
            domain: Some(domain),
        } => {
            let message = format!("The domain is now {domain}");
            set(session, None, Some(domain), &message).await
        }
    }
}

pub(super) async fn get(session: &mut Session) -> Result<ClusterConfig> {
    let (app, stale) = (session.app().await?, session.globals.stale);
    let response = session.read(ClusterClient::get_config, GetConfigRequest { app, stale });
    Ok(response.await?.config.unwrap_or_default())
}

async fn set(
    session: &mut Session,
    default_environment: Option<String>,
    domain: Option<String>,
    message: &str,
) -> Result {
    let request = SetConfigRequest {
        request_id: request_id(),
        app: session.app().await?,
        default_environment,
        domain,
    };
    let response = session.write(ClusterClient::set_config, request).await?;
    receipt::report(session, response.receipt, message).await
}
