//! `scale.targets.external`: autoscaling by a number that a command, URL or query returns, such as the
//! length of a queue.

use std::collections::BTreeMap;

use fleet_model::{
    ids::{ResourceName, ServiceName},
    manifest::{ExternalMetric, MAX_EXTERNAL_VALUE, MetricSource, Service, parse_thousandths},
};

use super::super::{Dialect, ManifestError, Report, fields::Fields, node::Node, values};

const MAX_QUERY_BYTES: usize = 4096;

/// Returns the external metric of a service, and its target value multiplied by 1,000.
pub(super) fn read(
    service: &Fields<'_>,
    dialect: Dialect,
    report: &mut Report,
) -> Result<Option<(ExternalMetric, u64)>, ManifestError> {
    let metrics = service.nested("scale").nested("targets").list("external");
    let has_source = |node| {
        ["command", "url", "query"]
            .iter()
            .any(|key| Fields::of(node).get(key).is_some())
    };
    // Convox looks metrics up by name. The app also runs without them.
    if let ([first, ..], Dialect::Convox) = (metrics, dialect)
        && !metrics.iter().any(has_source)
    {
        report.warn(|| {
            first.error(
                "the external metric is ignored, so the other targets or those of the environment \
             decide the count; give it a command or a url that returns its value",
            )
        });
        return Ok(None);
    }
    let node = match metrics {
        [] => return Ok(None),
        [node] => node,
        [_, second, ..] => {
            let problem = "a service can have one external metric; combine them in one command";
            return Err(second.error(problem));
        }
    };
    let fields = Fields::of(node);
    let queried = fields.get("query").or(fields.get("resource"));
    let source = match (fields.get("command"), fields.get("url"), queried) {
        (Some(command), None, None) => MetricSource::Command(values::run(command, "command")?),
        (None, Some(node), None) => MetricSource::Url(url(node, service)?),
        (None, None, Some(_)) => query(node, &fields)?,
        (Some(_), Some(_), _) => {
            return Err(node.error("the external metric has both command and url; choose one"));
        }
        (_, _, Some(_)) => {
            return Err(
                node.error("the external metric has a query and a command or url; choose one")
            );
        }
        (None, None, None) => {
            return Err(node.error(
                "the external metric needs a command or a url that returns its value: fleet \
                 cannot look it up by name, because it has no Kubernetes metrics adapter",
            ));
        }
    };
    let (target, is_absolute) = match (fields.get("averageValue"), fields.get("value")) {
        (Some(target), None) => (target, false),
        (None, Some(target)) => (target, true),
        _ => return Err(node.error("the external metric needs either averageValue or value")),
    };
    let metric = ExternalMetric {
        source,
        is_absolute,
    };
    Ok(Some((metric, thousandths(target)?)))
}

fn query(node: &Node, fields: &Fields<'_>) -> Result<MetricSource, ManifestError> {
    let (Some(resource), Some(query)) = (fields.get("resource"), fields.get("query")) else {
        return Err(node.error("the external metric needs both resource and query"));
    };
    let text = values::text(query, "query")?.trim().to_owned();
    // The clients of SQL servers would run a line that begins with a backslash themselves.
    if text.is_empty() || text.len() > MAX_QUERY_BYTES || text.starts_with('\\') {
        let expected = format!("Redis commands or SQL of up to {MAX_QUERY_BYTES} bytes");
        return Err(query.must_be("query", &expected));
    }
    let name = ResourceName::parse(&values::text(resource, "resource")?);
    Ok(MetricSource::Query {
        resource: name.map_err(|_| resource.must_be("resource", "the name of a resource"))?,
        query: text,
    })
}

/// Reports each query whose resource is not in the manifest, or has no query language.
pub(super) fn check_resources(
    top: &Fields<'_>,
    services: &BTreeMap<ServiceName, Service>,
    report: &mut Report,
) {
    for (name, service) in services {
        let Some(resource) = service.queue_resource() else {
            continue;
        };
        let kind = top
            .nested("resources")
            .nested(resource.as_str())
            .text("type");
        let targets = top
            .nested("services")
            .nested(name.as_str())
            .nested("scale")
            .nested("targets");
        if let (None | Some("memcached"), [node, ..]) = (kind.as_deref(), targets.list("external"))
        {
            let problem = format!("{resource} is not a Redis or SQL resource of this manifest");
            report.errors.push(node.error(problem));
        }
    }
}

fn url(node: &Node, service: &Fields<'_>) -> Result<String, ManifestError> {
    let url = values::text(node, "url")?;
    if url.starts_with('/') {
        return match service.get("port") {
            Some(_) => values::path(node, "url"),
            None => Err(node.error("url is a path, but the service has no port")),
        };
    }
    let is_variable = url.starts_with("${") && values::has_variables(&url);
    if is_variable || url.starts_with("http://") || url.starts_with("https://") {
        return Ok(url);
    }
    Err(node.error("url must begin with /, http:// or https://"))
}

fn thousandths(node: &Node) -> Result<u64, ManifestError> {
    let text = node.scalar().unwrap_or_default();
    parse_thousandths(&text).filter(|n| *n > 0).ok_or_else(|| {
        let range = format!("a number from 0.001 to {MAX_EXTERNAL_VALUE}");
        node.must_be("the target", &range)
    })
}
