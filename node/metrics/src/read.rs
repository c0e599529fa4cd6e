//! A strict parser of the Prometheus text format, so that tests detect errors that a lenient
//! collector would ignore. A page is the text that one scrape returns.

use std::collections::{BTreeMap, BTreeSet};

/// A parsed metric family: the type, the help text and all series of one name.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ParsedFamily {
    pub kind: String,
    pub help: String,
    pub samples: Vec<Sample>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Sample {
    /// The family's name, for a histogram followed by `_bucket`, `_sum` or `_count`.
    pub name: String,
    /// In the order of the page.
    pub labels: Vec<(String, String)>,
    pub value: f64,
}

/// A page is invalid.
#[derive(Debug, thiserror::Error)]
#[error("line {line}: {what}")]
pub struct ReadError {
    line: usize,
    what: String,
}

/// Parses a page into its families, by name.
///
/// # Errors
/// For invalid syntax, duplicate families or series, series without a header, and decreasing
/// buckets.
pub fn read(page: &str) -> Result<BTreeMap<String, ParsedFamily>, ReadError> {
    let mut families: BTreeMap<String, ParsedFamily> = BTreeMap::new();
    let mut current = String::new();
    let mut known_series = BTreeSet::new();
    if !page.is_empty() && !page.ends_with('\n') {
        let (line, what) = (
            page.lines().count(),
            "the last line does not end".to_owned(),
        );
        return Err(ReadError { line, what });
    }
    for (index, line) in page.lines().enumerate() {
        let failed = |what: &str| ReadError {
            line: index + 1,
            what: format!("{what}: {line}"),
        };
        if let Some(rest) = line.strip_prefix("# HELP ") {
            let (name, help) = rest.split_once(' ').ok_or_else(|| failed("no help"))?;
            let family = ParsedFamily {
                help: unescaped(help),
                ..ParsedFamily::default()
            };
            if families.insert(name.to_owned(), family).is_some() {
                return Err(failed("a family is repeated"));
            }
            current = name.to_owned();
        } else if let Some(rest) = line.strip_prefix("# TYPE ") {
            let (name, kind) = rest.split_once(' ').ok_or_else(|| failed("no type"))?;
            let kinds = ["counter", "gauge", "histogram"];
            let family = families.get_mut(name).filter(|_| name == current);
            let family = family.ok_or_else(|| failed("a type without its help"))?;
            if !family.kind.is_empty() || !kinds.contains(&kind) {
                return Err(failed("an unknown or repeated type"));
            }
            kind.clone_into(&mut family.kind);
        } else {
            let sample = sample(line).ok_or_else(|| failed("not a sample"))?;
            if !known_series.insert((sample.name.clone(), sample.labels.clone())) {
                return Err(failed("a series is repeated"));
            }
            let family = families
                .get_mut(&current)
                .filter(|s| s.accepts(&current, &sample));
            let family = family.ok_or_else(|| failed("does not match the current family"))?;
            family.samples.push(sample);
        }
    }
    Ok(families)
}

impl ParsedFamily {
    /// The sum of all series that have at least these labels.
    pub fn sum(&self, labels: &[(&str, &str)]) -> f64 {
        let matches = |sample: &&Sample| {
            let mut labels = labels.iter();
            labels.all(|(name, value)| sample.label(name) == Some(value))
        };
        self.samples.iter().filter(matches).map(|s| s.value).sum()
    }

    fn accepts(&self, family: &str, sample: &Sample) -> bool {
        let suffix = sample.name.strip_prefix(family);
        match self.kind.as_str() {
            "histogram" => match suffix {
                Some("_bucket") => sample.label("le").is_some() && self.is_cumulative(sample),
                Some("_sum" | "_count") => true,
                _ => false,
            },
            "counter" | "gauge" => suffix == Some(""),
            _ => false,
        }
    }

