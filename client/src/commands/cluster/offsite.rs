//! `cluster backup bucket`, `now` and `list --bucket`.

use std::time::Duration;

use fleet_proto::v1::offsite_client::OffsiteClient;
use fleet_proto::v1::{
    BucketLocation, GetBucketRequest, ListBucketRequest, RemoveBucketRequest, RequestBackupRequest,
    SetBucketRequest, WatchBackupRequest, WatchBackupResponse,
};
use indicatif::HumanBytes;

use super::bucket_access;
use crate::args::{BucketAccessArgs, BucketArgs, is_off};
use crate::connection::{Next, request_id};
use crate::exit::Exit;
use crate::failure::{Failure, Result};
use crate::output::escape;
use crate::session::Session;
use crate::view::{BucketBackupList, BucketView, OffsiteBackupView};

/// How long the cluster waits for the bucket during a call.
const BUCKET_TIME: Duration = Duration::from_secs(30);

pub(super) async fn bucket(session: &mut Session, mut args: BucketArgs) -> Result {
    let url = args.url.take();
    match (url.as_deref(), args == BucketArgs::default()) {
        (None, true) => show(session).await,
        (Some(url), true) if is_off(url) => turn_off(session).await,
        (Some(url), false) if is_off(url) => Err(Failure::usage("off takes no options")),
        (url, _) => set_up(session, url, &args).await,
    }
}

async fn show(session: &mut Session) -> Result {
    let stale = session.globals.stale;
    let response = session
        .read(OffsiteClient::get_bucket, GetBucketRequest { stale })
        .await?;
    session
        .console
        .print(&BucketView::from(&response), BucketView::text)?;
    session.console.notes(&response.notes);
    Ok(())
}

async fn turn_off(session: &mut Session) -> Result {
    let request = RemoveBucketRequest {
        request_id: request_id(),
    };
    if let Some(warning) = session
        .write(OffsiteClient::remove_bucket, request)
        .await?
        .warning
    {
        session.console.warn(warning);
    }
    let text = "Off-site backups are off. Those in the bucket stay, and the recovery key still reads them.";
    session.console.print_field("url", (), text)
}

async fn set_up(session: &mut Session, url: Option<&str>, args: &BucketArgs) -> Result {
    let access = &args.access;
    let location = location(session, url, access).await?;
    // The stored keys are never sent to another place.
    let has_keys = location.is_some()
        || url.is_some()
        || access.access_key_id.is_some()
        || access.secret_key_file.is_some();
    let keys = has_keys.then(|| bucket_access::keys(session, access));
    let with_snapshots = url.is_some() && !args.no_snapshot;
    let request = SetBucketRequest {
        request_id: request_id(),
        location,
        keys: keys.transpose()?,
        keep_days: args.keep,
        new_recovery_key: args.new_recovery_key,
        with_snapshots,
    };
    let connection = session.connection().await?.with_extra_time(BUCKET_TIME);
    session
        .console
        .begin_step("Testing a write and a read in the bucket... ")?;
    let response = connection.write(OffsiteClient::set_bucket, request).await;
    session.console.end_step(&response)?;
    let response = response?;
    if let Some(warning) = &response.warning {
        session.console.warn(warning);
    }
    if !response.deletion_failure.is_empty() {
        let reason = &response.deletion_failure;
        session.console.warn(format!(
            "expired backups will stay in the bucket, because a deletion failed: {reason}"
        ));
    }
    if response.is_versioned {
        session.console.warn(
            "the bucket keeps deleted objects as old versions; give it a lifecycle rule that expires \
             noncurrent versions, or expired backups keep using space",
        );
    }
    let recovery_key = Some(response.recovery_key).filter(|key| !key.is_empty());
    session.console.status(&match &recovery_key {
        Some(key) => format!(
            "\nRecovery key: {}\n\nIt is shown only now, and no backup can be read without it. Store it outside the cluster,\n\
             together with the address of the bucket and its keys.\n\n",
            escape(key)
        ),
        None => "The recovery key stays the same. If you do not have it, add --new-recovery-key.\n".to_owned(),
    })?;
    let result = wait(session, response.request, with_snapshots).await;
    // Also after a failure, because this is the only chance to get the key.
    let backup = result.as_ref().ok().map(|(view, _)| view);
    let json = serde_json::json!({ "recovery_key": recovery_key, "backup": backup });
    let now_ms = session.invocation.now_ms;
    session.console.print(&json, |_| {
        backup.map(|view| view.text(now_ms)).unwrap_or_default()
    })?;
    result?.1
}

