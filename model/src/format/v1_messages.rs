//! The wording of events and rejections at format level 1.
//!
//! These messages are part of the state, so a cluster that can contain nodes of fleet 0.1.0 must store
//! them exactly as that version does. The rest of the model has only the current wording.

use std::sync::LazyLock;

/// Pairs of lines, separated by empty lines: the current template, then that of 0.1.0. Both have the
/// same placeholders (`{}`) in the same order. The first template that matches applies.
const TABLE: &str = include_str!("v1_messages.txt");

/// How deeply messages are nested in the placeholders of other messages.
const MAX_DEPTH: u32 = 3;

static TEMPLATES: LazyLock<Vec<(&str, &str)>> = LazyLock::new(|| {
    let pairs = TABLE.trim_end().split("\n\n");
    pairs.filter_map(|pair| pair.split_once('\n')).collect()
});

/// Returns `message` as fleet 0.1.0 words it.
pub(crate) fn translate(message: &str) -> String {
    translate_nested(message, MAX_DEPTH)
}

fn translate_nested(message: &str, depth: u32) -> String {
    let mut templates = TEMPLATES.iter().filter(|_| depth > 0);
    match templates.find_map(|(current, old)| Some((old, values(current, message)?))) {
        Some((old, values)) => {
            let values = values
                .iter()
                .map(|value| translate_nested(value, depth - 1));
            fill(old, values)
        }
        None => message.to_owned(),
    }
}

/// Returns the values of the placeholders, if `message` matches `template`.
fn values<'a>(template: &str, message: &'a str) -> Option<Vec<&'a str>> {
    let Some((head, last)) = template.rsplit_once("{}") else {
        return (template == message).then(Vec::new);
    };
    let mut literals = head.split("{}");
    let mut rest = message.strip_prefix(literals.next()?)?.strip_suffix(last)?;
    let mut values = Vec::new();
    for literal in literals {
        let (value, after) = rest.split_once(literal)?;
        values.push(value);
        rest = after;
    }
    values.push(rest);
    Some(values)
}

fn fill(template: &str, values: impl Iterator<Item = String>) -> String {
    let parts = template.split("{}").zip(values.chain([String::new()]));
    parts
        .map(|(literal, value)| format!("{literal}{value}"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_template_translates_to_its_own_pair() {
        assert_eq!(
            TEMPLATES.len(),
            TABLE.lines().filter(|line| !line.is_empty()).count() / 2
        );
        for (current, old) in TEMPLATES.iter() {
            let count = current.matches("{}").count();
            assert_eq!(old.matches("{}").count(), count, "{current}");
            let sample = |template| fill(template, (0..count).map(|index| format!("value{index}")));
            assert_eq!(translate(&sample(current)), sample(old));
        }
    }

    #[test]
    fn nested_messages_are_translated() {
        assert_eq!(
            translate(
                "web held at 2: the load needs no change; 3 ready, 1 without a report, bounds 1 to 4"
            ),
            "web held at 2: the load asks for nothing else; 3 ready, 1 of them unheard, bounds 1 to 4"
        );
    }

    #[test]
    fn other_messages_are_unchanged() {
        for message in [
            "",
            "node a joined as 3 at {}",
            "the load needs no change at all",
        ] {
            assert_eq!(translate(message), message);
        }
    }
}
