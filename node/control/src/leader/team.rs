//! Compresses the audit log, and reports the tokens that expire soon.

use std::time::Duration;

use fleet_model::{Command, command::TokenChange, team::audit::SEGMENT_RECORDS};
use tokio::time::sleep;

use crate::{
    context::{Context, periodic::RETRY_DELAY},
    store::audit,
};

const EXPIRY_INTERVAL: Duration = Duration::from_secs(600);

pub(crate) async fn run(context: &Context) {
    tokio::join!(pack_audit(context), report_expiring(context));
}

async fn pack_audit(context: &Context) {
    let mut states = context.state.clone();
    while let Ok(log) = states
        .wait_for(|it| it.audit.tail.len() >= SEGMENT_RECORDS)
        .await
        .map(|it| it.audit.clone())
    {
        let packed = async {
            let segment = tokio::task::spawn_blocking(move || audit::pack(&log)).await??;
            anyhow::Ok(context.propose(&Command::PackAudit(segment)).await?)
        };
        if let Err(error) = packed.await {
            tracing::warn!(%error, "cannot compress the audit log");
            sleep(RETRY_DELAY).await;
        }
    }
}

async fn report_expiring(context: &Context) {
    loop {
        let (team, now) = (context.state.borrow().team.clone(), context.now());
        if team
            .tokens
            .values()
            .any(|token| token.needs_expiry_notice(now))
            && let Err(error) = context.propose(&TokenChange::ReportExpiring.into()).await
        {
            tracing::warn!(%error, "cannot report expiring tokens");
        }
        sleep(EXPIRY_INTERVAL).await;
    }
}
