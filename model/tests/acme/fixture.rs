//! A cluster state, and commands that simulate an ACME server's responses.

use std::collections::BTreeSet;

use fleet_model::{
    Command, Outcome, Rejection, Time,
    command::{AcmeChange, AcmeFailed, CertificateChange, NewManaged, PlacedOrder},
    plan::{IngressObservation, Observations},
    time::Millis,
    traffic::certificate::IssuedCertificate,
    traffic::certificate::acme::{ChallengeResponse, Method, Order, Progress},
};

use crate::common::{CheckedState, registration};

pub(super) const CA: &str = "https://ca.test/dir";
pub(super) const DAY: u64 = 86_400_000;

/// A cluster of two nodes. `applied_route_versions` has the versions of the route table that their
/// ingresses confirmed. The route table also carries the responses to ACME challenges.
pub(super) struct Fixture {
    pub(super) checked: CheckedState,
    pub(super) now: Time,
    pub(super) applied_route_versions: [u64; 2],
}

impl Fixture {
    pub(super) fn new() -> Self {
        let mut checked = CheckedState::new();
        let now = Time(1_000 * DAY);
        let commands = [
            Command::RegisterNode(registration(1, Some(1))),
            Command::RegisterNode(registration(2, None)),
            Command::CreateApp {
                name: "shop".to_owned(),
            },
        ];
        for command in commands {
            checked.commit(now, command).unwrap();
        }
        Self {
            checked,
            now,
            applied_route_versions: [0, 0],
        }
    }

    pub(super) fn change(&mut self, change: AcmeChange) -> Result<Outcome, Rejection> {
        let change = CertificateChange::Acme(change);
        let command = Command::Certificate(Box::new(change));
        self.checked.commit(self.now, command)
    }

    pub(super) fn request(&mut self, name: &str, domains: &[&str]) {
        self.change(AcmeChange::Manage(request(name, domains)))
            .unwrap();
    }

    pub(super) fn observations(&self) -> Observations {
        let mut observations = Observations {
            since: self.now,
            ..Observations::default()
        };
        for (node, applied_route_version) in self
            .checked
            .state
            .nodes
            .keys()
            .zip(self.applied_route_versions)
        {
            let ingress = IngressObservation {
                last_seen: self.now,
                applied_route_version,
                ..IngressObservation::default()
            };
            observations.workers.insert(*node, self.now);
            observations.ingresses.insert(*node, [(1, ingress)].into());
        }
        observations
    }

    /// Applies the commands that the leader would propose until there are none, and returns the
    /// time at which it would look for new work.
    pub(super) fn settle(&mut self) -> Option<Time> {
        self.checked
            .settle(&self.observations(), self.now)
            .next_wake
    }

    pub(super) fn confirm_routes(&mut self) {
        self.applied_route_versions = [self.checked.state.route_version; 2];
        self.settle();
    }

    pub(super) fn order(&self, name: &str) -> Option<Order> {
        let managed = self.checked.state.certificates[name].managed.as_deref();
        managed.unwrap().order.clone()
    }

    pub(super) fn progress(&self, name: &str) -> Progress {
        let state = &self.checked.state;
        state.acme_progress(&state.certificates[name]).unwrap()
    }

    pub(super) fn next_order_at(&self, name: &str) -> Time {
        match self.progress(name) {
            Progress::Due(at) => at,
            other => panic!("{name} is {other:?}"),
        }
    }

    /// Records that the ACME server has accepted the order and returned its challenges.
    pub(super) fn place(&mut self, name: &str) {
        let order = self.order(name).unwrap();
        let challenges = order.names.iter().map(|host| ChallengeResponse {
            host: host.clone(),
            token: format!("token-of-{host}"),
            key_authorization: "proof".to_owned(),
        });
        let placed = PlacedOrder {
            url: format!("{CA}/order/{}", order.id),
            sealed_key: [7].into(),
            challenges: challenges.collect(),
        };
        self.change(AcmeChange::Place {
            name: name.into(),
            order: order.id,
            placed,
        })
        .unwrap();
    }

    pub(super) fn issue(&mut self, name: &str, days: u64) -> Result<Outcome, Rejection> {
        let order = self.order(name).unwrap();
        let issued = issued(self.now, days, &order.names);
        self.change(AcmeChange::Issue {
            name: name.into(),
            order: order.id,
            issued,
        })
    }

    /// Takes an existing order through all steps to a certificate that is valid for `days`.
    pub(super) fn complete(&mut self, name: &str, days: u64) {
        self.place(name);
        self.confirm_routes();
        self.issue(name, days).unwrap();
    }

    /// Fails the order. `not_before` is the `Retry-After` time of the ACME server.
    pub(super) fn fail(&mut self, name: &str, not_before: Option<Time>) {
        self.fail_validation(name, &[], not_before);
    }

    /// Fails the order because the validation of `hosts` failed.
    pub(super) fn fail_validation(&mut self, name: &str, hosts: &[&str], not_before: Option<Time>) {
        let order = self.order(name).unwrap().id;
        self.change(AcmeChange::Fail(AcmeFailed {
            name: name.into(),
            order,
            problem: "dns: no such host".to_owned(),
            not_before,
            unknown_account: false,
            failed_hosts: hosts.iter().map(ToString::to_string).collect(),
        }))
        .unwrap();
    }

    pub(super) fn last_event(&self) -> String {
        let (_, event) = self.checked.state.events.get_max().unwrap();
        event.message.clone()
    }
}

pub(super) fn request(name: &str, domains: &[&str]) -> NewManaged {
    NewManaged {
        dns: None,
        name: name.into(),
        directory: CA.into(),
        email: Some("ops@shop.test".to_owned()),
        roots: None,
        domains: domains.iter().map(ToString::to_string).collect(),
        method: Method::Http,
        replace: false,
    }
}

pub(super) fn issued(begins: Time, days: u64, names: &BTreeSet<String>) -> IssuedCertificate {
    IssuedCertificate {
        chain: vec![[1].into()],
        sealed_key: [2].into(),
        common_name: String::new(),
        organization: String::new(),
        names: names.iter().cloned().collect(),
        begins,
        expires: begins.plus(Millis(days * DAY)),
        chain_expires: None,
    }
}
