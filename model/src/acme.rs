//! Certificates that an authority gives to whoever answers for the hosts (ACME, RFC 8555): which
//! are ordered, how far an order is, when the next one is due.
//!
//! An order is placed and watched by the leader, and each step of it is committed before the next
//! is taken, so that whoever leads next goes on where the last one stood. What the authority asks the
//! hosts for is part of the route table: any ingress answers.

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

/// Where certificates come from unless somebody says otherwise: Let's Encrypt.
pub const PUBLIC_DIRECTORY: &str = "https://acme-v02.api.letsencrypt.org/directory";

/// Authorities a cluster has accounts with.
pub const MAX_ACCOUNTS: usize = 20;

/// Hosts of one certificate: what Let's Encrypt takes.
pub const MAX_NAMES: usize = 100;

/// Bytes of the certificates that an authority's own server is believed by.
pub const MAX_ROOTS_BYTES: usize = 32 << 10;

/// Orders under way at once. Hundreds of certificates that fall due together come one after the
/// other, and no authority sees more of us than it would of a person in a hurry.
pub const MAX_CONCURRENT_ORDERS: usize = 4;

/// Orders an account begins in a window of three hours. Let's Encrypt allows 300 in any three hours;
/// two windows that touch have 280 together.
pub const ORDERS_PER_WINDOW: u32 = 140;
pub const WINDOW: Millis = Millis::seconds(3 * 3_600);

/// An order that has not ended by then is given up: authorities forget theirs after hours or days,
/// and nobody should wait for one to see that something is wrong.
pub const ORDER_TIMEOUT: Millis = Millis::seconds(3_600);

/// Rests after failures, the last one for all that follow. Let's Encrypt allows five failed
/// validations of a host an hour: three of ours, and then ever fewer.
pub const RETRY_DELAYS: [Millis; 6] = [
    Millis::seconds(5 * 60),
    Millis::seconds(15 * 60),
    Millis::seconds(45 * 60),
    Millis::seconds(2 * 3_600),
    Millis::seconds(6 * 3_600),
    Millis::seconds(12 * 3_600),
];

/// An authority may ask for more than that, but not to be forgotten.
pub const MAX_RETRY_AFTER: Millis = Millis::seconds(7 * 86_400);

/// Attempts to place an order. After them it fails, so that the operator sees the error.
const PLACING_ATTEMPTS: u32 = 5;

/// The longest backoff between two attempts at a step, and the longest wait of an order that is not placed.
const MAX_STEP_BACKOFF: Millis = Millis::seconds(60);

/// An account with an authority, by the address of its directory.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Account {
    #[wire(1)]
    pub directory: Arc<str>,
    /// Whom the authority may write to; empty for nobody.
    #[wire(2)]
    pub email: String,
    /// DER of what the authority's server is believed by; none: what the system believes.
    #[wire(3)]
    pub roots: Vec<Arc<[u8]>>,
    /// Its address and key, sealed by the cluster's key; `None` until it is made.
    #[wire(4)]
    pub sealed: Option<Arc<[u8]>>,
    /// Log index at which it was last said how it shall be.
    #[wire(5)]
    pub revision: u64,
    /// When the present window began.
    #[wire(6)]
    pub window: Time,
    /// Orders begun in it.
    #[wire(7)]
    pub orders_in_window: u32,
}

/// What a certificate has beside its content when an authority gives it.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Managed {
    /// That of the account.
    #[wire(1)]
    pub directory: Arc<str>,
    /// Hosts it shall be for; none: the domains of the environments that have it.
    #[wire(2)]
    pub domains: BTreeSet<String>,
    #[wire(3)]
    pub method: Method,
    /// What it shows came from somebody else: the next order is due at once, not when that ends.
    #[wire(9)]
    pub needs_reissue: bool,
    /// Orders that failed since there was a certificate for all hosts.
    #[wire(4)]
    pub failures: u32,
    /// Hosts that the authority did not believe to be ours when it was last asked about them.
    #[wire(8)]
    pub refused: BTreeSet<String>,
    /// What went wrong last; empty after a success.
    #[wire(5)]
    pub problem: String,
    /// No order begins before.
    #[wire(6)]
    pub not_before: Time,
    #[wire(7)]
    pub order: Option<Order>,
    /// What the ACME server suggests for the current certificate. Always `None` at format level 1.
    #[wire(10)]
    pub renewal_window: Option<RenewalWindow>,
}

