//! Writes the Prometheus text format, version 0.0.4.
//!
//! <https://prometheus.io/docs/instrumenting/exposition_formats/#text-based-format>

use std::fmt::{self, Write as _};

use crate::{Family, Kind};

/// A metrics page that is being written.
#[derive(Debug, Default)]
pub struct Page(String);

/// Writes the series of one family.
#[derive(Debug)]
pub struct Samples<'a> {
    page: &'a mut String,
    kind: Kind,
    name: &'a str,
    labels: &'a [&'a str],
}

/// A value of a series.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Number {
    Integer(u64),
    Float(f64),
}

impl Page {
    pub fn new() -> Self {
        Self::default()
    }

    /// Starts a family, whose parts are those of a [`Family`]. Its header is written even without
    /// series, so that collectors learn of the metric.
    pub fn start<'a>(
        &'a mut self,
        kind: Kind,
        name: &'a str,
        labels: &'a [&'a str],
        help: &str,
    ) -> Samples<'a> {
        let page = &mut self.0;
        let _ = write!(page, "# HELP {name} ");
        push_escaped(page, help, false);
        let _ = writeln!(page, "\n# TYPE {name} {kind}");
        Samples {
            page,
            kind,
            name,
            labels,
        }
    }

    pub fn family(&mut self, family: &Family) -> Samples<'_> {
        self.start(family.kind, family.name, family.labels, family.help)
    }

    /// Writes a family that has one series and no labels.
    pub fn write_unlabelled(&mut self, family: &Family, value: impl Into<Number>) {
        self.family(family).add(&[], value);
    }

    /// Writes a counter that has one series and no labels.
    pub fn counter(&mut self, name: &str, help: &str, value: u64) {
        self.start(Kind::Counter, name, &[], help).add(&[], value);
    }

    /// The same for a gauge.
    pub fn gauge(&mut self, name: &str, help: &str, value: u64) {
        self.start(Kind::Gauge, name, &[], help).add(&[], value);
    }

    pub fn into_text(self) -> String {
        self.0
    }
}

impl Samples<'_> {
    /// Writes one series. `values` are the label values, in the order of the family's labels.
    pub fn add(&mut self, values: &[&str], value: impl Into<Number>) -> &mut Self {
        debug_assert_ne!(self.kind, Kind::Histogram);
        self.line("", values, None, value.into());
        self
    }

    /// Writes one histogram. `bounds` are ascending, and they and `sum` are in seconds. `counts`
    /// are not cumulative, and the last one is for values above all bounds.
    pub fn histogram(
        &mut self,
        values: &[&str],
        bounds: &[f64],
        counts: &[u64],
        sum: f64,
    ) -> &mut Self {
        debug_assert_eq!(self.kind, Kind::Histogram);
        debug_assert_eq!(counts.len(), bounds.len() + 1);
        let bounds = bounds.iter().copied().chain([f64::INFINITY]);
        let mut cumulative_count = 0;
        for (bound, count) in bounds.zip(counts) {
            cumulative_count += count;
            self.line("_bucket", values, Some(bound), cumulative_count.into());
        }
        self.line("_sum", values, None, sum.into());
        self.line("_count", values, None, cumulative_count.into());
        self
    }

    fn line(&mut self, suffix: &str, values: &[&str], le: Option<f64>, value: Number) {
        debug_assert_eq!(values.len(), self.labels.len());
        let page = &mut *self.page;
        page.push_str(self.name);
        page.push_str(suffix);
        let mut separator = '{';
        for (name, value) in self.labels.iter().zip(values) {
            let _ = write!(page, "{separator}{name}=\"");
            push_escaped(page, value, true);
            page.push('"');
            separator = ',';
        }
        if let Some(bound) = le {
            let _ = write!(page, "{separator}le=\"{}\"", Number::Float(bound));
            separator = ',';
        }
        if separator == ',' {
            page.push('}');
        }
        let _ = writeln!(page, " {value}");
    }
}

/// Escapes the characters that would end a line or a label value.
fn push_escaped(page: &mut String, text: &str, is_label_value: bool) {
    for c in text.chars() {
        match c {
            '\\' => page.push_str("\\\\"),
            '\n' => page.push_str("\\n"),
            '"' if is_label_value => page.push_str("\\\""),
            c => page.push(c),
        }
    }
}

impl From<u64> for Number {
    fn from(value: u64) -> Self {
        Self::Integer(value)
    }
}

impl From<f64> for Number {
    fn from(value: f64) -> Self {
        Self::Float(value)
    }
}

impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Integer(value) => value.fmt(f),
            Self::Float(value) if *value == f64::INFINITY => f.write_str("+Inf"),
            Self::Float(value) if *value == f64::NEG_INFINITY => f.write_str("-Inf"),
            // Rust spells NaN as the format requires.
            Self::Float(value) => value.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read;

    const ESCAPED: Family = Family {
        name: "strange_total",
        kind: Kind::Counter,
        labels: &["app", "path"],
        help: "a \\ and\nanother line with \"quotes\"",
    };
    const TIME: Family = Family {
        name: "time_seconds",
        kind: Kind::Histogram,
        labels: &["app"],
        help: "how long it took",
    };

    #[test]
    fn the_output_follows_the_specification() {
        let mut page = Page::new();
        page.family(&ESCAPED)
            .add(&["a", "C:\\DIR\n\"x\""], 7)
            .add(&["", "ü"], f64::NAN);
        page.family(&TIME)
            .histogram(&["a"], &[0.005, 1.0], &[1, 0, 2], 12.5);
        let expected = r#"# HELP strange_total a \\ and\nanother line with "quotes"
# TYPE strange_total counter
strange_total{app="a",path="C:\\DIR\n\"x\""} 7
strange_total{app="",path="ü"} NaN
# HELP time_seconds how long it took
# TYPE time_seconds histogram
time_seconds_bucket{app="a",le="0.005"} 1
time_seconds_bucket{app="a",le="1"} 1
time_seconds_bucket{app="a",le="+Inf"} 3
time_seconds_sum{app="a"} 12.5
time_seconds_count{app="a"} 3
"#;
        assert_eq!(page.into_text(), expected);
    }

    #[test]
    fn escaped_text_round_trips() {
        let special = ["", "\\", "\\n", "a\"b", "}{,=\"", "two\nlines\\"];
        let mut page = Page::new();
        for text in special {
            page.family(&ESCAPED).add(&[text, "x"], 3);
            let read = read(&std::mem::take(&mut page).into_text()).unwrap();
            let series = &read["strange_total"];
            assert_eq!(series.samples[0].label("app"), Some(text));
            assert_eq!(series.help, ESCAPED.help);
        }
    }
}
