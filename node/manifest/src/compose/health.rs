//! `healthcheck` and `stop_grace_period`.

use super::{output::Section, project::Service, reader::Reader};
use crate::{fields::Fields, node::Value, read::DOCKER_START_SECONDS};

/// The longest time in a manifest.
const HOUR: u64 = 3600;

pub(super) fn translate(reader: &mut Reader<'_>, service: &Service<'_>, out: &mut Section) {
    if let Some(grace) = seconds(reader, &service.fields, "stop_grace_period") {
        out.set(&["termination", "grace"], service.node, grace);
    }
    let Some(node) = service.fields.get("healthcheck") else {
        return;
    };
    let fields = Fields::of(node);
    let test = fields.get("test");
    let words: Vec<_> = test
        .iter()
        .flat_map(|it| it.one_or_many())
        .map(|it| reader.template(it))
        .collect();
    if reader.flag(&fields, "disable") == Some(true) || words == ["NONE"] {
        return out.set(&["health", "disable"], node, true);
    }
    let command: serde_json::Value = match (test.map(|it| &it.value), &words[..]) {
        (_, []) => {
            reader.notes.insert(format!(
                "the healthcheck of {} has no test, so that of its image applies unchanged",
                service.name
            ));
            return;
        }
        (Some(Value::Text(line)), _) => line.as_str().into(),
        (_, [kind, rest @ ..]) if kind == "CMD" => rest.into(),
        (_, [kind, line]) if kind == "CMD-SHELL" => line.as_str().into(),
        (_, [kind, rest @ ..]) if kind == "CMD-SHELL" => {
            [&["/bin/sh".to_owned(), "-c".to_owned()], rest]
                .concat()
                .into()
        }
        _ => return reader.refuse(node, "test must begin with CMD, CMD-SHELL or NONE"),
    };
    let [interval, timeout] = ["interval", "timeout"].map(|name| {
        seconds(reader, &fields, name)
            .filter(|it| *it > 0)
            .unwrap_or(30)
    });
    let retries = reader.parsed(&fields, "retries", "a number", |it| it.parse::<u64>().ok());
    let retries = retries
        .map(|(count, _)| count.min(1000))
        .filter(|it| *it > 0)
        .unwrap_or(3);
    out.set(&["health"], node, serde_json::json!({"command": command, "interval": interval, "timeout": timeout, "retries": retries}));
    let grace = seconds(reader, &fields, "start_period").unwrap_or(0) + interval * retries;
    if grace > DOCKER_START_SECONDS {
        out.set(&["health", "grace"], node, grace.min(HOUR));
    }
}

fn seconds(reader: &mut Reader<'_>, fields: &Fields<'_>, name: &str) -> Option<u64> {
    let parse = |text: &str| match text {
        "0" => Some(0),
        _ => u64::try_from(text.parse::<jiff::SignedDuration>().ok()?.as_millis()).ok(),
    };
    let (millis, node) = reader.parsed(fields, name, "a duration such as 1m30s", parse)?;
    if millis > HOUR * 1000 {
        reader.warn(node, format!("{name} is reduced to an hour"));
    }
    Some(millis.div_ceil(1000).min(HOUR))
}
