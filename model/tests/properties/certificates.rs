//! Generates certificate commands.

use fleet_model::{
    Command, Time,
    command::{
        AcmeChange, AcmeFailed, CertificateChange as Change, NewCertificate, NewManaged,
        PlacedOrder,
    },
    traffic::certificate::IssuedCertificate,
    traffic::certificate::acme::{ChallengeResponse, Method},
};
use proptest::{prelude::*, sample::select};

use crate::common::environment;

pub fn command() -> impl Strategy<Value = Command> {
    let name = || select(vec!["a", "b", "self-signed"]);
    let key = || select(vec![environment("shop/prod"), environment("shop/staging")]);
    let change = prop_oneof![
        3 => (name(), issued(), any::<bool>(), any::<bool>()).prop_map(
            |(name, issued, replace, force)| Change::Add(NewCertificate {
                name: name.into(),
                issued,
                replace,
                force,
            })
        ),
        2 => name().prop_map(|name| Change::Remove { name: name.into() }),
        3 => (key(), name()).prop_map(|(environment, name)| Change::Choose {
            environment,
            name: name.into(),
        }),
        1 => (key(), any::<bool>())
            .prop_map(|(environment, on)| Change::Redirect { environment, on }),
        1 => (issued(), 0..3_u64).prop_map(|(issued, expected_version)| Change::SelfSigned {
            domain: "localhost".to_owned(),
            issued,
            expected_route_version: expected_version,
        }),
        // A new key for TLS session tickets. `sealed` means encrypted.
        1 => (0..3_u64).prop_map(|expected_newest_key_id| Change::Ticket {
            sealed: [7].into(),
            expected_newest_key_id,
        }),
        6 => acme().prop_map(Change::Acme),
    ];
    change.prop_map(|change| Command::Certificate(Box::new(change)))
}

/// Generates the steps of ACME orders, valid or not.
fn acme() -> impl Strategy<Value = AcmeChange> {
    let name = || select(vec!["a", "b", "c", "d", "e", "f", "self-signed"]).prop_map(Into::into);
    // The id of an order is the log index at which it began.
    let order = || 0..80_u64;
    let host = || "localhost".to_owned();
    prop_oneof![
        4 => (name(), any::<bool>(), any::<bool>()).prop_map(move |(name, named, replace)| {
            AcmeChange::Manage(NewManaged {
                dns: None,
                name,
                directory: "https://ca.test".into(),
                email: None,
                roots: None,
                domains: named.then(|| "shop.test".to_owned()).into_iter().collect(),
                method: Method::TlsAlpn,
                replace,
            })
        }),
        2 => name().prop_map(|name| AcmeChange::Begin { name }),
        2 => (name(), order()).prop_map(move |(name, order)| AcmeChange::Place {
            name,
            order,
            placed: PlacedOrder {
                url: String::new(),
                sealed_key: [1].into(),
                challenges: vec![ChallengeResponse { host: host(), token: host(), key_authorization: host() }],
            },
        }),
        1 => (name(), order()).prop_map(|(name, order)| AcmeChange::MarkReady { name, order }),
        1 => (name(), order(), issued())
            .prop_map(|(name, order, issued)| AcmeChange::Issue { name, order, issued }),
        2 => (name(), order(), any::<bool>()).prop_map(move |(name, order, unknown_account)| {
            AcmeChange::Fail(AcmeFailed {
                name,
                order,
                problem: "ä".repeat(400),
                not_before: None,
                unknown_account,
                failed_hosts: [host()].into(),
            })
        }),
    ]
}

/// Generates certificates that have expired, expire soon, or never expire.
fn issued() -> impl Strategy<Value = IssuedCertificate> {
    let end = || select(vec![0, 10_000, 900_000, 90_000_000_000, u64::MAX]);
    (end(), proptest::option::of(end())).prop_map(|(expires, chain_expires)| IssuedCertificate {
        chain: vec![[1].into()],
        sealed_key: [2].into(),
        common_name: String::new(),
        organization: String::new(),
        names: vec!["localhost".to_owned()],
        begins: Time(0),
        expires: Time(expires),
        chain_expires: chain_expires.map(Time),
    })
}
