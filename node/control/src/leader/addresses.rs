//! The leader's task that keeps the addresses of working ingresses in DNS.

use std::{collections::BTreeMap, time::Duration};

use anyhow::Result;
use fleet_model::{
    State,
    command::ProtectionChange,
    ids::NodeId,
    plan::addresses::{self, Uptimes},
    status::Source,
    traffic::addresses::AddressRecords,
};
use tokio::time::{Instant, sleep, timeout};

use crate::{
    certificates::dns::{self, Client, addresses::Standings},
    context::Context,
};

const POLL: Duration = Duration::from_secs(1);
/// Notices the changes of others.
const INTERVAL: Duration = Duration::from_mins(5);
const FIRST_RETRY: Duration = Duration::from_secs(2);
const MAX_RETRY: Duration = Duration::from_mins(1);

/// Returns the public addresses of the ingresses, each with its node.
pub(crate) fn owners(context: &Context, state: &State) -> BTreeMap<String, NodeId> {
    let known = state.cluster.dns.as_ref().map(|it| it.addresses.clone());
    let reported = |node| {
        Some(
            context
                .monitor
                .report(node, Source::Agent)?
                .public_addresses,
        )
    };
    addresses::owners(state, &known.unwrap_or_default(), reported)
}

pub(crate) async fn run(context: &Context) {
    let (mut uptimes, mut last) = (Uptimes::default(), None);
    let (mut due, mut retry) = (Instant::now(), FIRST_RETRY);
    loop {
        sleep(POLL).await;
        let state = context.local_state();
        let Some(dns) = state.cluster.dns.as_ref().filter(|_| !state.is_paused()) else {
            continue;
        };
        let mut addresses = owners(context, &state);
        // Only a recorded address is published, so that each later leader knows it as its own.
        if addresses != dns.addresses {
            record(context, addresses, dns.failure.clone()).await;
            continue;
        }
        let standings = uptimes.standings(
            &state,
            &context.observations.snapshot(),
            &addresses,
            context.now(),
        );
        let inputs = Some((
            dns.provider.clone(),
            standings.clone(),
            addresses::names(&state),
        ));
        if inputs == last && Instant::now() < due || context.quorum_read().await.is_err() {
            continue;
        }
        let updated = timeout(INTERVAL, update(context, &state, dns, &standings)).await;
        let failure = match updated.map_err(Into::into).and_then(|it| it) {
            Ok(published) => {
                addresses.retain(|address, node| {
                    *node != addresses::NO_OWNER || published.contains(address)
                });
                (due, retry) = (Instant::now() + INTERVAL, FIRST_RETRY);
                None
            }
            Err(error) => {
                (due, retry) = (Instant::now() + retry, MAX_RETRY.min(2 * retry));
                Some(format!("{error:#}"))
            }
        };
        last = inputs;
        if (&addresses, &failure) != (&dns.addresses, &dns.failure) {
            record(context, addresses, failure).await;
        }
    }
}

/// Returns the addresses that are published afterwards.
async fn update(
    context: &Context,
    state: &State,
    dns: &AddressRecords,
    standings: &Standings,
) -> Result<Vec<String>> {
    let client = Client::new(&dns.provider, &context.cluster_key()).await?;
    let mut published = Vec::new();
    for (_, found) in dns::addresses::update(&client, state, Some(standings)).await {
        published.extend(
            found?
                .unwrap_or_default()
                .values()
                .iter()
                .map(ToString::to_string),
        );
    }
    let guards = addresses::guards_of_all(state).collect();
    dns::addresses::guard(&client, state, guards, &mut Vec::new()).await?;
    Ok(published)
}

pub(crate) async fn record(
    context: &Context,
    addresses: BTreeMap<String, NodeId>,
    failure: Option<String>,
) {
    let change = ProtectionChange::RecordDns { addresses, failure };
    if let Err(error) = context.propose(&change.into()).await {
        tracing::warn!(%error, "cannot record the addresses of the ingresses");
    }
}
