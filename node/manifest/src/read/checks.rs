//! Reads a service's `health`, `liveness` and `startupProbe` keys from the manifest.
//!
//! Convox is a platform whose manifest, `convox.yml`, fleet also accepts.

use fleet_model::{
    manifest::{Health, Liveness, Port, Scheme, Startup, Timings},
    time::Millis,
};

use super::super::{
    Dialect, ManifestError,
    fields::Fields,
    node::{Node, Value},
    values,
};

pub(super) fn health(
    node: &Node,
    dialect: Dialect,
    service_port: Option<&Port>,
) -> Result<Health, ManifestError> {
    let mut health = Health::default();
    if let Value::Text(_) = node.value {
        health.path = Some(values::path(node, "a health path")?);
        return Ok(health);
    }
    let fields = Fields::of(node);
    if let Some(interval) = fields.seconds("interval") {
        health.interval = interval;
        health.timeout = Health::default_timeout(interval);
    }
    if let Some(timeout) = fields.seconds("timeout") {
        health.timeout = timeout;
    }
    if let Some(grace) = fields.seconds("grace") {
        health.start_deadline = match dialect {
            Dialect::Fleet => grace,
            // Convox starts checking only after `grace`, so add it to the default deadline.
            Dialect::Convox => Millis(grace.0 + health.start_deadline.0),
        };
    }
    health.port = port(
        fields.get("port"),
        service_port,
        service_port.map_or(Scheme::Http, |service_port| service_port.scheme),
    )?;
    health.path = match fields.text("path") {
        _ if fields.flag("disable") == Some(true) || fields.get("command").is_some() => None,
        // A mapping without a path checks `/`.
        path => Some(path.unwrap_or_else(|| "/".to_owned())),
    };
    Ok(health)
}

pub(super) fn liveness(
    service: &Fields<'_>,
    service_port: Option<&Port>,
) -> Result<Option<Liveness>, ManifestError> {
    let fields = service.nested("liveness");
    let Some(path) = fields.text("path") else {
        return Ok(None);
    };
    let timings = timings(&fields, Timings::default());
    let port = port(fields.get("port"), service_port, Scheme::Http)?;
    Ok(Some(Liveness {
        path,
        port,
        timings,
    }))
}

/// Missing timings default to those of `liveness`.
pub(super) fn startup(
    service: &Fields<'_>,
    liveness: Option<&Liveness>,
    service_port: Option<&Port>,
) -> Result<Option<Startup>, ManifestError> {
    let Some(node) = service.get("startupProbe") else {
        return Ok(None);
    };
    let fields = Fields::of(node);
    let path = fields.text("path");
    if path.is_some() && fields.get("tcpSocketPort").is_some() {
        return Err(node.error("startupProbe has both path and tcpSocketPort; choose one"));
    }
    let fallback = liveness
        .map(|liveness| liveness.timings)
        .unwrap_or_default();
    let timings = timings(&fields, fallback);
    let node = fields.get("tcpSocketPort").or(fields.get("port"));
    let port = port(node, service_port, Scheme::Http)?;
    Ok(Some(Startup {
        path,
        port,
        timings,
    }))
}

/// Returns the port of a check, or `None` if it is missing or equals `service_port`. If the
/// manifest names no scheme, a port with the number of `service_port` gets its scheme, and any
/// other gets `default`.
fn port(
    node: Option<&Node>,
    service_port: Option<&Port>,
    default: Scheme,
) -> Result<Option<Port>, ManifestError> {
    let Some(node) = node else { return Ok(None) };
    let mut port = values::port(node, "port")?;
    let fields = Fields::of(node);
    let number = fields.get("port").unwrap_or(node);
    let has_prefix = matches!(&number.value, Value::Text(text) if text.contains(':'));
    if !has_prefix && fields.get("scheme").is_none() {
        let same = service_port.filter(|service_port| service_port.number == port.number);
        port.scheme = same.map_or(default, |service_port| service_port.scheme);
    }
    Ok(Some(port).filter(|port| Some(port) != service_port))
}

fn timings(fields: &Fields<'_>, defaults: Timings) -> Timings {
    let threshold = |long: &str, short: &str| fields.number(long).or_else(|| fields.number(short));
    Timings {
        grace: fields.seconds("grace").unwrap_or(defaults.grace),
        interval: fields.seconds("interval").unwrap_or(defaults.interval),
        timeout: fields.seconds("timeout").unwrap_or(defaults.timeout),
        success_threshold: threshold("successThreshold", "success")
            .unwrap_or(defaults.success_threshold),
        failure_threshold: threshold("failureThreshold", "failure")
            .unwrap_or(defaults.failure_threshold),
    }
}
