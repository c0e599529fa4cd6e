//! Certificates issued through ACME (RFC 8555): accounts, orders and the renewal schedule.
//!
//! The leader runs each order and commits every step before it takes the next one, so a new leader
//! can continue the order. Challenge responses are part of the route table, so any ingress can
//! serve them.

pub mod renewal_info;

use std::{collections::BTreeSet, sync::Arc};

use fleet_wire::Wire;

use self::renewal_info::RenewalWindow;
use crate::{
    State, Time,
    certificate::{Certificate, Issued},
    environment::Environment,
    time::Millis,
};

/// The default ACME directory: Let's Encrypt.
pub const PUBLIC_DIRECTORY: &str = "https://acme-v02.api.letsencrypt.org/directory";

/// The maximum number of ACME accounts, one per directory.
pub const MAX_ACCOUNTS: usize = 20;

/// The maximum number of hosts in one certificate, as at Let's Encrypt.
pub const MAX_NAMES: usize = 100;

/// The maximum total size of an account's [`Account::roots`].
pub const MAX_ROOTS_BYTES: usize = 32 << 10;

/// The maximum number of orders in progress. It keeps the request rate low when hundreds of
/// certificates are due together.
pub const MAX_CONCURRENT_ORDERS: usize = 4;

/// The number of orders that an account may begin in one [`WINDOW`]. Let's Encrypt allows 300 in
/// any three hours; two adjacent windows total 280.
pub const ORDERS_PER_WINDOW: u32 = 140;
pub const WINDOW: Millis = Millis::seconds(3 * 3_600);

/// An order fails after this time, so that the operator sees the problem long before the ACME
/// server expires the order.
pub const ORDER_TIMEOUT: Millis = Millis::seconds(3_600);

/// The delays after consecutive failed orders; the last one repeats. Let's Encrypt allows five
/// failed validations per host and hour, and this schedule makes three in the first hour.
pub const RETRY_DELAYS: [Millis; 6] = [
    Millis::seconds(5 * 60),
    Millis::seconds(15 * 60),
    Millis::seconds(45 * 60),
    Millis::seconds(2 * 3_600),
    Millis::seconds(6 * 3_600),
    Millis::seconds(12 * 3_600),
];

/// The longest `Retry-After` of an ACME server that is honoured.
pub const MAX_RETRY_AFTER: Millis = Millis::seconds(7 * 86_400);

/// Attempts to place an order. After them it fails, so that the operator sees the error.
const PLACING_ATTEMPTS: u32 = 5;

/// The longest backoff between two attempts at a step, and the longest wait of an order that is not placed.
const MAX_STEP_BACKOFF: Millis = Millis::seconds(60);

/// An ACME account, identified by the URL of its directory.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Account {
    #[wire(1)]
    pub directory: Arc<str>,
    /// The contact address, or empty.
    #[wire(2)]
    pub email: String,
    /// The CA certificates (DER) that verify the ACME server. If empty, the system's are used.
    #[wire(3)]
    pub roots: Vec<Arc<[u8]>>,
    /// The account URL and key, encrypted with the cluster key; `None` until it is registered.
    #[wire(4)]
    pub sealed: Option<Arc<[u8]>>,
    /// The log index of the last change of its settings.
    #[wire(5)]
    pub revision: u64,
    /// The start of the current rate limit window.
    #[wire(6)]
    pub window: Time,
    #[wire(7)]
    pub orders_in_window: u32,
}

/// The ACME settings and progress of a certificate.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Managed {
    /// The directory URL of its account.
    #[wire(1)]
    pub directory: Arc<str>,
    /// The hosts to order. If empty, the domains of the environments that use the certificate.
    #[wire(2)]
    pub domains: BTreeSet<String>,
    #[wire(3)]
    pub method: Method,
    /// The current content was uploaded or came from another directory, so an order is due now.
    #[wire(9)]
    pub needs_reissue: bool,
    /// The number of failed orders since the last certificate that covered all hosts.
    #[wire(4)]
    pub failures: u32,
    /// The hosts whose last validation failed.
    #[wire(8)]
    pub refused: BTreeSet<String>,
    /// The last error; empty after a success.
    #[wire(5)]
    pub problem: String,
    /// The earliest start of the next order.
    #[wire(6)]
    pub not_before: Time,
    #[wire(7)]
    pub order: Option<Order>,
    /// What the ACME server suggests for the current certificate. Always `None` at format level 1.
    #[wire(10)]
    pub renewal_window: Option<RenewalWindow>,
}

