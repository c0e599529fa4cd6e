//! `scale`: the number of frontends and their resources.

use fleet_model::manifest::{Compute, Scale, Targets};

use super::super::{
    ManifestError,
    fields::Fields,
    node::{Node, Value},
    values,
};

/// Returns `None` if none of `count`, `min` and `max` is set. The environment then decides the
/// count.
pub(super) fn counts(node: &Node, service: &str) -> Result<Option<Scale>, ManifestError> {
    if let Value::Integer(_) | Value::Text(_) = node.value {
        let (min, max) = values::count(node, "scale")?;
        return Ok(Some(Scale {
            count: min,
            min,
            max,
        }));
    }
    let fields = Fields::of(node);
    let (low, high) = match fields.get("count") {
        Some(node) if !matches!(node.value, Value::Mapping(_)) => {
            Some(values::count(node, "count")?).unzip()
        }
        _ => {
            let bounds = fields.nested("count");
            (bounds.number("min"), bounds.number("max"))
        }
    };
    Scale::of((low, high), (fields.number("min"), fields.number("max")))
        .map_err(|problem| node.error(format!("scale of {service} {problem}")))
}

pub(super) fn requests(scale: &Fields<'_>) -> Compute {
    Compute {
        cpu_millicores: scale.number("cpu"),
        memory_bytes: scale.number("memory").map(mebibytes),
        gpus: gpus(scale),
    }
}

/// `gpu: 1`, or `gpu: {count: 1}`.
fn gpus(scale: &Fields<'_>) -> Option<u32> {
    let count = || scale.nested("gpu").number("count");
    scale.number("gpu").or_else(count)
}

/// The memory request is also the limit, unless a limit is set. The CPU request is not.
pub(super) fn limits(scale: &Fields<'_>) -> Compute {
    let limit = scale.nested("limit");
    let memory = limit.number("memory").or(scale.number("memory"));
    Compute {
        cpu_millicores: limit.number("cpu"),
        memory_bytes: memory.map(mebibytes),
        gpus: None,
    }
}

/// `targets` and the thresholds of `autoscale` are two syntaxes for the same setting. Both may be
/// used if they agree. `external` is the already parsed `targets.external`, in thousandths.
pub(super) fn targets(
    node: &Node,
    service: &str,
    external: Option<u64>,
) -> Result<Targets, ManifestError> {
    let scale = Fields::of(node);
    let (targets, autoscale) = (scale.nested("targets"), scale.nested("autoscale"));
    let merged = |name: &str| {
        match (targets.number(name), threshold(&autoscale, name)) {
        (Some(target), Some(threshold)) if target != threshold => Err(node.error(format!(
            "scale of {service} has {name} {target} in targets and {threshold} in autoscale; choose one"
        ))),
        (target, threshold) => Ok(target.or(threshold)),
    }
    };
    let per_minute = targets.number("requests");
    if targets.number("rps").is_some() && per_minute.is_some() {
        let problem =
            format!("targets of scale of {service} have both rps and requests; choose one");
        return Err(node.error(problem));
    }
    Ok(Targets {
        cpu_percent: merged("cpu")?,
        memory_percent: merged("memory")?,
        rps: targets
            .number("rps")
            .or(per_minute.map(|requests| requests / 60)),
        concurrency: targets.number("concurrency"),
        external,
        cooldown: autoscale.seconds("cooldownPeriod"),
    })
}

/// `cpu: 70`, or `cpu: {threshold: 70}`.
fn threshold(autoscale: &Fields<'_>, name: &str) -> Option<u32> {
    let long_form = || autoscale.nested(name).number("threshold");
    autoscale.number(name).or_else(long_form)
}

fn mebibytes(number: u32) -> u64 {
    u64::from(number) << 20
}
