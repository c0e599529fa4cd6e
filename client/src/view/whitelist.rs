//! Whitelists, and the request limits of environments.

use fleet_proto::v1::{RequestLimit, Whitelist};
use serde::Serialize;

use super::{List, bullets, yes_no};
use crate::output::{Table, Time};

#[derive(Debug, Serialize)]
pub(crate) struct WhitelistView {
    name: String,
    /// Networks, such as `10.0.0.0/8`.
    rules: Vec<String>,
    /// The maximum number of rules.
    most_rules: u32,
    read_only: bool,
    environments: Vec<String>,
    created: Time,
}

impl From<&Whitelist> for WhitelistView {
    fn from(whitelist: &Whitelist) -> Self {
        Self {
            name: whitelist.name.clone(),
            rules: whitelist.rules.clone(),
            most_rules: whitelist.most_rules,
            read_only: whitelist.read_only,
            environments: whitelist.environments.clone(),
            created: Time(whitelist.created),
        }
    }
}

impl WhitelistView {
    /// Returns one line for each rule.
    pub(crate) fn text(&self) -> String {
        bullets(&self.rules)
    }
}

/// `whitelist list`.
pub(crate) type WhitelistList = List<WhitelistView>;

impl WhitelistList {
    pub(crate) fn text(&self) -> String {
        Table::ruled(&self.0)
            .column("name", |list| &list.name)
            .column("rules", |l| format!("{}/{}", l.rules.len(), l.most_rules))
            .column("in use", |list| yes_no(!list.environments.is_empty()))
            .column("read only", |list| yes_no(list.read_only))
            .render()
    }
}

/// A request limit. An absent value means no limit.
#[derive(Debug, Serialize)]
pub(crate) struct LimitView {
    in_flight: Option<u32>,
    per_second: Option<u32>,
    burst: Option<u32>,
}

impl LimitView {
    /// Formats as `100 in flight, 50 per second (burst 100)`.
    pub(crate) fn text(&self) -> String {
        let mut parts = Vec::new();
        parts.extend(self.in_flight.map(|max| format!("{max} in flight")));
        if let (Some(rate), Some(burst)) = (self.per_second, self.burst) {
            parts.push(format!("{rate} per second (burst {burst})"));
        }
        parts.join(", ")
    }
}

impl From<&RequestLimit> for LimitView {
    fn from(limit: &RequestLimit) -> Self {
        Self {
            in_flight: limit.in_flight,
            per_second: limit.rate.map(|rate| rate.per_second),
            burst: limit.rate.map(|rate| rate.burst),
        }
    }
}
