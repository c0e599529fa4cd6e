//! `cluster restore FILE` and `cluster recover`, which the local daemon performs, and
//! `cluster resume`.

use std::path::Path;

use fleet_proto::v1::cluster_client::ClusterClient;
use fleet_proto::v1::local_client::LocalClient;
use fleet_proto::v1::restore_request::Part;
use fleet_proto::v1::{
    GetRestoredDataRequest, RecoverRequest, RestoreHead, RestoreRequest, ResumeClusterRequest,
};
use futures::{StreamExt as _, stream};

use crate::commands::kept;
use crate::connection::request_id;
use crate::failure::{Failure, Result};
use crate::local_file;
use crate::session::Session;
use crate::view::{CoverageView, RecoveredView, RestoredView};

pub(super) async fn restore(
    session: &mut Session,
    file: &Path,
    name: Option<String>,
    key_file: Option<&Path>,
) -> Result {
    let path = session.invocation.directory.join(file);
    let unreadable = |error: std::io::Error| {
        let message = format!("cannot read {}: {error}", path.display());
        Failure::not_found("UNREADABLE", message)
    };
    let file = std::fs::File::open(&path).map_err(unreadable)?;
    let size = file.metadata().map_err(unreadable)?.len();
    let file = super::backup_file::reader(session, file, key_file)?;
    let bar = session.console.progress_bar(Some(size));
    let head = Part::Head(RestoreHead {
        name: name.unwrap_or_default(),
    });
    // A read error ends the stream early, and the daemon rejects the incomplete backup.
    let chunks = local_file::chunks(bar.wrap_read(file));
    let chunks = chunks.map(|chunk| request(Part::Chunk(chunk.into())));
    let daemon = session.daemon().await?;
    let parts = stream::iter([request(head)]).chain(chunks).boxed();
    let response = daemon.call(LocalClient::restore, parts).await;
    bar.finish_and_clear();
    let view = RestoredView::from(&response?);
    let now_ms = session.invocation.now_ms;
    session.console.print(&view, |view| view.text(now_ms))?;
    if let Some(gaps) = view.coverage.as_ref().and_then(CoverageView::gaps) {
        session.console.warn(format!(
            "this backup lacks {gaps}; a backup in a bucket is complete: \
             fleet cluster restore s3://BUCKET/PREFIX"
        ));
    }
    Ok(())
}

fn request(part: Part) -> RestoreRequest {
    RestoreRequest { part: Some(part) }
}

pub(super) async fn resume(session: &mut Session) -> Result {
    let request = GetRestoredDataRequest {};
    let before = session
        .read(ClusterClient::get_restored_data, request)
        .await?;
    if before.paused && kept::warn_of_found(session).await? && session.may_ask() {
        session.confirm("resume", "Type resume to start the apps without that data")?;
    }
    let request = ResumeClusterRequest {
        request_id: request_id(),
    };
    session.write(ClusterClient::resume, request).await?;
    let view = serde_json::json!({ "was_paused": before.paused });
    session.console.print(&view, |_| match before.paused {
        true => {
            "The cluster is resumed, and the apps are starting. Progress: fleet status\n".into()
        }
        false => "The cluster is not paused.\n".into(),
    })
}

pub(super) async fn recover(session: &mut Session) -> Result {
    let daemon = session.daemon().await?;
    if !session.globals.no_confirm {
        let name = daemon.status().await?.name;
        let prompt = format!(
            "All other control nodes will be removed. Type the name of this node ({name}) to continue"
        );
        session.confirm(&name, &prompt)?;
    }
    let response = daemon.call(LocalClient::recover, RecoverRequest {}).await?;
    let view = RecoveredView::from(&response);
    session.console.print(&view, RecoveredView::text)?;
    if !response.removed.is_empty() {
        session.console.warn(
            "the operator token and the keys on the disks of the removed nodes still work; if \
             someone else can get one of those disks: fleet cluster key rotate --compromised",
        );
    }
    Ok(())
}
