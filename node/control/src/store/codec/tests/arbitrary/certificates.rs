//! Generates commands for certificates, ACME orders and the TLS settings of environments.

use std::sync::Arc;

use fleet_model::{
    Command, Time,
    command::{AcmeChange, AcmeFailed, CertificateChange, NewCertificate, NewManaged, PlacedOrder},
    traffic::certificate::IssuedCertificate,
    traffic::certificate::acme::{ChallengeResponse, Method},
};
use proptest::{collection::vec, option, prelude::*, sample::select};

use super::{key, text};

pub(super) fn command() -> impl Strategy<Value = Command> {
    let change = prop_oneof![
        4 => (name(), issued(), any::<bool>(), any::<bool>()).prop_map(
            |(name, issued, replace, force)| CertificateChange::Add(NewCertificate {
                name,
                issued,
                replace,
                force,
            })
        ),
        1 => name().prop_map(|name| CertificateChange::Remove { name }),
        2 => (key(), name())
            .prop_map(|(environment, name)| CertificateChange::Choose { environment, name }),
        1 => (key(), any::<bool>())
            .prop_map(|(environment, on)| CertificateChange::Redirect { environment, on }),
        1 => (text(), issued(), 0..9_u64).prop_map(|(domain, issued, expected_version)| {
            CertificateChange::SelfSigned {
                domain,
                issued,
                expected_route_version: expected_version,
            }
        }),
        2 => (bytes(), 0..40_u64).prop_map(|(sealed, expected_version)| CertificateChange::Ticket {
            sealed,
            expected_newest_key_id: if expected_version < 20 { 0 } else { expected_version },
        }),
        8 => acme().prop_map(CertificateChange::Acme),
        1 => (name(), 0..31_u32, 0..40_u64).prop_map(|(name, days, expected_version)| {
            CertificateChange::Warn {
                name,
                days,
                expected_route_version: expected_version,
            }
        }),
    ];
    change.prop_map(|change| Command::Certificate(Box::new(change)))
}

fn acme() -> impl Strategy<Value = AcmeChange> {
    let order = || 0..60_u64;
    prop_oneof![
        4 => managed().prop_map(AcmeChange::Manage),
        2 => (bytes(), order()).prop_map(|(sealed, expected_revision)| AcmeChange::Register {
            directory: "https://ca.test/".into(),
            sealed,
            expected_revision,
        }),
        1 => name().prop_map(|name| AcmeChange::Begin { name }),
        4 => (name(), order(), placed())
            .prop_map(|(name, order, placed)| AcmeChange::Place { name, order, placed }),
        1 => (name(), any::<[u64; 3]>(), text()).prop_map(|(name, numbers, explanation)| {
            let [route_version, start, end] = numbers;
            let (start, end) = (Time(start), Time(end));
            let window = fleet_model::traffic::certificate::acme::renewal_info::RenewalWindow { start, end };
            AcmeChange::SetRenewalWindow { name, route_version, window, explanation }
        }),
        1 => (name(), order()).prop_map(|(name, order)| AcmeChange::MarkReady { name, order }),
        1 => (name(), order(), issued())
            .prop_map(|(name, order, issued)| AcmeChange::Issue { name, order, issued }),
        1 => (name(), order(), text(), option::of(any::<u64>()), any::<bool>()).prop_map(
            |(name, order, problem, not_before, unknown_account)| AcmeChange::Fail(AcmeFailed {
                name,
                order,
                failed_hosts: Some(problem.clone()).into_iter().collect(),
                problem,
                not_before: not_before.map(Time),
                unknown_account,
            })
        ),
    ]
}

fn managed() -> impl Strategy<Value = NewManaged> {
    let host = || select(vec!["shop.test", "www.shop.test"]).prop_map(str::to_owned);
    let account = (
        option::of(Just("a@b.test".to_owned())),
        option::of(vec(bytes(), 0..3)),
    );
    let flags = (any::<bool>(), any::<bool>());
    (name(), account, vec(host(), 0..3), flags).prop_map(|(name, account, domains, flags)| {
        let (email, roots) = account;
        let (use_http, replace) = flags;
        NewManaged {
            dns: None,
            name,
            directory: "https://ca.test/".into(),
            email,
            roots,
            domains: domains.into_iter().collect(),
            method: if use_http {
                Method::Http
            } else {
                Method::TlsAlpn
            },
            replace,
        }
    })
}

fn placed() -> impl Strategy<Value = PlacedOrder> {
    let challenge = (text(), text()).prop_map(|(token, key_authorization)| ChallengeResponse {
        host: "shop.test".to_owned(),
        token,
        key_authorization,
    });
    (text(), bytes(), vec(challenge, 0..3)).prop_map(|(url, sealed_key, challenges)| PlacedOrder {
        url,
        sealed_key,
        challenges,
    })
}

fn name() -> impl Strategy<Value = Arc<str>> {
    prop_oneof![
        4 => Just(Arc::from("shop")),
        1 => Just(Arc::from("self-signed")),
        1 => text().prop_map(Arc::from),
    ]
}

fn issued() -> impl Strategy<Value = IssuedCertificate> {
    let texts = (text(), text(), vec(text(), 0..3));
    let times = (any::<u32>(), any::<u32>(), option::of(any::<u64>()));
    (vec(bytes(), 0..3), bytes(), texts, times).prop_map(|(chain, sealed_key, texts, times)| {
        let (common_name, organization, names) = texts;
        let (begins, expires, chain_expires) = times;
        IssuedCertificate {
            chain,
            sealed_key,
            common_name,
            organization,
            names,
            begins: Time(begins.into()),
            expires: Time(expires.into()),
            chain_expires: chain_expires.map(Time),
        }
    })
}

fn bytes() -> impl Strategy<Value = Arc<[u8]>> {
    vec(any::<u8>(), 0..4).prop_map(Arc::from)
}
