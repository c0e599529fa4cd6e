//! Translates the lines of test scripts that concern ACME certificate orders into commands.

use std::collections::BTreeSet;

use fleet_model::{
    Command, State, Time,
    command::{AcmeChange, AcmeFailed, CertificateChange, NewManaged, PlacedOrder},
    time::Millis,
    traffic::certificate::IssuedCertificate,
    traffic::certificate::acme::{ChallengeResponse, Method, Order, Progress},
};

const DAY: Millis = Millis::seconds(86_400);

pub fn command(state: &State, words: &[&str]) -> Option<Command> {
    let acme = match words {
        ["order", name, domains @ ..] => AcmeChange::Manage(NewManaged {
            dns: None,
            name: (*name).into(),
            directory: "https://ca.test/dir".into(),
            email: None,
            roots: None,
            domains: domains.iter().map(ToString::to_string).collect(),
            method: Method::Http,
            replace: false,
        }),
        ["placed", name] => AcmeChange::Place {
            name: (*name).into(),
            order: order(state, name).id,
            placed: PlacedOrder {
                url: "https://ca.test/order".to_owned(),
                sealed_key: [1].into(),
                challenges: challenge_responses(order(state, name)),
            },
        },
        ["issued", name] => AcmeChange::Issue {
            name: (*name).into(),
            order: order(state, name).id,
            issued: issued(order(state, name), state.now),
        },
        ["failed", name, problem @ ..] => AcmeChange::Fail(AcmeFailed {
            name: (*name).into(),
            order: order(state, name).id,
            problem: problem.join(" "),
            not_before: None,
            unknown_account: false,
            failed_hosts: BTreeSet::new(),
        }),
        _ => return None,
    };
    let change = CertificateChange::Acme(acme);
    Some(Command::Certificate(Box::new(change)))
}

/// Shows the progress and hosts of each ACME certificate.
pub fn show(state: &State) -> Vec<String> {
    let lines = state.acme_certificates().map(|(certificate, _)| {
        let progress = match state.acme_progress(certificate) {
            Some(Progress::Due(at)) => format!("due in {}", at.since(state.now)),
            Some(other) => format!("{other:?}"),
            None => "uploaded".to_owned(),
        };
        let names = state.wanted_names(
            certificate,
            state.environments_with_certificate(&certificate.name),
        );
        let names: Vec<_> = names.into_iter().collect();
        format!("{}: {progress}; for {}", certificate.name, names.join(" "))
    });
    lines.collect()
}

fn order<'a>(state: &'a State, name: &str) -> &'a Order {
    let mut orders = state.orders();
    let found = orders.find(|(certificate, _, _)| &*certificate.name == name);
    found.unwrap().2
}

fn challenge_responses(order: &Order) -> Vec<ChallengeResponse> {
    let response = |host: &String| ChallengeResponse {
        host: host.clone(),
        token: "token".to_owned(),
        key_authorization: "proof".to_owned(),
    };
    order.names.iter().map(response).collect()
}

fn issued(order: &Order, now: Time) -> IssuedCertificate {
    IssuedCertificate {
        chain: vec![[1].into()],
        sealed_key: [2].into(),
        common_name: String::new(),
        organization: String::new(),
        names: order.names.iter().cloned().collect(),
        begins: now,
        expires: now.plus(Millis(90 * DAY.0)),
        chain_expires: None,
    }
}
