//! Reads the manifest's section `timers`.

use std::collections::BTreeMap;

use fleet_model::{
    ids::{ServiceName, TimerName},
    manifest::{Concurrency, MAX_TIMERS, Parallelism, Schedule, Service, Timer},
};

use super::super::{
    ManifestError, Report,
    fields::Fields,
    node::{Key, Node},
    values,
};

type Services = BTreeMap<ServiceName, Service>;

pub(super) fn read(
    top: &Fields<'_>,
    services: &Services,
    report: &mut Report,
) -> BTreeMap<TimerName, Timer> {
    let mut timers = BTreeMap::new();
    for (key, node) in top.nested("timers").entries() {
        if timers.len() == MAX_TIMERS {
            let problem = format!("an app can have at most {MAX_TIMERS} timers");
            report.errors.push(key.error(problem));
            break;
        }
        let name = TimerName::parse(&key.name).map_err(|error| key.error(error.to_string()));
        let name = report.ok_or_record(name);
        timers.extend(name.zip(timer(key, &Fields::of(node), services, report)));
    }
    timers
}

fn timer(
    key: &Key,
    fields: &Fields<'_>,
    services: &Services,
    report: &mut Report,
) -> Option<Timer> {
    let required = |name: &str| {
        let missing = || key.error(format!("timer {} has no {name}", key.name));
        fields.get(name).ok_or_else(missing)
    };
    let schedule = report.ok_or_record(
        required("schedule").and_then(|node| schedule(node, fields.text("timezone"))),
    );
    let command =
        report.ok_or_record(required("command").and_then(|node| values::run(node, "command")));
    // If no service is valid, that is already reported. Do not add an error for each timer.
    if services.is_empty() {
        return None;
    }
    let service =
        report.ok_or_record(required("service").and_then(|node| values::service(node, services)));
    let concurrency = fields.text("concurrency").unwrap_or_default();
    Some(Timer {
        schedule: schedule?,
        command: command?,
        expand_variables: true,
        service: service?,
        concurrency: Concurrency::ALL
            .into_iter()
            .find(|known| known.as_str().eq_ignore_ascii_case(&concurrency))
            .unwrap_or_default(),
        parallelism: Parallelism::Count(fields.number("parallelCount").unwrap_or(1)),
        variables: BTreeMap::new(),
    })
}

fn schedule(node: &Node, zone: Option<String>) -> Result<Schedule, ManifestError> {
    let text = Schedule::text_in_zone(&values::text(node, "schedule")?, zone.as_deref());
    // A schedule with variables is checked later, when a release supplies their values.
    if values::has_variables(&text) {
        return Ok(Schedule::unchecked(text));
    }
    Schedule::parse(&text).map_err(|error| node.error(format!("schedule {error}")))
}
