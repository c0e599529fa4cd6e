//! The TLS part of the route table: certificates, session ticket keys and ACME challenges.

mod acme_challenge;
mod self_signed;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use fleet_proto::internal as wire;
use fleet_trust::{Identity, TicketKeys};

use self::acme_challenge::AcmeChallenges;
use self::self_signed::SelfSignedCache;

#[derive(Debug)]
pub(crate) struct Certificates {
    /// Unchanged certificates are shared with the previous table.
    by_name: BTreeMap<String, Arc<Certificate>>,
    tickets: wire::TicketKeys,
    /// Parsed from `tickets`.
    pub(crate) ticket_keys: Arc<TicketKeys>,
    pub(crate) challenges: AcmeChallenges,
}

#[derive(Debug)]
struct Certificate {
    message: wire::ServedCertificate,
    parsed: ParsedCertificate,
}

#[derive(Debug)]
enum ParsedCertificate {
    /// Added by an operator or obtained with ACME.
    Provided(Identity),
    /// The CA that signs a certificate for each host on demand; fleet calls these "self-signed".
    /// Boxed, because it is much larger than the other variants.
    SelfSigned(Box<SelfSignedCache>),
    /// Should not occur, because the control plane checks certificates before it accepts them.
    Invalid,
}

impl Certificates {
    pub(super) fn new(tls: wire::ServedTls) -> Self {
        let tickets = tls.tickets.unwrap_or_default();
        let keys = tickets.keys.iter().filter_map(|key| {
            let secret = <[u8; 32]>::try_from(&*key.secret).ok()?;
            Some((key.id, secret))
        });
        // `present` is the id of the key that encrypts new tickets.
        let keys = TicketKeys::new(keys, tickets.present, tickets.lifetime_seconds);
        let certificates = tls.certificates.into_iter().map(Certificate::new);
        Self {
            by_name: certificates
                .map(|new| (new.message.name.clone(), Arc::new(new)))
                .collect(),
            ticket_keys: Arc::new(keys),
            tickets,
            challenges: AcmeChallenges::new(tls.answers),
        }
    }

    /// Returns the updated state. `change` has the added or replaced certificates (`upsert`), the
    /// names of all that remain, and all ticket keys and ACME challenge answers.
    pub(super) fn with_change(&self, change: wire::TlsChange) -> Self {
        let mut changed = Self::new(wire::ServedTls {
            certificates: change.upsert,
            tickets: change.tickets,
            answers: change.answers,
        });
        let names: BTreeSet<_> = change.names.into_iter().collect();
        let upserted = std::mem::replace(&mut changed.by_name, self.by_name.clone());
        changed.by_name.extend(upserted);
        changed.by_name.retain(|name, _| names.contains(name));
        changed
    }

    pub(super) fn to_message(&self) -> wire::ServedTls {
        let certificates = self.by_name.values();
        wire::ServedTls {
            certificates: certificates
                .map(|certificate| certificate.message.clone())
                .collect(),
            tickets: Some(self.tickets.clone()),
            answers: self.challenges.messages().to_vec(),
        }
    }

    /// Returns the certificate `name` with its key if it covers `host`, and otherwise a self-signed
    /// one. If no self-signed one is available, returns `name` although it does not cover `host`.
    pub(crate) fn identity(&self, name: &str, host: &str) -> Option<Identity> {
        match self.parsed(name) {
            Some(ParsedCertificate::Provided(identity)) if identity.covers(host) => {
                Some(identity.clone())
            }
            Some(ParsedCertificate::Provided(identity)) => self
                .self_signed(Some(host))
                .or_else(|| Some(identity.clone())),
            Some(ParsedCertificate::SelfSigned(issuer)) => issuer.identity(Some(host)),
            Some(ParsedCertificate::Invalid) | None => self.self_signed(Some(host)),
        }
    }

    pub(crate) fn covering(&self, host: &str) -> Option<Identity> {
        self.by_name
            .values()
            .find_map(|certificate| match &certificate.parsed {
                ParsedCertificate::Provided(identity) if identity.covers(host) => {
                    Some(identity.clone())
                }
                _ => None,
            })
    }

    /// Returns a certificate that the cluster's CA has signed, for `host` or the cluster's domain.
    pub(crate) fn self_signed(&self, host: Option<&str>) -> Option<Identity> {
        match &self.cluster_ca()?.parsed {
            ParsedCertificate::SelfSigned(issuer) => issuer.identity(host),
            ParsedCertificate::Provided(_) | ParsedCertificate::Invalid => None,
        }
    }

    pub(crate) fn cluster_domain(&self) -> Option<&str> {
        Some(&self.cluster_ca()?.message.own_domain)
    }

    /// Returns whether the certificate `name` is valid for `host` and is not self-signed.
    pub(crate) fn covers(&self, name: &str, host: &str) -> bool {
        matches!(
            self.parsed(name),
            Some(ParsedCertificate::Provided(identity)) if identity.covers(host)
        )
    }

    /// Returns whether environments with the certificate `name` are served a self-signed one.
    pub(crate) fn is_self_signed(&self, name: &str) -> bool {
        !matches!(self.parsed(name), Some(ParsedCertificate::Provided(_)))
    }

    fn parsed(&self, name: &str) -> Option<&ParsedCertificate> {
        Some(&self.by_name.get(name)?.parsed)
    }

    fn cluster_ca(&self) -> Option<&Arc<Certificate>> {
        let mut certificates = self.by_name.values();
        certificates.find(|certificate| !certificate.message.own_domain.is_empty())
    }
}

impl Certificate {
    /// An invalid certificate does not invalidate the table. Its environments get a self-signed
    /// one, and other environments are not affected.
    fn new(message: wire::ServedCertificate) -> Self {
        // `own_domain` is set only for the cluster's CA, which signs the hosts below that domain.
        let parsed = match message.own_domain.as_str() {
            "" => Identity::new(&message.chain, &message.key)
                .map(ParsedCertificate::Provided)
                .map_err(|e| e.to_string()),
            domain => SelfSignedCache::new(domain, &message)
                .map(|issuer| ParsedCertificate::SelfSigned(Box::new(issuer)))
                .map_err(|e| e.to_string()),
        };
        let parsed = parsed.unwrap_or_else(|error| {
            tracing::error!(
                certificate = message.name,
                error,
                "cannot use a certificate"
            );
            ParsedCertificate::Invalid
        });
        Self { message, parsed }
    }
}
