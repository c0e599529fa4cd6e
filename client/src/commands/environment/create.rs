//! `env create`: an empty environment, or a clone, which starts with the settings or data of
//! another environment or of a snapshot.

use fleet_proto::v1::clones_client::ClonesClient;
use fleet_proto::v1::environments_client::EnvironmentsClient;
use fleet_proto::v1::{CreateCloneRequest, CreateEnvironmentRequest, Receipt};

use crate::args::CreateArgs;
use crate::commands::receipt;
use crate::connection::request_id;
use crate::failure::{Failure, Result};
use crate::session::Session;

pub(super) async fn run(session: &mut Session, options: CreateArgs) -> Result {
    let clone = options.clone;
    if !clone.has_source() && !clone.sql_scripts.is_empty() {
        return Err(Failure::usage("SQL scripts run only in a clone")
            .hint("add --source-environment ENV or --snapshot SNAPSHOT"));
    }
    let environment = CreateEnvironmentRequest {
        request_id: request_id(),
        app: session.app().await?,
        name: options.environment,
        whitelist: options.whitelist.unwrap_or_default(),
        certificate: options.ssl_certificate.unwrap_or_default(),
        protected: options.protected,
    };
    let response = if clone.has_source() {
        session.wait_by_default();
        let request = CreateCloneRequest {
            environment: Some(environment),
            source_environment: clone.source_environment.unwrap_or_default(),
            no_source_environment: clone.no_source_environment,
            snapshot: clone.snapshot.unwrap_or_default(),
            no_snapshot: clone.no_snapshot,
            at: clone.at,
            volume_snapshot: clone.nfs_snapshot.unwrap_or_default(),
            no_volumes: clone.no_nfs_snapshot,
            sql_scripts: clone.sql_scripts,
            no_sql_scripts: clone.no_sql_scripts,
        };
        session.write(ClonesClient::create, request).await?
    } else {
        session
            .write(EnvironmentsClient::create, environment)
            .await?
    };
    let message = |r: &Receipt| format!("Environment {} is now being created", r.environment);
    receipt::report_with(session, response.receipt, message).await
}
