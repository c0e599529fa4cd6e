//! `ports` and `expose`, and what the number of a port suggests.

use std::collections::BTreeSet;

use fleet_model::manifest::MAX_PORTS;

use super::reader::Reader;
use crate::{fields::Fields, node::Node};

/// The ports of databases, brokers, games and other protocols than HTTP.
pub(super) const NOT_HTTP: &[u16] = &[
    21, 22, 23, 25, 53, 110, 139, 143, 389, 445, 465, 554, 587, 636, 853, 873, 993, 995, 1025,
    1194, 1433, 1521, 1883, 1935, 2049, 2181, 2222, 2525, 3306, 3389, 3478, 4190, 4222, 5060, 5061,
    5222, 5269, 5349, 5432, 5671, 5672, 5900, 6379, 6432, 6667, 6697, 6881, 7687, 8554, 8883, 9042,
    11211, 22000, 25565, 25575, 26257, 26379, 27015, 27017, 51413, 61613, 61616, 64738,
];
/// The ports of debuggers and of the APIs of stores. They can be HTTP, but are never guessed.
const INTERNAL: &[u16] = &[
    2379, 5005, 5984, 6333, 7474, 7700, 8086, 8123, 8983, 9092, 9200, 9229, 15672,
];
pub(super) const TLS: [u16; 3] = [443, 8443, 9443];

/// A port of a container, and whether it is for UDP.
pub(super) type Port = (u16, bool);

#[derive(Default)]
pub(super) struct Ports {
    pub(super) published: BTreeSet<Port>,
    pub(super) all: BTreeSet<Port>,
}

fn is_web((number, udp): &Port) -> bool {
    !udp && !NOT_HTTP.contains(number) && !INTERNAL.contains(number)
}

/// Port 80, or else the lowest one for plain HTTP, or else one for HTTPS.
fn web_port(ports: &BTreeSet<Port>) -> Option<u16> {
    let numbers = ports.iter().filter(|it| is_web(it)).map(|it| it.0);
    numbers.min_by_key(|number| (*number != 80, TLS.contains(number)))
}

impl Ports {
    pub(super) fn read(reader: &mut Reader<'_>, fields: &Fields<'_>) -> Self {
        let [published, exposed] = ["ports", "expose"].map(|name| {
            BTreeSet::from_iter(
                reader
                    .list(fields, name)
                    .iter()
                    .flat_map(|node| entry(reader, node)),
            )
        });
        Self {
            all: &published | &exposed,
            published,
        }
    }

    pub(super) fn published_web(&self) -> Option<u16> {
        web_port(&self.published)
    }

    pub(super) fn likely(&self) -> Option<u16> {
        self.published_web().or(web_port(&self.all))
    }

    /// The lowest port that can be HTTP, if there is no likely one.
    pub(super) fn possible(&self) -> Option<u16> {
        let mut tcp = self.all.iter().filter(|it| !it.1).map(|it| it.0);
        self.likely().or(tcp.find(|it| !NOT_HTTP.contains(it)))
    }

    pub(super) fn are_all_web(&self) -> bool {
        !self.all.is_empty() && self.all.iter().all(is_web)
    }
}

fn entry(reader: &mut Reader<'_>, node: &Node) -> Vec<Port> {
    let fields = Fields::of(node);
    let text = reader.text(fields.get("target").unwrap_or(node));
    let protocol = reader.string(&fields, "protocol").unwrap_or("tcp".into());
    let target = text.rsplit(':').next().unwrap_or_default();
    let (range, protocol) = target.split_once('/').unwrap_or((target, &protocol));
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    match (
        first.parse::<u16>(),
        last.parse::<u16>(),
        &*protocol.to_ascii_lowercase(),
    ) {
        (Ok(first @ 1..), Ok(last), protocol @ ("tcp" | "udp")) if first <= last => (first..=last)
            .take(MAX_PORTS + 1)
            .map(|it| (it, protocol == "udp"))
            .collect(),
        _ => {
            if reader.is_known(node, target) {
                reader
                    .errors
                    .push(node.must_be("a port", "like 80, 8080:80 or 53:53/udp"));
            }
            Vec::new()
        }
    }
}
