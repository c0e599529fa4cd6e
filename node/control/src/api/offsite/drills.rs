//! Converts drills to API messages.

use fleet_model::{State, cluster::offsite::Offsite, rules::drills};
use fleet_proto::v1;

use crate::api::{instant, or_empty};

pub(in crate::api) fn summary(offsite: &Offsite) -> v1::Drills {
    let drills = &offsite.drills;
    v1::Drills {
        every_ms: drills.every.map(|it| it.0),
        began: drills.began.map(instant),
        running: drills.is_running(),
        failure: or_empty(drills.failure.as_ref()),
        passed: drills.passed.map(|(at, _)| instant(at)),
        passed_in_ms: drills.passed.map_or(0, |(_, took)| took.0),
        data: Vec::new(),
    }
}

pub(super) fn with_data(state: &State, offsite: &Offsite) -> v1::Drills {
    let data = drills::outcomes(state).map(|(key, source, outcome)| {
        let result = outcome.cloned().unwrap_or_default();
        v1::DrilledData {
            app: key.app.to_string(),
            environment: key.name.to_string(),
            r#type: crate::store::coverage::kind_to_api(source.kind).into(),
            name: source.name,
            done: outcome.is_some(),
            snapshot: or_empty(result.snapshot),
            until: result.until.map(instant),
            took_ms: result.took.0,
            failure: or_empty(result.failure),
        }
    });
    v1::Drills {
        data: data.collect(),
        ..summary(offsite)
    }
}