/// The ACME challenge type.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Wire)]
pub enum Method {
    /// `http-01` on port 80 (RFC 8555, 8.3).
    #[default]
    #[wire(1)]
    Http,
    /// `tls-alpn-01` on port 443 (RFC 8737).
    #[wire(2)]
    TlsAlpn,
}

/// An order in progress.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Order {
    /// The log index at which it began.
    #[wire(1)]
    pub id: u64,
    #[wire(2)]
    pub began: Time,
    #[wire(3)]
    pub names: BTreeSet<String>,
    /// `None` until the leader has placed it.
    #[wire(4)]
    pub placed: Option<AcceptedOrder>,
}

/// An order that the ACME server has accepted.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct AcceptedOrder {
    /// The order URL.
    #[wire(1)]
    pub url: String,
    /// The key of the new certificate, encrypted with the cluster key.
    #[wire(2)]
    pub sealed_key: Arc<[u8]>,
    /// The responses that ingresses serve. Hosts with a valid authorization need none.
    #[wire(3)]
    pub challenges: Vec<ChallengeResponse>,
    /// The route version that added the challenge responses.
    #[wire(4)]
    pub route_version: u64,
    /// Every live ingress has the responses, so the ACME server may validate them.
    #[wire(5)]
    pub ready: bool,
}

/// The response to the challenge for one host.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct ChallengeResponse {
    #[wire(1)]
    pub host: String,
    #[wire(2)]
    pub token: String,
    /// The token and the thumbprint of the account key. It is public.
    #[wire(3)]
    pub key_authorization: String,
}

/// The progress of an ACME certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// No environment with a custom domain uses the certificate.
    NoDomains,
    /// The next order begins at this time, or later if too many orders are in progress.
    Due(Time),
    /// The leader is placing the order.
    Placing,
    /// The ingresses are receiving the challenge responses.
    PublishingChallenges,
    /// The ACME server is validating the challenges.
    Validating,
}

impl Method {
    /// Returns the name in RFC 8555 or RFC 8737.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Http => "http-01",
            Self::TlsAlpn => "tls-alpn-01",
        }
    }
}

impl Order {
    /// How long to wait before the current step is repeated after `failures` temporary errors; `None` if the
    /// order fails instead. A placed order may already be issued, so it is retried until its deadline.
    #[must_use]
    pub fn retry_delay(&self, failures: u32, retry_after: Millis, now: Time) -> Option<Millis> {
        let backoff = Millis::seconds(2_u64.saturating_pow(failures.saturating_sub(1)));
        let delay = backoff.min(MAX_STEP_BACKOFF).max(retry_after);
        let retries =
            self.placed.is_some() || (failures < PLACING_ATTEMPTS && delay <= MAX_STEP_BACKOFF);
        (retries && now.plus(delay) < self.began.plus(ORDER_TIMEOUT)).then_some(delay)
    }
}

impl Managed {
    /// Returns when the current content must be replaced.
    fn replace_at(&self, certificate: &Certificate, issued: &Issued) -> Time {
        match (self.needs_reissue, self.renewal_window) {
            (true, _) => Time::default(),
            (false, Some(window)) => window.renewal(certificate, issued),
            (false, None) => renewal(&certificate.name, issued, certificate.uploaded),
        }
    }

    /// Returns when the next order may begin after `failures` consecutive failures, the last `at`
    /// this time.
    #[must_use]
    pub fn retry_at(name: &str, failures: u32, at: Time) -> Time {
        let last = RETRY_DELAYS.len() - 1;
        let step = usize::try_from(failures.saturating_sub(1)).map_or(last, |n| n.min(last));
        let delay = RETRY_DELAYS[step];
        at.plus(delay)
            .plus(jitter_within(name, at, Millis(delay.0 / 4)))
    }
}

