//! The TLS keys of the ingress. They are stored encrypted in the state and decrypted for ingresses.
//!
//! The leader also generates the self-signed certificate and the session ticket keys here when the
//! current ones must be replaced. The planner (`fleet_model::plan`) cannot do that, because it must
//! be deterministic and keys need randomness.

pub(crate) mod acme;
pub(crate) mod dns;

use std::{sync::Arc, time::Duration};

use anyhow::Context as _;
use fleet_local::trust::{TICKET_KEY_PURPOSE, TLS_KEY_PURPOSE};
use fleet_model::{
    Command, State, Time,
    command::CertificateChange,
    traffic::certificate::acme::{ChallengeResponse, Method},
    traffic::certificate::{Certificate, IssuedCertificate, SELF_SIGNED, TICKET_PERIOD},
};
use fleet_proto::internal::{
    AcmeAnswer, ServedCertificate, ServedTls, TicketKey, TicketKeys, TlsChange,
};
use fleet_trust::{ClusterKey, SelfSignedIssuer, WebCertificate};
use tokio::sync::watch;

use crate::{
    auth::authority::to_model_time,
    context::Context,
    context::periodic::{self, RETRY_DELAY},
};

/// Encrypts the key of a certificate for the state.
pub(super) fn encrypt_key(
    certificate: WebCertificate,
    cluster_key: &ClusterKey,
) -> IssuedCertificate {
    let WebCertificate {
        chain,
        key,
        common_name,
        organization,
        names,
        begins,
        expires,
        chain_expires,
    } = certificate;
    IssuedCertificate {
        chain: chain.into_iter().map(Arc::from).collect(),
        sealed_key: cluster_key.seal(TLS_KEY_PURPOSE, &key).into(),
        common_name,
        organization,
        names,
        begins: to_model_time(begins),
        expires: to_model_time(expires),
        chain_expires: chain_expires.map(to_model_time),
    }
}

/// Decrypts keys for the connection to one ingress. It holds the cluster key: the secret of the
/// control nodes that encrypts keys in the state.
pub(super) struct KeyDecryptor(watch::Receiver<ClusterKey>);

impl KeyDecryptor {
    pub(super) fn new(context: &Context) -> Self {
        Self(context.keys.subscribe())
    }

    /// Returns everything that an ingress needs for TLS.
    pub(super) fn full(&self, state: &State) -> ServedTls {
        let all = state.certificates.values();
        ServedTls {
            certificates: all.filter_map(|one| self.certificate(state, one)).collect(),
            tickets: Some(self.tickets(state)),
            answers: challenge_responses(state),
        }
    }

    /// Returns the changes since version `base` of the route table, if there are any.
    pub(super) fn delta(&self, state: &State, base: u64) -> Option<TlsChange> {
        if state.tls.route_version <= base {
            return None;
        }
        let all = state.certificates.values();
        let newer = all.filter(|certificate| certificate.route_version > base);
        Some(TlsChange {
            upsert: newer
                .filter_map(|one| self.certificate(state, one))
                .collect(),
            names: state.certificates.keys().map(ToString::to_string).collect(),
            tickets: Some(self.tickets(state)),
            answers: challenge_responses(state),
        })
    }

    fn certificate(&self, state: &State, certificate: &Certificate) -> Option<ServedCertificate> {
        let issued = certificate.issued.as_deref()?;
        let self_signed = *certificate.name == *SELF_SIGNED;
        Some(ServedCertificate {
            name: certificate.name.to_string(),
            chain: issued.chain.iter().map(|der| der.to_vec().into()).collect(),
            key: self
                .decrypt(TLS_KEY_PURPOSE, &issued.sealed_key, &certificate.name)?
                .into(),
            // If set, the ingress uses this certificate as a CA for the hosts below the domain.
            own_domain: match self_signed {
                true => state.cluster.domain.clone(),
                false => String::new(),
            },
        })
    }

