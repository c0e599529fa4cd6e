//! Loads builds and snapshots from the bucket when the control nodes with all their copies are gone.

use std::{collections::BTreeSet, time::Duration};

use anyhow::Context as _;
use fleet_model::{Command, State, ids::Digest, rules::copies};
use tokio::time::timeout;

use crate::{context::Context, offsite::settings};

const RETRY_AFTER: Duration = Duration::from_secs(60);

pub(crate) async fn run(context: &Context) {
    let (mut states, mut absent) = (context.state.clone(), BTreeSet::new());
    loop {
        let state = context.local_state();
        let lost = state
            .backups
            .offsite
            .as_ref()
            .map(|_| copies::without_replica(&state));
        for digest in &lost.unwrap_or_default() - &absent {
            match Box::pin(load(context, &state, &digest)).await {
                Ok(()) => tracing::info!(%digest, "a lost artefact was loaded from the bucket"),
                Err(error)
                    if error
                        .downcast_ref()
                        .is_some_and(fleet_offsite::Error::is_damage) =>
                {
                    absent.insert(digest);
                }
                Err(error) => {
                    tracing::warn!(%digest, "a lost artefact cannot be loaded from the bucket: {error:#}")
                }
            }
        }
        // Only the removal of a node takes the last copy.
        let removal = states.wait_for(|it| it.nodes.len() < state.nodes.len());
        if timeout(RETRY_AFTER, removal)
            .await
            .is_ok_and(|it| it.is_err())
        {
            return;
        }
    }
}

async fn load(context: &Context, state: &State, digest: &Digest) -> anyhow::Result<()> {
    let offsite = state
        .backups
        .offsite
        .as_ref()
        .context("no bucket is set up")?;
    let repository = settings::repository(&context.cluster_key(), state, &offsite.bucket)?;
    let (size, _) = copies::size_and_replicas(state, digest).context("nothing refers to it")?;
    context.blobs.ensure_space(size)?;
    let mut upload = context.blobs.begin_upload()?;
    upload.raise_size_limit(size);
    let upload = repository
        .read_blob(&state.cluster.id, digest, upload)
        .await?;
    let expected = digest.clone();
    tokio::task::spawn_blocking(move || upload.finish(Some(&expected))).await??;
    let (digest, node) = (digest.clone(), context.id());
    context
        .propose(&Command::RecordCopy { digest, node })
        .await?;
    Ok(())
}
