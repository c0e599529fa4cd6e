//! `fleet cluster dns`.

use fleet_model::{
    Rejection, Remedy, State,
    cluster::node::Role,
    command::{self, ProtectionChange},
    plan::addresses::{Standing, Uptimes},
    status::domains::limits,
    traffic::certificate::acme::dns::Api as ProviderApi,
};
use fleet_proto::v1;
use futures::FutureExt as _;
use tonic::Status;

use super::super::{Api, certificates, request_id};
use crate::{
    certificates::dns::{Client, SECRET_PURPOSE, addresses},
    context::Context,
    errors::{failed_precondition, rejected},
    leader::addresses::{owners, record},
};

const SET_ADDRESSES: &str =
    "set public_addresses in the settings of each ingress node, and restart fleetd there";

pub(super) async fn get(api: &Api) -> Result<v1::ClusterDns, Status> {
    describe(api.cluster()?, &api.quorum_read().await?, None)
        .boxed()
        .await
}

pub(super) async fn set(api: &Api, request: &v1::SetDnsRequest) -> Result<v1::ClusterDns, Status> {
    let (id, context, state) = (
        request_id(&request.request_id)?,
        api.cluster()?,
        api.quorum_read().await?,
    );
    let Some(options) = &request.provider else {
        if state.cluster.dns.is_some() {
            api.commit(&id, ProtectionChange::SetDns { provider: None }.into())
                .await?;
        }
        return Ok(v1::ClusterDns::default());
    };
    if state.is_paused() {
        let message = "a paused cluster changes nothing in DNS";
        let paused = Rejection::new(command::Code::NotReady, message);
        return Err(rejected(paused.remedy("", Remedy::ResumeCluster)));
    }
    let (key, owners) = (context.cluster_key(), owners(context, &state));
    let provider = certificates::dns::parse(options, |secret| key.seal(SECRET_PURPOSE, secret))?;
    let mut standings = Uptimes::default().standings(
        &state,
        &context.observations.snapshot(),
        &owners,
        context.now(),
    );
    // The user expects all working nodes now, and not after their first minute.
    for standing in standings
        .values_mut()
        .filter(|it| **it == Standing::Responding)
    {
        *standing = Standing::Stable;
    }
    if !standings.values().any(|it| *it == Standing::Stable) {
        let message = "no working ingress has a public address";
        return Err(failed_precondition("NOT_READY", message, SET_ADDRESSES));
    }
    let client = Client::new(&provider, &key)
        .await
        .map_err(|it| failed(&it))?;
    addresses::set_up(&client, &state, &standings)
        .boxed()
        .await
        .map_err(|it| failed(&it))?;
    api.set_detail(&format!("provider={}", options.name));
    api.commit(
        &id,
        ProtectionChange::SetDns {
            provider: Some(provider),
        }
        .into(),
    )
    .await?;
    record(context, owners, None).await;
    describe(context, &api.quorum_read().await?, Some(&standings))
        .boxed()
        .await
}

async fn describe(
    context: &Context,
    state: &State,
    standings: Option<&addresses::Standings>,
) -> Result<v1::ClusterDns, Status> {
    let Some(dns) = &state.cluster.dns else {
        return Ok(v1::ClusterDns::default());
    };
    let client = Client::new(&dns.provider, &context.cluster_key())
        .await
        .map_err(|it| failed(&it))?;
    let (owners, mut names, mut failure) = (owners(context, state), Vec::new(), None);
    let (mut foreign, mut proxied) = (Vec::new(), None);
    for (name, found) in addresses::update(&client, state, standings).await {
        match found {
            Ok(Some(found)) if found.is_own => {
                let addresses = Vec::from_iter(found.values().iter().map(ToString::to_string));
                let managed = addresses.iter().any(|it| owners.contains_key(it));
                if found.is_proxied {
                    proxied = proxied.or_else(|| limits::proxy_warning(state, &name));
                }
                names.push(v1::DnsName {
                    name,
                    addresses,
                    managed,
                });
            }
            Ok(Some(_)) => {}
            Ok(None) => foreign.extend((!name.starts_with('*')).then_some(name)),
            Err(error) => failure = failure.or(Some(format!("{error:#}"))),
        }
    }
    let missing = state
        .nodes_with(Role::Ingress)
        .filter(|it| !owners.values().any(|node| *node == it.id));
    let mut notes = Vec::from_iter(
        missing.map(|it| format!("node {} has no public address; {SET_ADDRESSES}", it.name)),
    );
    notes.extend((!foreign.is_empty()).then(|| {
        format!(
            "these are aliases or at another provider, and fleet does not change them: {}",
            foreign.join(", ")
        )
    }));
    notes.extend(proxied);
    let provider = match dns.provider.api {
        ProviderApi::Cloudflare { .. } => "cloudflare",
        ProviderApi::Rfc2136 { .. } => "rfc2136",
    };
    Ok(v1::ClusterDns {
        provider: provider.to_owned(),
        names,
        failure: failure
            .or(dns.failure.clone().filter(|_| standings.is_none()))
            .unwrap_or_default(),
        notes,
    })
}

fn failed(error: &anyhow::Error) -> Status {
    let hint = "the key must be allowed to change A and AAAA records in the zone; see docs/reference/protection.md";
    failed_precondition("DNS_FAILED", format!("{error:#}"), hint)
}
