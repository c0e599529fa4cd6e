//! The wording of events and rejections at format level 1.
//!
//! These messages are part of the state, so a cluster that can contain nodes of fleet 0.1.0 must
//! store them exactly as that version does. The rest of the model has only the current wording.

use std::sync::LazyLock;

/// Pairs of lines, separated by empty lines: the current template, then that of 0.1.0. The first
/// template that matches applies. Both have the same placeholders in the same order:
///
/// - `{}` is copied. At the start of a template, it matches only one word or one quoted string, so
///   that a message that ends in the output of an app does not match.
/// - `{message}` is translated too.
const TABLE: &str = include_str!("v1_messages.txt");

static TEMPLATES: LazyLock<Vec<(&str, &str)>> = LazyLock::new(|| {
    let pairs = TABLE.trim_end().split("\n\n");
    pairs.filter_map(|pair| pair.split_once('\n')).collect()
});

/// The maximum depth to which messages are nested in other messages.
const MAX_DEPTH: u32 = 3;

/// Returns `message` as fleet 0.1.0 words it.
pub(crate) fn translate(message: &str) -> String {
    translate_nested(message, MAX_DEPTH)
}

fn translate_nested(message: &str, depth: u32) -> String {
    let mut templates = TEMPLATES.iter().filter(|_| depth > 0);
    match templates.find_map(|(current, old)| Some((old, values(current, message)?))) {
        Some((old, values)) => fill(old, &values, |nested| translate_nested(nested, depth - 1)),
        None => message.to_owned(),
    }
}

/// Returns the text around the placeholders of a template.
fn literals(template: &str) -> impl DoubleEndedIterator<Item = &str> {
    let parts = template.split('{');
    parts.map(|part| part.split_once('}').map_or(part, |(_, literal)| literal))
}

/// Returns the values of the placeholders, if `message` matches `template`.
fn values<'a>(template: &str, message: &'a str) -> Option<Vec<&'a str>> {
    let mut literals = literals(template);
    let mut rest = message.strip_prefix(literals.next()?)?;
    let Some(last) = literals.next_back() else {
        return rest.is_empty().then(Vec::new);
    };
    rest = rest.strip_suffix(last)?;
    let mut values = Vec::new();
    for literal in literals {
        let skipped = quoted_length(rest);
        let end = skipped + rest[skipped..].find(literal)?;
        values.push(&rest[..end]);
        rest = &rest[end + literal.len()..];
    }
    values.push(rest);
    let first = values[0];
    let is_one_word = !first[quoted_length(first)..].contains(' ');
    (is_one_word || !template.starts_with("{}")).then_some(values)
}

/// Returns the length of the quoted string at the start of `text`, or 0 if there is none.
fn quoted_length(text: &str) -> usize {
    let mut escaped = false;
    let is_end = |c: char| {
        let is_end = c == '"' && !escaped;
        escaped = c == '\\' && !escaped;
        is_end
    };
    let end = text
        .strip_prefix('"')
        .and_then(|inside| inside.find(is_end));
    end.map_or(0, |end| end + 2)
}

fn fill(template: &str, values: &[&str], translate: impl Fn(&str) -> String) -> String {
    let mut parts = template.split('{');
    let mut text = parts.next().unwrap_or_default().to_owned();
    for (part, value) in parts.zip(values) {
        let (name, literal) = part.split_once('}').unwrap_or_default();
        match name {
            "message" => text.push_str(&translate(value)),
            _ => text.push_str(value),
        }
        text.push_str(literal);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{app::autoscaling::Hold, time::Millis};

    #[test]
    fn every_template_translates_to_its_own_pair() {
        let lines = TABLE.lines().filter(|line| !line.is_empty());
        assert_eq!(TEMPLATES.len() * 2, lines.count());
        for (current, old) in TEMPLATES.iter() {
            assert_eq!(
                literals(current).count(),
                literals(old).count(),
                "{current}"
            );
            let sample = |template| fill(template, &["a", "b", "c", "d"], str::to_owned);
            assert_eq!(translate(&sample(current)), sample(old));
        }
    }

    #[test]
    fn the_autoscaling_reasons_that_0_1_0_has_are_translated() {
        let (remaining, reported, expected) = (Millis::seconds(90), 1, 2);
        for hold in [
            Hold::Steady,
            Hold::AtMaximum,
            Hold::Grace { remaining },
            Hold::Rollout,
            Hold::Warm { remaining },
            Hold::Filling { remaining },
            Hold::MissingFrontendReports { reported, expected },
            Hold::MissingIngressReports { reported, expected },
            Hold::Gap { remaining },
            Hold::NothingReady,
            Hold::NoTarget,
        ] {
            let old = translate(&hold.to_string());
            assert_ne!(old, hold.to_string());
            assert_eq!(
                translate(&format!(
                    "web held at 2: {hold}; 3 ready, 1 without a report, bounds 1 to 4"
                )),
                format!("web held at 2: {old}; 3 ready, 1 of them unheard, bounds 1 to 4")
            );
        }
    }

    #[test]
    fn text_from_users_and_apps_is_not_translated() {
        for message in [
            "",
            "release a FAILED to load into prod: data is not an absolute path",
            r#"variable name "a scaled manually:" is too long"#,
        ] {
            assert_eq!(translate(message), message);
        }
        assert_eq!(
            translate(r#""a \" is not a valid b" is not a valid name for a node"#),
            r#""a \" is not a valid b" is no name of a node"#
        );
    }
}
