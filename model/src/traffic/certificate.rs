//! The TLS certificates and session ticket keys of the ingress. The API parses certificates; the
//! model only compares times and names.
//!
//! All private keys are encrypted with the cluster key; see [`crate::cluster::trust`].

pub mod acme;

use std::sync::Arc;

use fleet_wire::Wire;

pub use crate::builtin::SELF_SIGNED;
use crate::{Time, time::Millis, traffic::certificate::acme::AcmeState};

/// The maximum number of certificates. Each has 2 to 6 KiB, and an ingress without a route table
/// receives all of them in one message.
pub const MAX_CERTIFICATES: usize = 1_000;

/// The maximum size of a chain with its key: four times a long chain of large RSA certificates.
pub const MAX_CHAIN_BYTES: usize = 32 << 10;

/// The days before expiry at which a warning event is recorded.
pub const WARNING_DAYS: [u32; 4] = [30, 7, 1, 0];

const DAY: Millis = Millis::seconds(86_400);

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Certificate {
    #[wire(1)]
    pub name: Arc<str>,
    #[wire(2)]
    pub created: Time,
    /// When `issued` was last stored.
    #[wire(400)]
    pub uploaded: Time,
    /// The version of the route table that added the current `issued`.
    #[wire(401)]
    pub route_version: u64,
    /// `None` until the leader or the ACME server has issued it.
    #[wire(402)]
    pub issued: Option<Arc<IssuedCertificate>>,
    /// The last of [`WARNING_DAYS`] for which a warning was recorded since `issued` last changed.
    #[wire(403)]
    pub last_warning_days: Option<u32>,
    /// `Some` if it is obtained through ACME.
    #[wire(420)]
    pub managed: Option<Arc<AcmeState>>,
}

/// The content of a certificate, with its key.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct IssuedCertificate {
    /// The chain in DER, leaf first.
    #[wire(1)]
    pub chain: Vec<Arc<[u8]>>,
    /// The private key, encrypted with the cluster key.
    #[wire(2)]
    pub sealed_key: Arc<[u8]>,
    /// The common name of the subject, or empty.
    #[wire(3)]
    pub common_name: String,
    #[wire(4)]
    pub organization: String,
    /// The host names, in lower case. The first label may be `*`.
    #[wire(5)]
    pub names: Vec<String>,
    #[wire(6)]
    pub begins: Time,
    #[wire(7)]
    pub expires: Time,
    /// The earliest expiry of the intermediate certificates; `None` if there are none.
    #[wire(8)]
    pub chain_expires: Option<Time>,
}

/// The TLS state that ingresses need in addition to certificates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Tls {
    /// The version of the route table that last changed a certificate or ticket key.
    #[wire(1)]
    pub route_version: u64,
    #[wire(flatten)]
    pub tickets: Tickets,
}

/// The session ticket keys, oldest first: previous, current and next.
///
/// The current key encrypts new tickets. The next key is distributed a full period before its use,
/// so an ingress that rotates first issues no ticket that the others cannot decrypt. The previous
/// key decrypts tickets issued just before the rotation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Tickets {
    #[wire(2)]
    pub keys: Vec<TicketKey>,
}

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct TicketKey {
    /// The log index at which it was added.
    #[wire(1)]
    pub id: u64,
    /// Encrypted with the cluster key.
    #[wire(2)]
    pub sealed: Arc<[u8]>,
    #[wire(3)]
    pub created: Time,
}

/// The number of ticket keys: previous, current and next.
pub const TICKET_KEYS: usize = 3;

/// How long one key encrypts tickets. The period is short, because a stolen key decrypts the TLS
/// 1.2 sessions resumed with it. An expired ticket only costs the client a full handshake.
pub const TICKET_PERIOD: Millis = Millis::seconds(12 * 3_600);

impl Tickets {
    /// Returns when the next key is due. The first two are due immediately.
    #[must_use]
    pub fn next_rotation_at(&self) -> Time {
        match self.keys.as_slice() {
            [.., newest] if self.keys.len() >= 2 => newest.created.plus(TICKET_PERIOD),
            _ => Time::default(),
        }
    }

    /// Returns the key that encrypts new tickets.
    #[must_use]
    pub fn current(&self) -> Option<&TicketKey> {
        let before_next = self.keys.len().saturating_sub(2);
        self.keys.get(before_next)
    }
}

impl IssuedCertificate {
    /// Returns the earliest expiry in the chain.
    #[must_use]
    pub fn earliest_expiry(&self) -> Time {
        let chain = self.chain_expires.unwrap_or(self.expires);
        self.expires.min(chain)
    }

    /// Whether the last ninth of its lifetime has begun (10 days of 90).
    #[must_use]
    pub fn expires_soon(&self, now: Time) -> bool {
        let lifetime = self.earliest_expiry().since(self.begins);
        self.earliest_expiry().since(now).0 <= lifetime.0 / 9
    }

    /// Whether it is valid for `host`. A `*` matches one label.
    #[must_use]
    pub fn covers(&self, host: &str) -> bool {
        let parent = host.split_once('.').map(|(_, parent)| parent);
        self.names.iter().any(|name| match name.strip_prefix("*.") {
            Some(rest) => parent == Some(rest),
            None => name == host,
        })
    }

    /// Returns the size of the chain and the key, in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        let chain: usize = self.chain.iter().map(|der| der.len()).sum();
        chain + self.sealed_key.len()
    }
}

impl Certificate {
    /// Returns a certificate that is not issued yet.
    pub(crate) fn new(name: Arc<str>, now: Time, route_version: u64) -> Self {
        Self {
            name,
            created: now,
            uploaded: now,
            route_version,
            issued: None,
            last_warning_days: None,
            managed: None,
        }
    }

