//! Certificates issued through ACME (RFC 8555): accounts, orders and the renewal schedule.
//!
//! The leader runs each order and commits every step before it takes the next one, so a new leader
//! can continue the order. Challenge responses are part of the route table, so any ingress can
//! serve them.

pub mod dns;
pub mod renewal_info;
mod schedule;

use std::{collections::BTreeSet, sync::Arc};

use fleet_wire::Wire;

use self::renewal_info::RenewalWindow;
pub(crate) use self::schedule::names_that_fit;
pub use self::schedule::renewal;
use crate::{Time, time::Millis};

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

/// Let's Encrypt issues this many new certificates in a [`WEEK`] for one registered domain.
pub const WEEKLY_LIMIT: usize = 50;
pub const WEEK: Millis = Millis::seconds(7 * 86_400);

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

/// The number of attempts to place an order, that is, to create it at the ACME server. After the
/// last one the order fails, so that the operator sees the error.
const PLACING_ATTEMPTS: u32 = 5;

/// The longest backoff between two attempts at one step of an order. An order that is not placed
/// yet fails if the server asks for a longer wait.
const MAX_STEP_BACKOFF: Millis = Millis::seconds(60);

/// An ACME account, identified by the URL of its directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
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
    pub sealed_credentials: Option<Arc<[u8]>>,
    /// The log index of the last change of its settings.
    #[wire(5)]
    pub revision: u64,
    /// The start of the current rate limit window.
    #[wire(6)]
    pub window_start: Time,
    #[wire(7)]
    pub orders_in_window: u32,
}

/// The ACME settings and progress of a certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct AcmeState {
    /// The directory URL of its account.
    #[wire(1)]
    pub directory: Arc<str>,
    /// The hosts to order. If empty, the domains of the environments that use the certificate.
    #[wire(2)]
    pub domains: BTreeSet<String>,
    #[wire(3)]
    pub method: Method,
    /// The current certificate was uploaded or came from a different ACME server, so an order is
    /// due now.
    #[wire(9)]
    pub needs_reissue: bool,
    /// The number of failed orders since the last certificate that covered all hosts.
    #[wire(4)]
    pub failures: u32,
    /// The hosts whose last validation failed.
    #[wire(8)]
    pub failed_hosts: BTreeSet<String>,
    /// The last error; empty after a success.
    #[wire(5)]
    pub problem: String,
    /// The earliest start of the next order.
    #[wire(6)]
    pub not_before: Time,
    #[wire(7)]
    pub order: Option<Order>,
    /// The renewal time that the ACME server suggests for the current certificate. Always `None` at
    /// format level 1.
    #[wire(10)]
    pub renewal_window: Option<RenewalWindow>,
    #[wire(3600)]
    pub dns: Option<dns::Provider>,
    /// It was ordered for an added domain or a generated host, and is removed with it.
    #[wire(3601)]
    pub automatic: bool,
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
    /// DNS-01: a TXT record. Only this method can prove a wildcard.
    #[wire(3)]
    Dns,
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
    /// `None` until the leader has placed the order, that is, the ACME server has accepted it.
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
    /// The version of the route table that added the challenge responses.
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
            Self::Dns => "dns-01",
        }
    }
}

impl Order {
    /// Returns the names to request. Let's Encrypt refuses a host that a wildcard of the same order
    /// covers.
    pub fn identifiers(&self) -> impl Iterator<Item = &String> {
        self.names.iter().filter(|name| {
            name.split_once('.').is_none_or(|(label, parent)| {
                label == "*" || !self.names.contains(&format!("*.{parent}"))
            })
        })
    }

    /// How long to wait before the current step is repeated after `failures` temporary errors;
    /// `None` if the order fails instead. A placed order is retried until its deadline, because the
    /// server may already have issued the certificate. `retry_after` is the wait that the server
    /// asked for.
    #[must_use]
    pub fn retry_delay(&self, failures: u32, retry_after: Millis, now: Time) -> Option<Millis> {
        let backoff = Millis::seconds(2_u64.saturating_pow(failures.saturating_sub(1)));
        let delay = backoff.min(MAX_STEP_BACKOFF).max(retry_after);
        let retries =
            self.placed.is_some() || (failures < PLACING_ATTEMPTS && delay <= MAX_STEP_BACKOFF);
        (retries && now.plus(delay) < self.began.plus(ORDER_TIMEOUT)).then_some(delay)
    }
}

impl AcmeState {
    /// Whether its server is one for tests, whose certificates browsers do not trust.
    #[must_use]
    pub fn is_trial(&self) -> bool {
        self.directory.contains("staging")
    }

    /// Returns when the next order may begin after `failures` consecutive failures. `at` is the
    /// time of the last failure. The certificate's `name` only seeds the jitter, which adds up to a
    /// quarter of the delay.
    #[must_use]
    pub fn retry_at(name: &str, failures: u32, at: Time) -> Time {
        let last = RETRY_DELAYS.len() - 1;
        let step = usize::try_from(failures.saturating_sub(1)).map_or(last, |n| n.min(last));
        let delay = RETRY_DELAYS[step];
        at.plus(delay)
            .plus(jitter_within(name, at, Millis(delay.0 / 4)))
    }
}

/// Returns a deterministic jitter below `width`, derived from `name` and `time` with 64-bit FNV-1a.
fn jitter_within(name: &str, time: Time, width: Millis) -> Millis {
    const BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0000_0100_0000_01b3;
    let bytes = name.bytes().chain(time.0.to_le_bytes());
    let hash = bytes.fold(BASIS, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(PRIME)
    });
    // Discards the low bits, which FNV distributes poorly.
    Millis((hash >> 16) % width.0.max(1))
}

impl Account {
    /// Returns when the rate limit allows another order.
    #[must_use]
    pub fn next_order_allowed_at(&self) -> Time {
        match self.orders_in_window < ORDERS_PER_WINDOW {
            true => Time::default(),
            false => self.window_start.plus(WINDOW),
        }
    }
}

#[cfg(test)]
mod tests;
