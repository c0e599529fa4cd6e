//! Reads YAML for a look at single keys, and edits it.

mod edit;

use serde_json::Value;

pub(crate) use self::edit::edit;

/// Returns null for invalid YAML, which the reader of the manifest reports.
pub(super) fn parse(text: &str) -> Value {
    let options = serde_saphyr::options! {
        // The reader of the manifest accepts any number of aliases for one anchor.
        budget: serde_saphyr::budget! { enforce_alias_anchor_ratio: false },
        strict_booleans: true,
        leading_zero_numbers_as_strings: true,
        underscored_numbers_as_strings: true,
    };
    let mut root: Value = serde_saphyr::from_str_with_options(text, options).unwrap_or_default();
    expand_merge_keys(&mut root);
    root
}

/// Expands quoted `"<<"` keys as the cluster does. The YAML parser expands only unquoted ones.
fn expand_merge_keys(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(expand_merge_keys),
        Value::Object(entries) => {
            entries.values_mut().for_each(expand_merge_keys);
            let sources = match entries.remove("<<") {
                Some(Value::Array(sources)) => sources,
                source => source.into_iter().collect(),
            };
            for (key, value) in sources.iter().filter_map(Value::as_object).flatten() {
                entries.entry(key).or_insert_with(|| value.clone());
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn one_anchor_may_have_many_aliases() {
        let root = parse(&format!("a: &a 1\nb: [{}]", "*a, ".repeat(500)));
        assert_eq!(root["b"][499], 1);
    }
}
