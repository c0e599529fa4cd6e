//! The arguments of ACME commands.
//!
//! `name` is the name of a certificate. `order` is the id of its order: the log index at which the
//! order began. `directory` is the directory URL of an ACME server, which identifies the account.
//!
//! Commands from the planner follow from the cluster's state. Those from the leader report the
//! result of a request to the ACME server.

use std::{collections::BTreeSet, sync::Arc};

use fleet_wire::{Wire, with};

use crate::{
    Time,
    traffic::certificate::acme::{ChallengeResponse, Method},
    traffic::certificate::{IssuedCertificate, acme::renewal_info::RenewalWindow},
};

/// A change of an ACME certificate, account or order.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum Change {
    /// Obtains a certificate through ACME from now on.
    #[wire(1)]
    Manage(NewManaged),
    /// From the leader: an account was registered.
    #[wire(2)]
    Register {
        #[wire(1)]
        directory: Arc<str>,
        /// The account URL and key, encrypted with the cluster key.
        #[wire(2)]
        sealed: Arc<[u8]>,
        /// The account's revision when the registration began. If it has changed, the command is
        /// stale.
        #[wire(3)]
        expected_revision: u64,
    },
    /// From the planner: an order is due.
    #[wire(3)]
    Begin { name: Arc<str> },
    /// From the leader: the ACME server accepted an order.
    #[wire(4)]
    Place {
        #[wire(1)]
        name: Arc<str>,
        #[wire(2)]
        order: u64,
        #[wire(flatten)]
        placed: PlacedOrder,
    },
    /// From the planner: all ingresses have the challenge responses, so validation may begin.
    #[wire(5)]
    MarkReady {
        #[wire(1)]
        name: Arc<str>,
        #[wire(2)]
        order: u64,
    },
    /// From the leader: the ACME server issued the certificate.
    #[wire(6)]
    Issue {
        #[wire(1)]
        name: Arc<str>,
        #[wire(2)]
        order: u64,
        #[wire(3)]
        issued: IssuedCertificate,
    },
    /// From the leader or the planner: an order failed.
    #[wire(7)]
    Fail(FailedOrder),
    /// From the leader: the ACME server suggests another renewal window.
    #[wire(8)]
    SetRenewalWindow {
        #[wire(1)]
        name: Arc<str>,
        /// The version of the route table that added the queried certificate, to detect that
        /// the certificate was replaced in the meantime.
        #[wire(2)]
        route_version: u64,
        #[wire(3)]
        window: RenewalWindow,
        /// The server's `explanationURL`, or empty.
        #[wire(4)]
        explanation: String,
    },
}

/// The settings of an ACME certificate.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct NewManaged {
    #[wire(1)]
    pub name: Arc<str>,
    #[wire(2)]
    pub directory: Arc<str>,
    /// The contact address of the account; `None` keeps it.
    #[wire(3)]
    pub email: Option<String>,
    /// The CA certificates (DER) that verify the ACME server; `None` keeps the account's.
    #[wire(4, with = with::wrapped)]
    pub roots: Option<Vec<Arc<[u8]>>>,
    /// If empty, the domains of the environments that use the certificate.
    #[wire(5)]
    pub domains: BTreeSet<String>,
    #[wire(6)]
    pub method: Method,
    /// Replaces an existing certificate, whose content is served until the new one is issued.
    #[wire(7)]
    pub replace: bool,
    #[wire(3600)]
    pub dns: Option<crate::traffic::certificate::acme::dns::Provider>,
}

/// An order as the ACME server accepted it.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct PlacedOrder {
    #[wire(3)]
    pub url: String,
    /// The key of the new certificate, encrypted with the cluster key.
    #[wire(4)]
    pub sealed_key: Arc<[u8]>,
    #[wire(5)]
    pub challenges: Vec<ChallengeResponse>,
}

/// A failed order.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct FailedOrder {
    #[wire(1)]
    pub name: Arc<str>,
    #[wire(2)]
    pub order: u64,
    /// The error message.
    #[wire(3)]
    pub problem: String,
    /// The `Retry-After` time of the ACME server.
    #[wire(4)]
    pub not_before: Option<Time>,
    /// The server does not know the account, so the next order registers a new one.
    #[wire(5)]
    pub unknown_account: bool,
    /// The hosts that failed validation.
    #[wire(6)]
    pub failed_hosts: BTreeSet<String>,
}