/// Returns the location after the change, or `None` if it stays the same. A flag that is not given
/// keeps its value, unless the command names another bucket.
async fn location(
    session: &mut Session,
    url: Option<&str>,
    flags: &BucketAccessArgs,
) -> Result<Option<BucketLocation>> {
    let given = url
        .map(|url| bucket_access::location(session, url, flags))
        .transpose()?;
    let request = GetBucketRequest { stale: false };
    let stored = session
        .read(OffsiteClient::get_bucket, request)
        .await?
        .location;
    let Some(stored) = stored.filter(|stored| url.is_none_or(|url| url == stored.url)) else {
        return Ok(given);
    };
    let mut new = bucket_access::location(session, &stored.url, flags)?;
    // The other settings describe the service at the stored endpoint.
    if flags.endpoint.is_none() || new.endpoint == stored.endpoint {
        new.endpoint.clone_from(&stored.endpoint);
        new.host_style |= stored.host_style;
        for (value, old) in [
            (&mut new.region, &stored.region),
            (&mut new.ca_pem, &stored.ca_pem),
        ] {
            if value.is_empty() {
                value.clone_from(old);
            }
        }
    }
    Ok((new != stored).then_some(new))
}

pub(super) async fn now(session: &mut Session, with_snapshots: bool) -> Result {
    let request = RequestBackupRequest {
        request_id: request_id(),
        with_snapshots,
    };
    let request = session
        .write(OffsiteClient::request_backup, request)
        .await?
        .request;
    let (view, verdict) = wait(session, request, with_snapshots).await?;
    let now_ms = session.invocation.now_ms;
    session.console.print(&view, |view| view.text(now_ms))?;
    verdict
}

/// Shows the progress of a requested backup. Returns the backup, and an error if it is not what the
/// user asked for.
async fn wait(
    session: &mut Session,
    request: u64,
    with_snapshots: bool,
) -> Result<(OffsiteBackupView, Result)> {
    let connection = session.connection().await?;
    let console = &mut session.console;
    let mut current = None;
    let receive = |_: &mut _, progress: WatchBackupResponse| {
        let (task, detail) = match progress.awaited.is_empty() {
            false => (
                "Taking and verifying snapshots",
                progress.awaited.join(", "),
            ),
            true => {
                let (done, all) = (progress.uploaded_bytes, progress.needed_bytes);
                (
                    "Uploading",
                    format!("{} of {}", HumanBytes(done.min(all)), HumanBytes(all)),
                )
            }
        };
        if current.replace(task) != Some(task) {
            console.end_task("OK");
            console.begin_task(task);
        }
        console.task_progress(&[detail]);
        Ok(if progress.backup.is_some() {
            Next::Stop(progress)
        } else {
            Next::More
        })
    };
    let watch = connection.follow(
        OffsiteClient::watch_backup,
        WatchBackupRequest { request },
        receive,
    );
    let result = tokio::select! {
        result = watch => result,
        Ok(()) = tokio::signal::ctrl_c() => Err(Failure::timed_out("detached; the backup continues")),
    };
    let hint = "for its result: fleet cluster backup bucket";
    let last = result.map_err(|failure| failure.hint_for(Exit::TimedOut, hint))?;
    session.console.end_task("OK");
    let coverage = last.backup.iter().flat_map(|backup| &backup.coverage);
    for data in coverage.flat_map(|coverage| &coverage.data) {
        if !data.snapshot.is_empty() && !data.verified {
            session.console.warn(format!(
                "snapshot {} of {} has not passed a verification; see fleet snapshot list -o wide -a {}",
                data.snapshot, data.name, data.app
            ));
        }
    }
    let outdated = outdated(&last).filter(|_| with_snapshots);
    let view = OffsiteBackupView::new(last.backup.unwrap_or_default(), Some(last.uploaded_bytes));
    let hint = match view.has_faults() {
        true => {
            "start the control nodes that are down; or upload those builds again, and destroy those snapshots"
        }
        false if with_snapshots => "for the cause: fleet status, and fleet snapshot list -o wide",
        false => "to take snapshots too: fleet cluster backup now",
    };
    let failure =
        |message| Err(Failure::new(Exit::Failed, "BACKUP_INCOMPLETE", message).hint(hint));
    let verdict = view.shortfall().or(outdated).map_or(Ok(()), failure);
    Ok((view, verdict))
}

/// Returns a sentence about the data that did not get the requested snapshot.
fn outdated(last: &WatchBackupResponse) -> Option<String> {
    let requested = last.snapshots_requested?.unix_ms;
    let data = &last.backup.as_ref()?.coverage.as_ref()?.data;
    let mut old = data
        .iter()
        .filter(|it| it.taken.is_some_and(|taken| taken.unix_ms < requested));
    let first = old.next()?;
    let more = match old.count() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    Some(format!(
        "the backup has only an older snapshot of {} in {}/{}{more}",
        first.name, first.app, first.environment
    ))
}

pub(super) async fn list(session: &mut Session) -> Result {
    let connection = session.connection().await?.with_extra_time(BUCKET_TIME);
    let response = connection
        .read(OffsiteClient::list_bucket, ListBucketRequest {})
        .await?;
    session.console.print(
        &BucketBackupList::new(&response.backups),
        BucketBackupList::text,
    )
}