/// How it is shown that a host is ours.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Wire)]
pub enum Method {
    /// A page on port 80 (RFC 8555, 8.3).
    #[default]
    #[wire(1)]
    Http,
    /// A certificate on port 443 (RFC 8737).
    #[wire(2)]
    TlsAlpn,
}

/// An order under way.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Order {
    /// The log index it began with.
    #[wire(1)]
    pub id: u64,
    #[wire(2)]
    pub began: Time,
    #[wire(3)]
    pub names: BTreeSet<String>,
    /// `None`: the leader has yet to place it.
    #[wire(4)]
    pub placed: Option<AcceptedOrder>,
}

/// An order that the authority knows.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct AcceptedOrder {
    /// What the authority calls it.
    #[wire(1)]
    pub url: String,
    /// Of the certificate to be; sealed by the cluster's key.
    #[wire(2)]
    pub sealed_key: Arc<[u8]>,
    /// What ingresses answer. None where the authority still believes us.
    #[wire(3)]
    pub challenges: Vec<ChallengeResponse>,
    /// The generation of the route table that brought the answers.
    #[wire(4)]
    pub route_version: u64,
    /// Every live ingress has the answers: the authority may look.
    #[wire(5)]
    pub ready: bool,
}

/// What the authority is answered at a host.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct ChallengeResponse {
    #[wire(1)]
    pub host: String,
    #[wire(2)]
    pub token: String,
    /// The token and a digest of the account's key. No secret: it is answered to whoever asks.
    #[wire(3)]
    pub key_authorization: String,
}

/// How far it is with a certificate that an authority gives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// No environment has it, or none that has it has a domain of its own.
    NoDomains,
    /// The next order begins then, or as soon as there is room for it.
    Due(Time),
    /// The leader places it with the authority.
    Placing,
    /// Ingresses learn the answers.
    PublishingChallenges,
    /// The authority looks.
    Validating,
}

impl Method {
    /// The word of RFC 8555 and 8737.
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
    /// When what a certificate shows shall be replaced.
    fn replaces(&self, certificate: &Certificate, issued: &Issued) -> Time {
        match (self.needs_reissue, self.renewal_window) {
            (true, _) => Time::default(),
            (false, Some(window)) => window.renewal(certificate, issued),
            (false, None) => renewal(&certificate.name, issued, certificate.uploaded),
        }
    }

    /// When the next order may begin after one that failed `at`, with `failures` in a row.
    #[must_use]
    pub fn retry_at(name: &str, failures: u32, at: Time) -> Time {
        let last = RETRY_DELAYS.len() - 1;
        let step = usize::try_from(failures.saturating_sub(1)).map_or(last, |n| n.min(last));
        let rest = RETRY_DELAYS[step];
        at.plus(rest).plus(spread(name, at, Millis(rest.0 / 4)))
    }
}

/// When a certificate shall be replaced: when two thirds of its life are over, and up to a 24th of it
/// later, so that what was issued together is not renewed together. One that had lived for long when
/// it came is kept for half of what was left of it, or it would be ordered again at once.
#[must_use]
pub fn renewal(name: &str, issued: &Issued, came: Time) -> Time {
    let ends = issued.ends();
    let life = ends.since(issued.begins);
    let two_thirds = Millis(life.0 / 3 * 2);
    let jitter = spread(name, issued.begins, Millis(life.0 / 24));
    let regular = issued.begins.plus(two_thirds).plus(jitter);
    regular.max(came.plus(Millis(ends.since(came).0 / 2)))
}

/// A part of `width`, the same for the same name and time wherever it is asked: FNV-1a, 64 bits.
fn spread(name: &str, time: Time, width: Millis) -> Millis {
    const BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0000_0100_0000_01b3;
    let bytes = name.bytes().chain(time.0.to_le_bytes());
    let hash = bytes.fold(BASIS, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(PRIME)
    });
    // The low bits of FNV are its weak ones.
    Millis((hash >> 16) % width.0.max(1))
}