/// Returns when a certificate is renewed: after two thirds of its lifetime, plus a jitter of up to
/// 1/24 of the lifetime. A certificate that was already old when it was stored is kept for half of
/// its remaining time; otherwise it would be ordered again immediately.
#[must_use]
pub fn renewal(name: &str, issued: &Issued, stored: Time) -> Time {
    let ends = issued.ends();
    let life = ends.since(issued.begins);
    let two_thirds = Millis(life.0 / 3 * 2);
    let jitter = jitter_within(name, issued.begins, Millis(life.0 / 24));
    let regular = issued.begins.plus(two_thirds).plus(jitter);
    regular.max(stored.plus(Millis(ends.since(stored).0 / 2)))
}

/// Returns a deterministic jitter below `width`, derived from `name` and `time` with 64-bit FNV-1a.
fn jitter_within(name: &str, time: Time, width: Millis) -> Millis {
    const BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0000_0100_0000_01b3;
    let bytes = name.bytes().chain(time.0.to_le_bytes());
    let hash = bytes.fold(BASIS, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(PRIME)
    });
    // The low bits of FNV are poorly distributed.
    Millis((hash >> 16) % width.0.max(1))
}

/// Returns as many of `names` as fit in one certificate. Hosts that are already covered come first,
/// so that a new host never displaces one.
fn names_that_fit(names: BTreeSet<&String>, issued: Option<&Issued>) -> BTreeSet<String> {
    let has = |name: &&String| issued.is_some_and(|issued| issued.covers(name));
    let (old, new): (Vec<_>, Vec<_>) = names.into_iter().partition(has);
    let all = old.into_iter().chain(new);
    all.take(MAX_NAMES).cloned().collect()
}

impl Account {
    /// Returns when the rate limit allows another order.
    #[must_use]
    pub fn next_order_allowed_at(&self) -> Time {
        match self.orders_in_window < ORDERS_PER_WINDOW {
            true => Time::default(),
            false => self.window.plus(WINDOW),
        }
    }
}

impl State {
    /// Returns the ACME certificates with their ACME state.
    pub fn managed(&self) -> impl Iterator<Item = (&Certificate, &Managed)> {
        let all = self.certificates.values();
        all.filter_map(|one| one.managed.as_deref().map(|managed| (one, managed)))
    }

    /// Returns the orders in progress.
    pub fn orders(&self) -> impl Iterator<Item = (&Certificate, &Managed, &Order)> {
        self.managed()
            .filter_map(|(one, managed)| managed.order.as_ref().map(|order| (one, managed, order)))
    }

    /// Returns the challenge responses that ingresses must serve.
    pub fn challenge_responses(&self) -> impl Iterator<Item = (Method, &ChallengeResponse)> {
        self.orders().flat_map(|(_, managed, order)| {
            let challenges = order.placed.iter().flat_map(|placed| &placed.challenges);
            challenges.map(|challenge| (managed.method, challenge))
        })
    }