    fn tickets(&self, state: &State) -> TicketKeys {
        let tickets = &state.tls.tickets;
        let key = |key: &fleet_model::traffic::certificate::TicketKey| {
            let secret = self.decrypt(TICKET_KEY_PURPOSE, &key.sealed, "tickets")?;
            Some(TicketKey {
                id: key.id,
                secret: secret.into(),
            })
        };
        TicketKeys {
            keys: tickets.keys.iter().filter_map(key).collect(),
            // The id of the key that encrypts new tickets.
            present: tickets.current().map_or(0, |key| key.id),
            lifetime_seconds: u32::try_from(TICKET_PERIOD.0 / 1000).unwrap_or(u32::MAX),
        }
    }

    /// A key that cannot be decrypted is omitted, so that the ingress still gets its routes.
    fn decrypt(&self, purpose: &str, sealed: &[u8], name: &str) -> Option<Vec<u8>> {
        let decrypted = self.0.borrow().open(purpose, sealed);
        decrypted
            .inspect_err(|error| tracing::error!(%error, name, "cannot decrypt a key"))
            .ok()
    }
}

/// Returns the responses to pending ACME challenges.
fn challenge_responses(state: &State) -> Vec<AcmeAnswer> {
    let wire = |(method, response): (Method, &ChallengeResponse)| match method {
        Method::Dns => {
            let (dns_name, dns_value) = dns::name_and_value(response);
            AcmeAnswer {
                dns_name,
                dns_value,
                ..AcmeAnswer::default()
            }
        }
        _ => AcmeAnswer {
            host: response.host.clone(),
            token: response.token.clone(),
            proof: response.key_authorization.clone(),
            tls_alpn: method == Method::TlsAlpn,
            ..AcmeAnswer::default()
        },
    };
    state.challenge_responses().map(wire).collect()
}

/// Generates the self-signed certificate and ticket keys on the leader when they are due.
pub(super) async fn run(context: Arc<Context>) {
    periodic::run_when_due(context, next_change_at, commit_due_change).await;
}

/// Returns when the next certificate or ticket key must be generated.
fn next_change_at(state: &State, now: Time) -> Option<Time> {
    if state.cluster.id.is_empty() {
        return None;
    }
    match state.self_signed_due(certificate_time(now)) {
        true => Some(now),
        false => Some(state.tls.tickets.next_rotation_at()),
    }
}

/// Returns the wall clock time for certificate dates, or `now` if it is unavailable. Clients check
/// a certificate against their wall clock. `now` is the time of the replicated state, which can be
/// ahead of it after a leader had a wrong clock.
fn certificate_time(now: Time) -> Time {
    fleet_local::clock::wall().unwrap_or(now)
}

/// Generates and commits the certificate or key that is due. Returns the delay before the next
/// check.
async fn commit_due_change(context: &Context, state: State, now: Time) -> Duration {
    let change = match due_change(context, &state, now) {
        Ok(Some(change)) => change,
        Ok(None) => return Duration::ZERO,
        Err(error) => {
            tracing::error!(%error, "cannot generate a TLS key for the ingress");
            return RETRY_DELAY;
        }
    };
    let command = Command::Certificate(Box::new(change));
    periodic::commit(context, &command, "cannot commit a TLS key for the ingress").await
}

fn due_change(
    context: &Context,
    state: &State,
    now: Time,
) -> anyhow::Result<Option<CertificateChange>> {
    let cluster_key = context.cluster_key();
    let date = certificate_time(now);
    if state.self_signed_due(date) {
        let domain = state.cluster.domain.clone();
        let self_signed = SelfSignedIssuer::generate(
            &domain,
            std::time::UNIX_EPOCH + Duration::from_millis(date.0),
        )
        .context("cannot generate the self-signed certificate")?;
        let before = state.certificates.get(SELF_SIGNED);
        return Ok(Some(CertificateChange::SelfSigned {
            domain,
            issued: encrypt_key(self_signed, &cluster_key),
            expected_route_version: before.map_or(0, |before| before.route_version),
        }));
    }
    let tickets = &state.tls.tickets;
    if tickets.next_rotation_at() > now {
        return Ok(None);
    }
    let secret: [u8; 32] = rand::random();
    Ok(Some(CertificateChange::Ticket {
        sealed: cluster_key.seal(TICKET_KEY_PURPOSE, &secret).into(),
        expected_newest_key_id: tickets.keys.last().map_or(0, |key| key.id),
    }))
}

#[cfg(test)]
mod tests;