/// As many of `names` as one certificate takes; first those that it has now, so that no newcomer takes the place
/// of one.
fn fitting(names: BTreeSet<&String>, issued: Option<&Issued>) -> BTreeSet<String> {
    let has = |name: &&String| issued.is_some_and(|issued| issued.covers(name));
    let (old, new): (Vec<_>, Vec<_>) = names.into_iter().partition(has);
    let all = old.into_iter().chain(new);
    all.take(MAX_NAMES).cloned().collect()
}

impl Account {
    /// When it may begin another order.
    #[must_use]
    pub fn next_order_allowed_at(&self) -> Time {
        match self.orders_in_window < ORDERS_PER_WINDOW {
            true => Time::default(),
            false => self.window.plus(WINDOW),
        }
    }
}

impl State {
    /// Certificates that an authority gives, with what is known of that.
    pub fn managed(&self) -> impl Iterator<Item = (&Certificate, &Managed)> {
        let all = self.certificates.values();
        all.filter_map(|one| one.managed.as_deref().map(|managed| (one, managed)))
    }

    /// Orders under way.
    pub fn orders(&self) -> impl Iterator<Item = (&Certificate, &Managed, &Order)> {
        self.managed()
            .filter_map(|(one, managed)| managed.order.as_ref().map(|order| (one, managed, order)))
    }

    /// What ingresses answer to authorities.
    pub fn challenge_responses(&self) -> impl Iterator<Item = (Method, &ChallengeResponse)> {
        self.orders().flat_map(|(_, managed, order)| {
            let answers = order.placed.iter().flat_map(|placed| &placed.challenges);
            answers.map(|answer| (managed.method, answer))
        })
    }

    /// The hosts that a certificate shall be for: those that were named, else the domains at which
    /// active releases of its environments answer. Wildcards are none of them: an authority asks
    /// the name service for those. At most [`MAX_NAMES`].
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
        fitting(self.answered_names(served), certificate.issued.as_deref())
    }

    /// What is wrong with a certificate: what went wrong last, else that it has no place for some of the domains of
    /// its environments. Empty if nothing is.
    #[must_use]
    pub fn problem_of(&self, certificate: &Certificate) -> String {
        let Some(managed) = certificate.managed.as_deref() else {
            return String::new();
        };
        if !managed.problem.is_empty() || !managed.domains.is_empty() {
            return managed.problem.clone();
        }
        let answered = self.answered_names(self.served_by(&certificate.name));
        match answered.len().saturating_sub(MAX_NAMES) {
            0 => String::new(),
            more => format!(
                "a certificate names at most {MAX_NAMES} hosts: {more} more domains show the cluster's own"
            ),
        }
    }

    /// Domains without wildcards at which active releases answer.
    fn answered_names<'a>(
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

    /// The hosts that the next order is for: those that are wanted, unless some of them would wait for others in
    /// vain. A host that leads elsewhere is not to keep its neighbours from a certificate; but none that has one
    /// loses it for a bad hour.
    #[must_use]
    pub(crate) fn names_to_order(&self, certificate: &Certificate) -> BTreeSet<String> {
        let Some(managed) = certificate.managed.as_deref() else {
            return BTreeSet::new();
        };
        let wanted = self.wanted_names(certificate, self.served_by(&certificate.name));
        let believed = &wanted - &managed.refused;
        if believed.is_empty() {
            return wanted;
        }
        let Some(issued) = &certificate.issued else {
            return believed;
        };
        let covers_all = |hosts: &BTreeSet<String>| hosts.iter().all(|host| issued.covers(host));
        let renews = managed.replaces(certificate, issued) <= self.now;
        let some_wait = renews || !covers_all(&believed);
        let some_lose = wanted
            .intersection(&managed.refused)
            .any(|host| issued.covers(host));
        match some_wait && (!some_lose || issued.expires_soon(self.now)) {
            true => believed,
            false => wanted,
        }
    }

    /// When the next order for a certificate is due; `None` while one is under way, or there is
    /// nothing to order.
    #[must_use]
    pub fn order_due(&self, certificate: &Certificate) -> Option<Time> {
        self.order_due_for(certificate, self.served_by(&certificate.name))
    }

    /// The same for who has found out already which environments have it.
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
                managed.replaces(certificate, issued)
            });
        Some(
            needed
                .max(managed.not_before)
                .max(account.next_order_allowed_at()),
        )
    }

    /// How far it is with a certificate; `None` for one that somebody brought.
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