    /// Returns the warning that is due at `now`: the smallest of [`WARNING_DAYS`] that is reached,
    /// unless it was already recorded.
    #[must_use]
    pub fn warning(&self, now: Time) -> Option<u32> {
        let ends = self.issued.as_ref()?.earliest_expiry();
        let reached = |days: &&u32| ends <= now.plus(days_to_millis(**days));
        let threshold = *WARNING_DAYS.iter().rev().find(reached)?;
        self.last_warning_days
            .is_none_or(|last_warning| threshold < last_warning)
            .then_some(threshold)
    }

    /// Returns when the next warning will be due.
    #[must_use]
    pub fn next_warning(&self, now: Time) -> Option<Time> {
        let ends = self.issued.as_ref()?.earliest_expiry();
        WARNING_DAYS
            .iter()
            .map(|days| ends.minus(days_to_millis(*days)))
            .find(|at| *at > now)
    }
}

/// Returns the days from `now` to `end`, rounded up. After `end`, returns the whole days since then
/// as a negative number.
#[must_use]
pub fn days_until(end: Time, now: Time) -> i64 {
    let days = |days: u64| i64::try_from(days).unwrap_or(i64::MAX);
    match end >= now {
        true => days(end.since(now).0.div_ceil(DAY.0)),
        false => -days(now.since(end).0 / DAY.0),
    }
}

const fn days_to_millis(days: u32) -> Millis {
    Millis(DAY.0 * days as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn issued(names: &[&str], expires: u64, chain_expires: Option<u64>) -> IssuedCertificate {
        IssuedCertificate {
            chain: vec![[1].into()],
            sealed_key: [2].into(),
            common_name: String::new(),
            organization: String::new(),
            names: names.iter().map(ToString::to_string).collect(),
            begins: Time(0),
            expires: Time(expires),
            chain_expires: chain_expires.map(Time),
        }
    }

    fn certificate(ends_on_day: u64, last_warning_days: Option<u32>) -> Certificate {
        Certificate {
            name: "shop".into(),
            created: Time(0),
            uploaded: Time(0),
            route_version: 1,
            issued: Some(Arc::new(issued(&[], ends_on_day * DAY.0, None))),
            last_warning_days,
            managed: None,
        }
    }

    #[test]
    fn a_wildcard_is_one_label() {
        let issued = issued(&["shop.test", "*.shop.test"], 9, None);
        for (host, covered) in [
            ("shop.test", true),
            ("www.shop.test", true),
            ("a.www.shop.test", false),
            ("othershop.test", false),
            ("test", false),
        ] {
            assert_eq!(issued.covers(host), covered, "{host}");
        }
    }

    #[test]
    fn a_chain_expires_with_its_earliest_certificate() {
        assert_eq!(issued(&[], 9, None).earliest_expiry(), Time(9));
        assert_eq!(issued(&[], 9, Some(7)).earliest_expiry(), Time(7));
        assert_eq!(issued(&[], 9, Some(70)).earliest_expiry(), Time(9));
    }

    #[test]
    fn only_the_most_urgent_warning_is_due_and_only_once() {
        // It expires on day 100. Columns: day, last warning, due warning, day of the next warning.
        let table = [
            (69, None, None, Some(70)),
            (70, None, Some(30), Some(93)),
            (71, Some(30), None, Some(93)),
            // Uploaded late: the 30-day warning is skipped.
            (95, None, Some(7), Some(99)),
            (99, Some(7), Some(1), Some(100)),
            (100, Some(1), Some(0), None),
            (300, Some(0), None, None),
        ];
        for (day, warned, due, next) in table {
            let (certificate, now) = (certificate(100, warned), Time(day * DAY.0));
            assert_eq!(certificate.warning(now), due, "day {day}");
            let next = next.map(|day| Time(day * DAY.0));
            assert_eq!(certificate.next_warning(now), next, "day {day}");
        }
    }

    #[test]
    fn the_next_ticket_key_is_distributed_before_it_is_used() {
        let key = |id| TicketKey {
            id,
            sealed: [0].into(),
            created: Time(id * 1000),
        };
        let tickets = |ids: &[u64]| Tickets {
            keys: ids.iter().copied().map(key).collect(),
        };
        let current_id = |ids: &[u64]| tickets(ids).current().map(|key| key.id);
        assert_eq!(
            (current_id(&[]), tickets(&[]).next_rotation_at()),
            (None, Time(0))
        );
        assert_eq!(
            (current_id(&[1]), tickets(&[1]).next_rotation_at()),
            (Some(1), Time(0))
        );
        let rotation_time = |id: u64| Time(id * 1000).plus(TICKET_PERIOD);
        assert_eq!(
            (current_id(&[1, 2]), tickets(&[1, 2]).next_rotation_at()),
            (Some(1), rotation_time(2))
        );
        assert_eq!(
            (
                current_id(&[1, 2, 3]),
                tickets(&[1, 2, 3]).next_rotation_at()
            ),
            (Some(2), rotation_time(3))
        );
    }

    #[test]
    fn days_round_up_before_expiry_and_down_after_it() {
        assert_eq!(days_until(Time(DAY.0 * 3 - 1), Time(0)), 3);
        assert_eq!(days_until(Time(DAY.0 * 3), Time(0)), 3);
        assert_eq!(days_until(Time(7), Time(7)), 0);
        assert_eq!(days_until(Time(0), Time(DAY.0 * 3 - 1)), -2);
    }
}
