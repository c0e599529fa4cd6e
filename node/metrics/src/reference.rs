//! Generates the tables of docs/reference/metrics.md from the metrics pages that the processes
//! serve.

use std::collections::BTreeMap;

use crate::read::ParsedFamily;

/// Returns `manual` with the first table after `heading` replaced by a table of `families`.
///
/// Returns `None` if there is no such table.
#[must_use]
pub fn replace_docs_table(
    manual: &str,
    heading: &str,
    families: &BTreeMap<String, ParsedFamily>,
) -> Option<String> {
    const SEPARATOR: &str = "|---|---|---|\n";
    let section = manual.find(heading)?;
    let start = section + manual[section..].find(SEPARATOR)? + SEPARATOR.len();
    let old_rows = manual[start..]
        .split_inclusive('\n')
        .take_while(|line| line.starts_with('|'));
    let end = start + old_rows.map(str::len).sum::<usize>();
    let rows: String = families
        .iter()
        .map(|(name, series)| row(name, series))
        .collect();
    Some(format!("{}{rows}{}", &manual[..start], &manual[end..]))
}

fn row(name: &str, series: &ParsedFamily) -> String {
    let labels = series
        .samples
        .iter()
        .take(1)
        .flat_map(|sample| &sample.labels);
    let labels: Vec<_> = labels
        .map(|(name, _)| name.as_str())
        .filter(|name| *name != "le")
        .collect();
    let labels = match labels.is_empty() {
        true => String::new(),
        false => format!("{{{}}}", labels.join(",")),
    };
    format!("| `{name}{labels}` | {} | {} |\n", series.kind, series.help)
}
