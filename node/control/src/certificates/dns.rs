//! Publishes the TXT records of DNS-01 challenges at a DNS provider.

pub(crate) mod addresses;
mod client;
mod cloudflare;
mod record;
mod rfc2136;

use std::{net::IpAddr, time::Duration};

use anyhow::{Context as _, Result, bail};
use fleet_model::traffic::certificate::acme::ChallengeResponse;
use fleet_network::dns::{
    self,
    message::{TYPE, rdata::RData},
};
use tokio::time::{Instant, sleep};

pub(crate) use self::{
    client::{Client, SECRET_PURPOSE},
    record::{Record, name_and_value},
    rfc2136::algorithm,
};

const PROPAGATION_LIMIT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const MAX_ALIASES: usize = 8;

pub(super) struct Publisher {
    pub(super) client: Client,
    records: Vec<Record>,
}

impl Publisher {
    /// Finds the zone of each record, following CNAMEs.
    pub(super) async fn new(client: Client, challenges: &[ChallengeResponse]) -> Result<Self> {
        let (resolver, records) = (client.resolver, Vec::new());
        let mut publisher = Self { client, records };
        for challenge in challenges {
            let (mut name, value) = name_and_value(challenge);
            for _ in 0..MAX_ALIASES {
                let Some((_, RData::CNAME(target))) =
                    publisher.client.lookup(&name, TYPE::CNAME).await?.pop()
                else {
                    break;
                };
                name = target.0.to_string();
            }
            let (zone, _) = publisher
                .client
                .lookup(&name, TYPE::SOA)
                .await?
                .pop()
                .with_context(|| format!("{resolver} knows no zone for {name}"))?;
            publisher.records.push(Record { zone, name, value });
        }
        Ok(publisher)
    }

    /// Adds the records, and waits until every name server of their zones has them. A repetition,
    /// as by the next leader, changes nothing.
    pub(super) async fn publish(&self) -> Result<()> {
        for record in &self.records {
            self.client
                .set(record, true)
                .await
                .with_context(|| format!("cannot add the TXT record {}", record.name))?;
        }
        let deadline = Instant::now() + PROPAGATION_LIMIT;
        for record in &self.records {
            while let Some(server) = self.server_without(record).await? {
                if Instant::now() > deadline {
                    bail!(
                        "the name server {server} does not return the TXT record {} after 5 minutes",
                        record.name
                    );
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Other values of the same names stay.
    pub(super) async fn withdraw(&self) {
        for record in &self.records {
            if let Err(error) = self.client.set(record, false).await {
                tracing::warn!(
                    name = record.name,
                    error = format!("{error:#}"),
                    "cannot remove a TXT record"
                );
            }
        }
    }

    async fn server_without(&self, record: &Record) -> Result<Option<String>> {
        for (_, data) in self.client.lookup(&record.zone, TYPE::NS).await? {
            if let RData::NS(server) = data
                && !self.has(&server.0.to_string(), record).await?
            {
                return Ok(Some(server.0.to_string()));
            }
        }
        Ok(None)
    }

    /// Asks the first address of a server that responds. A node often lacks IPv4 or IPv6.
    async fn has(&self, server: &str, record: &Record) -> Result<bool> {
        for (_, data) in [
            self.client.lookup(server, TYPE::A).await?,
            self.client.lookup(server, TYPE::AAAA).await?,
        ]
        .concat()
        {
            let address = match data {
                RData::A(it) => IpAddr::V4(it.address.into()),
                RData::AAAA(it) => IpAddr::V6(it.address.into()),
                _ => continue,
            };
            if let Ok(found) =
                dns::query((address, dns::PORT).into(), &record.name, TYPE::TXT).await
            {
                return Ok(found.iter().any(|it| matches!(&it.rdata, RData::TXT(text) if text.iter_raw().any(|it| it.0 == record.value.as_bytes()))));
            }
        }
        Ok(false)
    }
}
