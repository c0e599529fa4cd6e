//! `cluster`: creation, status, CA, backups, recovery and upgrades.

mod backup;
mod backup_file;
mod bucket_access;
mod bucket_restore;
mod create;
mod drill;
mod offsite;
mod protection;
mod recovery;
mod secrets;
mod upgrade;
mod verify;

use fleet_proto::v1::cluster_client::ClusterClient;
use fleet_proto::v1::trust_client::TrustClient;
use fleet_proto::v1::{ClusterStatusRequest, ListAuthoritiesRequest, RotateAuthorityRequest};

use crate::args::{BackupSourceArgs, CaVerb, ClusterRestoreArgs, ClusterVerb, OperatorTokenVerb};
use crate::connection::request_id;
use crate::exit::Exit;
use crate::failure::{Failure, Result};
use crate::output::escape;
use crate::session::Session;
use crate::view::ClusterView;

pub(super) async fn run(session: &mut Session, verb: ClusterVerb) -> Result {
    match verb {
        ClusterVerb::Status { check } => status(session, check).await,
        ClusterVerb::Create(options) => Box::pin(create::run(session, options)).await,
        ClusterVerb::Protect(options) => protection::protect(session, &options).await,
        ClusterVerb::Dns(options) => protection::dns(session, options).await,
        ClusterVerb::Domain { name, forget } => {
            super::domains::of_cluster(session, name, forget).await
        }
        ClusterVerb::Ca(CaVerb::Show) => show_ca(session).await,
        ClusterVerb::Ca(CaVerb::Rotate) => rotate(session).await,
        ClusterVerb::Token(OperatorTokenVerb::Rotate { now }) => {
            secrets::rotate_token(session, now).await
        }
        ClusterVerb::Key(verb) => secrets::key(session, verb).await,
        ClusterVerb::Backup(options) => backup::run(session, *options).await,
        ClusterVerb::Upgrade { finish: true, .. } => upgrade::finish(session).await,
        ClusterVerb::Upgrade {
            hosts, packages, ..
        } => upgrade::run(session, &hosts, packages.as_deref()).await,
        ClusterVerb::Restore(options) => restore(session, *options).await,
        ClusterVerb::Resume => recovery::resume(session).await,
        ClusterVerb::Recover { .. } => recovery::recover(session).await,
    }
}

async fn restore(session: &mut Session, mut options: ClusterRestoreArgs) -> Result {
    // Any other address is a mistake, for which the bucket's error has the better hint.
    if options.file.to_string_lossy().contains("://") {
        return bucket_restore::run(session, options).await;
    }
    let key_file = options.source.recovery_key_file.take();
    if options.source != BackupSourceArgs::default() {
        return Err(
            Failure::usage("these options are for a backup in a bucket, not for a file")
                .hint("write the address of the bucket as s3://BUCKET/PREFIX"),
        );
    }
    recovery::restore(session, &options.file, options.name, key_file.as_deref()).await
}

async fn show_ca(session: &mut Session) -> Result {
    let stale = session.globals.stale;
    let request = ListAuthoritiesRequest { stale };
    let response = session.read(TrustClient::list_authorities, request).await?;
    let authorities = || response.authorities.iter();
    let views: Vec<_> = authorities()
        .map(|ca| serde_json::json!({ "fingerprint": ca.fingerprint, "pem": ca.pem }))
        .collect();
    session.console.print(&views, |_| {
        let lines = authorities().flat_map(|ca| ca.pem.lines());
        lines.map(|line| escape(line) + "\n").collect()
    })
}

async fn rotate(session: &mut Session) -> Result {
    let request = RotateAuthorityRequest {
        request_id: request_id(),
    };
    let response = session
        .write(TrustClient::rotate_authority, request)
        .await?;
    let view = serde_json::json!({ "ca_fingerprint": response.authority });
    session.console.print(&view, |_| {
        format!(
            "Created a new CA with fingerprint {}\n\
             Nodes first trust it, then get new certificates. Progress: fleet cluster status\n",
            escape(&response.authority)
        )
    })
}

async fn status(session: &mut Session, check: bool) -> Result {
    let request = ClusterStatusRequest {};
    let response = session.read(ClusterClient::status, request).await?;
    let view = ClusterView::from(&response);
    session.console.print(&view, ClusterView::text)?;
    session.console.notes(&response.notes);
    if !check || response.problems.is_empty() {
        return Ok(());
    }
    let message = match response.problems.len() {
        1 => "the cluster has 1 problem".to_owned(),
        count => format!("the cluster has {count} problems"),
    };
    Err(Failure::new(Exit::Failed, "UNHEALTHY", message))
}
