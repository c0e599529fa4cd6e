//! `cluster`: status, CA, backups, recovery and upgrades.

mod anew;
mod backup;

use fleet_proto::v1::cluster_client::ClusterClient;
use fleet_proto::v1::trust_client::TrustClient;
use fleet_proto::v1::{
    ClusterStatusRequest, ListAuthoritiesRequest, RotateAuthorityRequest, UpgradeClusterRequest,
};

use crate::args::{BackupArgs, BackupVerb, CaVerb, ClusterVerb};
use crate::connection::Connection;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::escape;
use crate::session::Session;
use crate::view::ClusterView;

pub(super) async fn run(session: &mut Session, verb: ClusterVerb) -> Result<(), Failure> {
    match verb {
        ClusterVerb::Status { check } => status(session, check).await,
        ClusterVerb::Ca(CaVerb::Show) => show_ca(session).await,
        ClusterVerb::Ca(CaVerb::Rotate) => rotate(session).await,
        ClusterVerb::Backup(BackupArgs {
            verb: Some(BackupVerb::Schedule { every, keep, dir }),
            ..
        }) => backup::schedule(session, every, keep, dir).await,
        ClusterVerb::Backup(BackupArgs {
            verb: Some(BackupVerb::List),
            ..
        }) => backup::list(session).await,
        ClusterVerb::Backup(BackupArgs {
            file,
            with_artefacts,
            ..
        }) => backup::take(session, &file.unwrap_or_default(), with_artefacts).await,
        ClusterVerb::Upgrade => upgrade(session).await,
        ClusterVerb::Restore { file, name } => anew::restore(session, &file, name).await,
        ClusterVerb::Recover { no_confirm, .. } => anew::recover(session, no_confirm).await,
    }
}

async fn upgrade(session: &mut Session) -> Result<(), Failure> {
    let answer = session
        .write(UpgradeClusterRequest {}, |c, r| async move {
            ClusterClient::new(c).upgrade(r).await
        })
        .await?;
    let level = answer.format_level;
    let view = serde_json::json!({ "format_level": level });
    session.console.result(&view, |_| {
        format!("The cluster is at format level {level}.\n")
    })
}

async fn show_ca(session: &mut Session) -> Result<(), Failure> {
    let stale = session.globals.stale;
    let connection = session.connection().await?;
    let answer = connection
        .read(ListAuthoritiesRequest { stale }, |c, r| async move {
            TrustClient::new(c).list_authorities(r).await
        })
        .await?;
    let all = || answer.authorities.iter();
    let views: Vec<_> = all()
        .map(|ca| serde_json::json!({ "fingerprint": ca.fingerprint, "pem": ca.pem }))
        .collect();
    session.console.result(&views, |_| {
        let lines = all().flat_map(|ca| ca.pem.lines());
        lines.map(|line| escape(line) + "\n").collect()
    })
}

async fn rotate(session: &mut Session) -> Result<(), Failure> {
    let command = RotateAuthorityRequest {
        request_id: Connection::request_id(),
    };
    let answer = session
        .write(command, |c, r| async move {
            TrustClient::new(c).rotate_authority(r).await
        })
        .await?;
    let view = serde_json::json!({ "ca_fingerprint": answer.authority });
    session.console.result(&view, |_| {
        format!(
            "A new authority, fingerprint {}\n\
             Nodes learn to believe it, then get new certificates: fleet cluster status\n",
            escape(&answer.authority)
        )
    })
}

async fn status(session: &mut Session, check: bool) -> Result<(), Failure> {
    let connection = session.connection().await?;
    let answer = connection
        .read(ClusterStatusRequest {}, |c, r| async move {
            ClusterClient::new(c).status(r).await
        })
        .await?;
    session
        .console
        .result(&ClusterView::from(&answer), ClusterView::text)?;
    if !check || answer.problems.is_empty() {
        return Ok(());
    }
    let what = match answer.problems.len() {
        1 => "the cluster has 1 problem".to_owned(),
        count => format!("the cluster has {count} problems"),
    };
    Err(Failure::new(Exit::Failed, "UNHEALTHY", what))
}
