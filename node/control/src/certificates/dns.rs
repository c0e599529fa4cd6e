//! Publishes the TXT records of DNS-01 challenges at a DNS provider.

mod cloudflare;
mod record;
mod rfc2136;

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use fleet_model::traffic::certificate::acme::{
    ChallengeResponse,
    dns::{Api, Provider},
};
use fleet_network::dns::{
    self,
    message::{TYPE, rdata::RData},
};
use tokio::time::{Instant, sleep};

pub(crate) use self::{
    record::{Record, name_and_value},
    rfc2136::algorithm,
};

/// The purpose under which the secret of a provider is sealed.
pub(crate) const SECRET_PURPOSE: &str = "fleet DNS provider";
const PROPAGATION_LIMIT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const MAX_ALIASES: usize = 8;

pub(super) struct Publisher<'a> {
    api: &'a Api,
    secret: Vec<u8>,
    resolver: SocketAddr,
    records: Vec<Record>,
}

impl<'a> Publisher<'a> {
    /// Finds the zone of each record, following CNAMEs.
    pub(super) async fn new(
        provider: &'a Provider,
        secret: Vec<u8>,
        challenges: &[ChallengeResponse],
    ) -> Result<Self> {
        let resolver = match provider.resolver.as_str() {
            "" => *dns::name_servers(&tokio::fs::read_to_string("/etc/resolv.conf").await?)
                .first()
                .context("/etc/resolv.conf has no name server")?,
            address => server_address(address).await?,
        };
        let mut publisher = Self {
            api: &provider.api,
            secret,
            resolver,
            records: Vec::new(),
        };
        for challenge in challenges {
            let (mut name, value) = name_and_value(challenge);
            for _ in 0..MAX_ALIASES {
                let Some((_, RData::CNAME(target))) =
                    publisher.lookup(&name, TYPE::CNAME).await?.pop()
                else {
                    break;
                };
                name = target.0.to_string();
            }
            let (zone, _) = publisher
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
            self.set(record, true)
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
            if let Err(error) = self.set(record, false).await {
                tracing::warn!(
                    name = record.name,
                    error = format!("{error:#}"),
                    "cannot remove a TXT record"
                );
            }
        }
    }

    async fn set(&self, record: &Record, present: bool) -> Result<()> {
        match self.api {
            Api::Cloudflare { url } => cloudflare::set(url, &self.secret, record, present).await,
            Api::Rfc2136 {
                server,
                key_name,
                algorithm,
            } => {
                let key = rfc2136::Key {
                    name: key_name,
                    algorithm,
                    secret: &self.secret,
                };
                rfc2136::set(server_address(server).await?, &key, record, present).await
            }
        }
    }

    async fn server_without(&self, record: &Record) -> Result<Option<String>> {
        for (_, data) in self.lookup(&record.zone, TYPE::NS).await? {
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
            self.lookup(server, TYPE::A).await?,
            self.lookup(server, TYPE::AAAA).await?,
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

    async fn lookup(&self, name: &str, kind: TYPE) -> Result<Vec<(String, RData<'static>)>> {
        let all = dns::query(self.resolver, name, kind)
            .await
            .with_context(|| format!("cannot ask {} for {name}", self.resolver))?;
        Ok(all
            .into_iter()
            .filter(|it| it.rdata.type_code() == kind)
            .map(|it| (it.name.to_string(), it.rdata))
            .collect())
    }
}

/// Resolves `HOST` or `HOST:PORT`.
async fn server_address(text: &str) -> Result<SocketAddr> {
    if let Ok(address) = text.parse() {
        return Ok(SocketAddr::new(address, dns::PORT));
    }
    let with_port = if text.contains(':') {
        text.to_owned()
    } else {
        format!("{text}:{}", dns::PORT)
    };
    tokio::net::lookup_host(with_port)
        .await
        .ok()
        .and_then(|mut all| all.next())
        .with_context(|| format!("cannot resolve {text}"))
}