    /// Returns the hosts that a certificate must cover, at most [`MAX_NAMES`]: the configured ones,
    /// or else the domains of the active releases of its environments. Wildcards are excluded
    /// because they need a DNS challenge.
    #[must_use]
    pub fn wanted_names<'a>(
        &'a self,
        certificate: &Certificate,
        served: impl Iterator<Item = &'a Environment>,
    ) -> BTreeSet<String> {
        let named = certificate.managed.as_deref().map(|m| &m.domains);
        if let Some(named) = named.filter(|named| !named.is_empty()) {
            return named.clone();
        }
        names_that_fit(self.active_domains(served), certificate.issued.as_deref())
    }

    /// Returns the last error of a certificate, or a warning if its environments have more domains
    /// than fit. Empty if there is no problem.
    #[must_use]
    pub fn problem_of(&self, certificate: &Certificate) -> String {
        let Some(managed) = certificate.managed.as_deref() else {
            return String::new();
        };
        if !managed.problem.is_empty() || !managed.domains.is_empty() {
            return managed.problem.clone();
        }
        let domains = self.active_domains(self.served_by(&certificate.name));
        match domains.len().saturating_sub(MAX_NAMES) {
            0 => String::new(),
            more => format!(
                "a certificate names at most {MAX_NAMES} hosts: {more} more domains use the self-signed certificate"
            ),
        }
    }

    /// Returns the domains of the active releases, without wildcards.
    fn active_domains<'a>(
        &'a self,
        served: impl Iterator<Item = &'a Environment>,
    ) -> BTreeSet<&'a String> {
        let active = served.flat_map(|environment| {
            let of_active = |release| environment.active.as_ref() == Some(release);
            self.loaded_in(&environment.key)
                .filter(move |(key, _)| of_active(&key.release))
        });
        let services = active.flat_map(|(_, loaded)| loaded.manifest.services.values());
        let domains = services
            .filter(|service| service.public())
            .flat_map(|service| &service.domains);
        domains.filter(|d| !d.starts_with("*.")).collect()
    }

    /// Returns the hosts for the next order. Hosts that failed validation are left out if they
    /// would block the certificate for the others. A host that is already covered is kept until the
    /// certificate is about to expire, because its failure may be temporary.
    #[must_use]
    pub(crate) fn names_to_order(&self, certificate: &Certificate) -> BTreeSet<String> {
        let Some(managed) = certificate.managed.as_deref() else {
            return BTreeSet::new();
        };
        let wanted = self.wanted_names(certificate, self.served_by(&certificate.name));
        let valid = &wanted - &managed.refused;
        if valid.is_empty() {
            return wanted;
        }
        let Some(issued) = &certificate.issued else {
            return valid;
        };
        let covers_all = |hosts: &BTreeSet<String>| hosts.iter().all(|host| issued.covers(host));
        let renews = managed.replace_at(certificate, issued) <= self.now;
        let blocks_others = renews || !covers_all(&valid);
        let drops_covered_host = wanted
            .intersection(&managed.refused)
            .any(|host| issued.covers(host));
        match blocks_others && (!drops_covered_host || issued.expires_soon(self.now)) {
            true => valid,
            false => wanted,
        }
    }

    /// Returns when the next order is due; `None` if one is in progress or there is nothing to
    /// order.
    #[must_use]
    pub fn order_due(&self, certificate: &Certificate) -> Option<Time> {
        self.order_due_for(certificate, self.served_by(&certificate.name))
    }

    /// Like [`Self::order_due`], for a caller that already has the certificate's environments.
    pub(crate) fn order_due_for<'a>(
        &'a self,
        certificate: &Certificate,
        served: impl Iterator<Item = &'a Environment>,
    ) -> Option<Time> {
        let managed = certificate.managed.as_deref()?;
        if managed.order.is_some() {
            return None;
        }
        let wanted = self.wanted_names(certificate, served);
        if wanted.is_empty() {
            return None;
        }
        let account = self.accounts.get(&managed.directory)?;
        let covered = |issued: &&Arc<Issued>| wanted.iter().all(|name| issued.covers(name));
        let needed = certificate
            .issued
            .as_ref()
            .filter(covered)
            .map_or(Time::default(), |issued| {
                managed.replace_at(certificate, issued)
            });
        Some(
            needed
                .max(managed.not_before)
                .max(account.next_order_allowed_at()),
        )
    }

    /// Returns the progress of an ACME certificate; `None` for an uploaded one.
    #[must_use]
    pub fn progress(&self, certificate: &Certificate) -> Option<Progress> {
        let managed = certificate.managed.as_deref()?;
        Some(match &managed.order {
            None => self
                .order_due(certificate)
                .map_or(Progress::NoDomains, Progress::Due),
            Some(Order { placed: None, .. }) => Progress::Placing,
            Some(Order {
                placed: Some(placed),
                ..
            }) => match placed.ready {
                true => Progress::Validating,
                false => Progress::PublishingChallenges,
            },
        })
    }
}

#[cfg(test)]
mod tests;
