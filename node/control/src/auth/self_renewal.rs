//! A control process whose node certificate is expired or not yet valid signs a temporary one for
//! itself.
//!
//! Regular renewal needs a quorum, and a quorum needs valid certificates. The temporary certificate
//! needs only the local state and the cluster key, which decrypts the key of the CA. It stays in
//! memory, so the node's agent remains the only writer of the certificate file, and a full disk
//! does not prevent the renewal.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use anyhow::Context as _;
use fleet_local::trust::CertificateWithKey;
use fleet_trust::NodeKey;

use crate::{auth::authority, context::Context};

/// How often the certificate is checked. It is polled because the wall clock can jump at any time.
const INTERVAL: Duration = Duration::from_secs(1);

pub(crate) async fn run(context: Arc<Context>) {
    let mut last_logged_error = String::new();
    loop {
        if let Err(error) = renew_if_invalid(&context) {
            let error = format!("{error:#}");
            if last_logged_error != error {
                tracing::error!(error, "could not replace the expired node certificate");
                last_logged_error = error;
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

fn renew_if_invalid(context: &Context) -> anyhow::Result<()> {
    let (trust, now) = (&context.node.trust, SystemTime::now());
    if trust.is_valid(now) {
        return Ok(());
    }
    let state = context.local_state();
    let node = state.nodes.get(&context.id());
    let node = node.context("the local state has no record of this node")?;
    // Do not date the new certificate before the current one. If this node's clock is behind, the
    // certificate must still be valid for the other nodes.
    let (begins, _) = trust.validity();
    let issued = now.max(begins);
    let key = NodeKey::generate()?;
    let signed = authority::sign(
        context,
        &state,
        node.id.0,
        &node.roles,
        &key.public(),
        issued,
    )?;
    trust.use_temporarily(CertificateWithKey::from_wire(signed, key))?;
    tracing::warn!("the node certificate is expired or not yet valid; using a temporary one");
    Ok(())
}
