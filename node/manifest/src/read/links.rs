//! Reads the `links` of the services. A link names another service, whose address a process then
//! receives in a variable.
//!
//! Convox is a platform whose manifest, `convox.yml`, fleet also accepts.

use std::collections::{BTreeMap, BTreeSet};

use fleet_model::{ids::ServiceName, manifest::Service};

use super::super::{Report, fields::Fields, values};

/// Sets the links of each service. A link to a missing service, or to one without a port, is only a
/// warning, because Convox accepts it.
pub(super) fn read(
    top: &Fields<'_>,
    services: &mut BTreeMap<ServiceName, Service>,
    report: &mut Report,
) {
    for (key, node) in top.nested("services").entries() {
        let Some(node) = Fields::of(node).get("links") else {
            continue;
        };
        let mut links = BTreeSet::new();
        for link in report
            .ok_or_record(values::texts(node, "links"))
            .unwrap_or_default()
        {
            let name = ServiceName::parse(&link).ok();
            let problem = match name.and_then(|name| services.get_key_value(&name)) {
                None => "there is no such service",
                Some((_, target)) if target.declared_ports().next().is_none() => "it has no port",
                Some((name, _)) => {
                    links.insert(name.clone());
                    continue;
                }
            };
            report.warn(|| {
                node.error(format!(
                    "the link from service {} to {link:?} has no effect: {problem}",
                    key.name
                ))
            });
        }
        let name = ServiceName::parse(&key.name).ok();
        if let Some(service) = name.and_then(|name| services.get_mut(&name)) {
            service.links = links;
        }
    }
}
