//! Selects the external metrics that the leader reads, and turns their values into signals.

use super::{ServiceSignals, Totals};
use crate::{
    State, Time,
    ids::{LoadedKey, ServiceName},
    manifest::ExternalMetric,
    process::frontend::Frontend,
};

/// Returns the autoscaled services that have an external metric. Only active releases count: the
/// metric describes the whole environment, and during a deploy the signals of the old and the new
/// release are added up, which would count it twice.
pub fn external_metrics(
    state: &State,
) -> impl Iterator<Item = ((LoadedKey, ServiceName), &ExternalMetric)> {
    let active = state.environments.values().filter_map(|environment| {
        let (key, loaded) = state.loaded.get_key_value(&environment.active_key()?)?;
        Some((key, loaded, &environment.settings))
    });
    active.flat_map(|(key, loaded, settings)| {
        let services = loaded.manifest.services.iter();
        services.filter_map(move |(name, service)| {
            let metric = service.external_metric.as_ref()?;
            loaded
                .can_autoscale(name, settings)
                .then(|| ((key.clone(), name.clone()), metric))
        })
    })
}

/// Returns the frontend that provides the metric in this round. The healthy ones take turns, so
/// that a single faulty one does not hide the metric.
#[must_use]
pub fn metric_frontend<'a>(
    state: &'a State,
    key: &(LoadedKey, ServiceName),
    round: u32,
) -> Option<&'a Frontend> {
    let group = state.group(&key.0, &key.1)?;
    let turn = round.checked_rem(group.healthy())?;
    state.frontends.get(&group.ready().nth(turn as usize)?)
}

/// Adds a reading of the metric, in thousandths, to `signals`, or records why it failed.
pub(super) fn record(
    signals: &mut ServiceSignals,
    state: &State,
    (key, service): &(LoadedKey, ServiceName),
    at: Time,
    reading: Result<u64, String>,
) {
    let value = match reading {
        Ok(value) => value,
        Err(error) => {
            signals.external.error = Some(error.into());
            return;
        }
    };
    let loaded = state.loaded.get(key);
    let metric = loaded.and_then(|l| l.manifest.services.get(service)?.external_metric.as_ref());
    // A signal is the total of all frontends. An absolute metric, whose target applies to the value
    // itself instead of its share per frontend, is therefore multiplied by the number of frontends,
    // which gives the formula of the Kubernetes autoscaler: `ready * value / target`.
    let frontends = match metric.is_some_and(|metric| metric.is_absolute) {
        true => state
            .group(key, service)
            .map_or(0, |group| group.healthy())
            .max(1),
        false => 1,
    };
    let from = signals.external.record(at);
    signals.external.value = value;
    let total = value.saturating_mul(frontends.into());
    let totals = Totals {
        external_ms: total.saturating_mul(at.since(from).0),
        ..Totals::default()
    };
    signals.add(from, at, &totals);
}
