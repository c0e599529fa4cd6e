//! The templates of SQL scripts: the variables and raw blocks of Jinja.
//!
//! Braces start a tag only before a letter (ignoring whitespace and `-`), so that `'{{1,2},{3,4}}'`
//! and `LIKE '{%'` need no raw block. An unknown tag is an error, because the scripts clean up data
//! that is copied from another environment, and a wrongly rendered script can leave production data
//! in the copy.

pub(super) const SYNTAX: &str = "scripts can use {{environment}} and {{base_url}}; put other tags \
                                 between {% raw %} and {% endraw %} to keep them as text";

/// The values of the variables.
#[derive(Clone, Copy, Debug, Default)]
pub struct Values<'a> {
    pub environment: &'a str,
    /// Without a trailing slash.
    pub base_url: &'a str,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Error {
    pub line: usize,
    pub what: String,
}

enum Tag<'a> {
    Variable(&'a str),
    Statement(&'a str),
}

pub(super) fn render(text: &str, values: &Values<'_>) -> Result<String, Error> {
    let mut sql = String::with_capacity(text.len());
    let mut rest = text;
    // The offset of the tag that opened the current raw block.
    let mut raw = None;
    while let Some(start) = rest.find('{') {
        sql.push_str(&rest[..start]);
        rest = &rest[start..];
        let offset = text.len() - rest.len();
        let error = |what| error_at(text, offset, what);
        rest = match (tag(rest), raw) {
            (Some((Tag::Statement("endraw"), after)), Some(_)) => {
                raw = None;
                after
            }
            (None, _) | (_, Some(_)) => {
                sql.push('{');
                &rest[1..]
            }
            (Some((Tag::Statement("raw"), after)), None) => {
                raw = Some(offset);
                after
            }
            (Some((Tag::Statement(other), _)), None) => {
                return Err(error(format!("{{% {other:.40} %}} is not supported")));
            }
            (Some((Tag::Variable(name), after)), None) => {
                sql.push_str(values.get(name).map_err(error)?);
                after
            }
        };
    }
    match raw {
        Some(offset) => Err(error_at(text, offset, "the raw block has no end".into())),
        None => Ok(sql + rest),
    }
}

fn error_at(text: &str, offset: usize, what: String) -> Error {
    let line = text[..offset].matches('\n').count() + 1;
    Error { line, what }
}

/// Parses a tag at the start of `text`, and also returns the text after it.
fn tag(text: &str) -> Option<(Tag<'_>, &str)> {
    if let Some((name, after)) = enclosed(text, "{{", "}}") {
        return Some((Tag::Variable(name), after));
    }
    enclosed(text, "{%", "%}").map(|(words, after)| (Tag::Statement(words), after))
}

fn enclosed<'a>(text: &'a str, open: &str, close: &str) -> Option<(&'a str, &'a str)> {
    // Jinja's `-` for whitespace control makes no difference in SQL.
    let is_padding = |c: char| c.is_whitespace() || c == '-';
    let inner = text.strip_prefix(open)?.trim_start_matches(is_padding);
    if !inner.starts_with(|c: char| c.is_ascii_alphabetic()) {
        return None;
    }
    // A tag contains no braces. Stopping at the first one also keeps rendering linear.
    let brace = inner.find(['{', '}'])?;
    let end = brace.checked_sub(close.find('}')?)?;
    let after = inner.get(end..)?.strip_prefix(close)?;
    Some((inner[..end].trim_end_matches(is_padding), after))
}

impl<'a> Values<'a> {
    fn get(&self, name: &str) -> Result<&'a str, String> {
        let value = match name {
            "environment" => self.environment,
            "base_url" => self.base_url,
            _ => return Err(format!("there is no variable {{{{{name:.40}}}}}")),
        };
        // These characters mean the same in the string literals of every SQL dialect, so no value
        // needs escaping.
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.:/".contains(c);
        match value.chars().all(is_plain) {
            true => Ok(value),
            false => Err(format!("{name} is {value:?}, which is not safe in SQL")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VALUES: Values<'static> = Values {
        environment: "qa",
        base_url: "https://web.qa.shop.example.org",
    };

    #[test]
    fn variables_are_replaced_and_other_braces_stay() {
        for (text, sql) in [
            ("'{{environment}}-{{ environment }}'", "'qa-qa'"),
            ("'{{- base_url -}}/'", "'https://web.qa.shop.example.org/'"),
            ("'{{{environment}}}'", "'{qa}'"),
            (
                "'{{1,2},{3,4}}' '{{a,b},{c,d}}'",
                "'{{1,2},{3,4}}' '{{a,b},{c,d}}'",
            ),
            (
                r#"'{"a":{"b":"{{environment}}"}}'"#,
                r#"'{"a":{"b":"qa"}}'"#,
            ),
            (
                "LIKE '{%' OR '{%é}' '{%aé}' {",
                "LIKE '{%' OR '{%é}' '{%aé}' {",
            ),
            (
                "{% raw %}{{name}}{% if %}{%endraw%}{{environment}}",
                "{{name}}{% if %}qa",
            ),
        ] {
            assert_eq!(render(text, &VALUES).as_deref(), Ok(sql));
        }
    }

    #[test]
    fn unknown_tags_are_reported_with_their_line() {
        for (text, line, what) in [
            (
                "\n'{{enviroment}}'",
                2,
                "there is no variable {{enviroment}}",
            ),
            (
                "{{ base_url|upper }}",
                1,
                "there is no variable {{base_url|upper}}",
            ),
            ("\n\n{% if a %}", 3, "{% if a %} is not supported"),
            ("\n{% raw %}\n", 2, "the raw block has no end"),
        ] {
            let what = what.to_owned();
            assert_eq!(render(text, &VALUES), Err(Error { line, what }));
        }
    }

    #[test]
    fn a_value_cannot_end_a_string_literal() {
        for base_url in ["http://a'; DROP TABLE t", "http://a\\"] {
            let values = Values { base_url, ..VALUES };
            assert!(render("'{{base_url}}'", &values).is_err(), "{base_url}");
        }
    }
}