    /// Whether a bucket's count is at least that of the previous bucket.
    fn is_cumulative(&self, bucket: &Sample) -> bool {
        let labels_without_le = |sample: &Sample| {
            let labels = sample.labels.iter().filter(|(name, _)| name != "le");
            labels.cloned().collect::<Vec<_>>()
        };
        let before = self.samples.last().filter(|before| {
            before.name == bucket.name && labels_without_le(before) == labels_without_le(bucket)
        });
        before.is_none_or(|before| before.value <= bucket.value)
    }
}

impl Sample {
    pub fn label(&self, name: &str) -> Option<&str> {
        let mut labels = self.labels.iter();
        let found = labels.find(|(known, _)| known == name);
        found.map(|(_, value)| value.as_str())
    }
}

fn sample(line: &str) -> Option<Sample> {
    let end = line.find(['{', ' '])?;
    let (name, mut rest) = line.split_at(end);
    let mut labels = Vec::new();
    if let Some(inside) = rest.strip_prefix('{') {
        rest = inside;
        loop {
            let (label, after) = rest.split_once("=\"")?;
            let end = end_of_value(after)?;
            labels.push((label.to_owned(), unescaped(&after[..end])));
            rest = &after[end + 1..];
            match rest.strip_prefix(',') {
                Some(more) => rest = more,
                None => break,
            }
        }
        rest = rest.strip_prefix('}')?;
    }
    let value = match rest.strip_prefix(' ')? {
        "+Inf" => f64::INFINITY,
        "-Inf" => f64::NEG_INFINITY,
        value => value.parse().ok()?,
    };
    let has_valid_names = is_valid_name(name) && labels.iter().all(|(name, _)| is_valid_name(name));
    has_valid_names.then(|| Sample {
        name: name.to_owned(),
        labels,
        value,
    })
}

fn is_valid_name(text: &str) -> bool {
    let legal = |c: char| c.is_ascii_alphanumeric() || c == '_';
    !text.is_empty() && text.chars().all(legal) && !text.starts_with(|c: char| c.is_ascii_digit())
}

/// Returns the position of the closing quote of a value.
fn end_of_value(text: &str) -> Option<usize> {
    let mut escaped = false;
    text.char_indices()
        .find(|(_, c)| {
            let ends = *c == '"' && !escaped;
            escaped = *c == '\\' && !escaped;
            ends
        })
        .map(|(index, _)| index)
}

fn unescaped(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => match chars.next() {
                Some('n') => out.push('\n'),
                Some(c) => out.push(c),
                None => out.push('\\'),
            },
            c => out.push(c),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_pages_are_refused() {
        let head = "# HELP a_total what\n# TYPE a_total counter\n";
        let buckets = "# HELP h what\n# TYPE h histogram\nh_bucket{le=\"1\"} 2\n";
        let table = [
            ("a_total 1\n".to_owned(), "current family"),
            (format!("{head}b_total 1\n"), "current family"),
            (format!("{head}a_total 1\na_total 1\n"), "is repeated"),
            (format!("{head}{head}"), "is repeated"),
            (format!("{head}a_total{{x=1}} 1\n"), "not a sample"),
            (format!("{head}a_total{{x=\"1\"}}\n"), "not a sample"),
            (format!("{head}a_total one\n"), "not a sample"),
            (format!("{head}a_total 1"), "does not end"),
            ("# TYPE a_total counter\n".to_owned(), "without its help"),
            (
                format!("{buckets}h_bucket{{le=\"2\"}} 1\n"),
                "current family",
            ),
        ];
        for (page, expected) in table {
            let error = read(&page).unwrap_err().to_string();
            assert!(error.contains(expected), "{page}: {error}");
        }
        let valid_page = format!("{buckets}h_bucket{{le=\"+Inf\"}} 2\nh_sum 1\nh_count 2\n");
        assert_eq!(read(&valid_page).unwrap()["h"].samples.len(), 4);
    }
}
