//! Reads and writes `.env` files. Messages give line numbers and never text, because a malformed
//! line can be part of a secret.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

/// The remedy for every [`Error`].
pub const HINT: &str =
    "names have letters, digits, _, . and -; a value of several lines needs quotes";

/// The maximum number of line numbers in one warning.
const MAX_LISTED_LINES: usize = 5;

/// Escape sequences, each with the character that it stands for.
type Escapes = &'static [(&'static str, char)];

const DOUBLE_QUOTE_ESCAPES: Escapes = &[
    ("\\n", '\n'),
    ("\\r", '\r'),
    ("\\t", '\t'),
    ("\\\"", '"'),
    ("\\$", '$'),
    ("\\\\", '\\'),
];
const SINGLE_QUOTE_ESCAPES: Escapes = &[("'\\''", '\''), ("\\'", '\'')];

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("line {0} is not NAME=VALUE")]
    NotAnAssignment(usize),
    #[error("the quote in line {0} is not closed at the end of a line")]
    Unclosed(usize),
    #[error("line {0} looks like the rest of the value before it")]
    WrappedValue(usize),
}

#[derive(Debug, Default)]
pub struct File {
    pub variables: BTreeMap<String, String>,
    /// The numbers of the lines that other tools would read differently, by message.
    warnings: BTreeMap<&'static str, Vec<usize>>,
    /// The assignments in their order, with `$$` for each `$` that is quoted.
    templates: Vec<(String, String)>,
}

impl File {
    pub fn parse(text: &str) -> Result<Self, Error> {
        let text = text.replace("\r\n", "\n").replace('\r', "\n");
        let (mut file, mut rest, mut number, mut previous) = (Self::default(), &*text, 1, "");
        while !rest.is_empty() {
            // Concatenated files have a byte order mark each, and decoding removes only the first.
            rest = rest.trim_start_matches('\u{feff}');
            let (line, mut after) = split_line(rest);
            if is_base64_end(line) && ends_with_base64(previous) {
                return Err(Error::WrappedValue(number));
            }
            if let Some(reason) = reason_to_skip(line) {
                file.warn(number, reason);
            } else if !is_comment(line) {
                after = file.assignment(rest, number)?;
            }
            number += rest[..rest.len() - after.len()].matches('\n').count();
            (rest, previous) = (after, line);
        }
        Ok(file)
    }

    pub fn warnings(&self) -> impl Iterator<Item = String> {
        self.warnings.iter().map(|(message, lines)| {
            let listed: Vec<_> = lines
                .iter()
                .take(MAX_LISTED_LINES)
                .map(usize::to_string)
                .collect();
            let plural = if lines.len() > 1 { "s" } else { "" };
            let more = if lines.len() > MAX_LISTED_LINES {
                ", ..."
            } else {
                ""
            };
            format!("line{plural} {}{more}: {message}", listed.join(", "))
        })
    }

    /// Reads the assignment at the start of `text` and returns the lines after it.
    fn assignment<'a>(&mut self, text: &'a str, line: usize) -> Result<&'a str, Error> {
        let (left, _) = split_line(text)
            .0
            .split_once('=')
            .ok_or(Error::NotAnAssignment(line))?;
        let name = match left.split_whitespace().collect::<Vec<_>>()[..] {
            [name] | ["export", name] if is_name(name) => name,
            _ => return Err(Error::NotAnAssignment(line)),
        };
        let (value, rest) = self.value(&text[left.len() + 1..], line)?;
        self.templates.push((
            name.to_owned(),
            as_template(&text[left.len() + 1..], &value),
        ));
        let earlier = self.variables.insert(name.to_owned(), value);
        if earlier.is_some_and(|earlier| earlier != self.variables[name]) {
            self.warn(line, "the name is repeated; the last value is used");
        }
        Ok(rest)
    }

    fn value<'a>(&mut self, text: &'a str, line: usize) -> Result<(String, &'a str), Error> {
        let start = text.trim_start_matches([' ', '\t']);
        let (first_line, later_lines) = split_line(text);
        let Some(quote) = start.chars().next().filter(|c| "\"'`".contains(*c)) else {
            return Ok((self.unquoted(first_line, line), later_lines));
        };
        let body = &start[1..];
        let read = match quote {
            '"' => quoted(body, quote, DOUBLE_QUOTE_ESCAPES),
            // Try without escapes first, so that the backslash in 'C:\dir\' does not escape the
            // closing quote.
            '\'' => quoted(body, quote, &[]).or_else(|| quoted(body, quote, SINGLE_QUOTE_ESCAPES)),
            _ => quoted(body, quote, &[]),
        };
        let Some((value, rest)) = read else {
            if !split_line(body).0.contains(quote) {
                return Err(Error::Unclosed(line));
            }
            self.warn(
                line,
                "the quotes are kept, because they do not enclose the value",
            );
            return Ok((first_line.trim().to_owned(), later_lines));
        };
        match quote {
            '"' => self.check_references(&body[..body.len() - rest.len()], line),
            '`' => self.warn(line, "backticks are read as quotes; no command is run"),
            _ => {}
        }
        Ok((value, rest))
    }

    fn unquoted(&mut self, text: &str, line: usize) -> String {
        let mut hashes = text.match_indices('#').map(|(at, _)| &text[..at]);
        let value = hashes.find(|before| before.ends_with([' ', '\t']));
        if value.is_some() {
            self.warn(
                line,
                "# after a space starts a comment; quote the value to keep it",
            );
        }
        let value = value.unwrap_or(text).trim_matches([' ', '\t']);
        if value.contains('#') {
            self.warn(line, "# without a space before it is part of the value");
        }
        self.check_references(value, line);
        value.to_owned()
    }

    /// Warns about `$NAME`, which other tools would expand.
    fn check_references(&mut self, text: &str, line: usize) {
        let starts_name = |c: char| c.is_ascii_alphabetic() || "_{(".contains(c);
        let mut dollars = text.match_indices('$').map(|(at, _)| text.split_at(at));
        if dollars
            .any(|(before, after)| !before.ends_with('\\') && after[1..].starts_with(starts_name))
        {
            self.warn(line, "$NAME is kept as text; variables are not expanded");
        }
    }

    fn warn(&mut self, line: usize, message: &'static str) {
        self.warnings.entry(message).or_default().push(line);
    }
}

/// Returns one line for each variable, which [`File::parse`] reads back unchanged.
pub fn write(variables: &BTreeMap<String, String>) -> String {
    variables
        .iter()
        .map(|(name, value)| line(name, value))
        .collect()
}

/// Formats one variable. The value is quoted only if necessary, because a script that takes the
/// text after `=` would get the quotes too.
pub fn line(name: &str, value: &str) -> String {
    let plain = format!("{name}={value}");
    let round_trips = |file: File| file.variables.get(name).is_some_and(|read| read == value);
    // Quote a value that starts with a quote character. Otherwise the parser could read it as a
    // quoted value that ends on a later line.
    if !value.starts_with(['"', '\'', '`'])
        && !is_base64_end(&plain)
        && File::parse(&plain).is_ok_and(round_trips)
    {
        return plain + "\n";
    }
    let mut line = format!("{name}=\"");
    for c in value.chars() {
        match DOUBLE_QUOTE_ESCAPES
            .iter()
            .find(|(_, escaped)| *escaped == c)
        {
            Some((escape, _)) => line.push_str(escape),
            None => line.push(c),
        }
    }
    line + "\"\n"
}

/// Returns whether `name` is a valid variable name. The cluster checks names too, but its error
/// quotes the name, which may be part of a secret.
pub fn is_name(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c))
}

/// Recognises the lines that other tools accept, but that set no variable here. Any other malformed
/// line is an error, because it can be the rest of a value that lacks quotes.
fn reason_to_skip(line: &str) -> Option<&'static str> {
    let line = line.trim();
    let line = line.strip_prefix("export ").unwrap_or(line);
    let is_upper_case = |name: &str| {
        name.contains(|c: char| c.is_ascii_uppercase())
            && name
                .chars()
                .all(|c| matches!(c, 'A'..='Z' | '0'..='9' | '_'))
    };
    match line.split_once('=') {
        None if is_upper_case(line) && is_name(line) => Some("skipped, because it has no value"),
        Some((name, _)) if is_upper_case(name) && name.contains('_') && !is_name(name) => {
            Some("skipped, because a name cannot begin with a digit")
        }
        _ => None,
    }
}

/// Returns the value up to `quote` and the lines after it, or `None` unless only spaces or a
/// comment follow the closing quote on its line.
fn quoted<'a>(
    mut text: &'a str,
    quote: char,
    escapes: &[(&str, char)],
) -> Option<(String, &'a str)> {
    let mut value = String::new();
    loop {
        if let Some((escape, c)) = escapes.iter().find(|(escape, _)| text.starts_with(escape)) {
            value.push(*c);
            text = &text[escape.len()..];
            continue;
        }
        let c = text.chars().next()?;
        text = &text[c.len_utf8()..];
        if c == quote {
            let (end, rest) = split_line(text);
            return is_comment(end).then_some((value, rest));
        }
        value.push(c);
    }
}

fn split_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

/// Returns whether the text is blank or a comment.
fn is_comment(text: &str) -> bool {
    matches!(text.trim_start().chars().next(), None | Some('#'))
}

/// Returns whether a line looks like the padded last line of wrapped base64. Such a line parses as
/// an assignment, but must be rejected: part of a secret would appear in the cluster's event log as
/// a variable name.
fn is_base64_end(line: &str) -> bool {
    let data = line.trim_end_matches('=');
    line.len().is_multiple_of(4)
        && matches!(line.len() - data.len(), 1 | 2)
        && data.chars().all(|c| c.is_ascii_alphanumeric())
        && data.contains(char::is_lowercase)
        && data.contains(char::is_uppercase)
}

/// Returns whether a line ends with a full line of wrapped base64, which has 64 or 76 characters.
fn ends_with_base64(line: &str) -> bool {
    let is_base64_char = |c: &char| c.is_ascii_alphanumeric() || "+/".contains(*c);
    matches!(
        line.chars().rev().take_while(is_base64_char).count(),
        64 | 76
    )
}

/// Reads a file as Compose does, which expands references. Returns templates, in their order.
pub(crate) fn templates(text: &str) -> Result<Vec<(String, String)>, Error> {
    Ok(File::parse(text)?.templates)
}

/// `written` begins with the text from which `value` was read.
fn as_template(written: &str, value: &str) -> String {
    let written = written.trim_start_matches([' ', '\t']);
    if written.starts_with('\'') {
        return fleet_model::manifest::template::escape(value);
    }
    let escapes = [&[("\\$", '\0')], DOUBLE_QUOTE_ESCAPES].concat();
    let read = written
        .strip_prefix('"')
        .and_then(|body| quoted(body, '"', &escapes));
    read.map_or_else(|| value.to_owned(), |(text, _)| text.replace('\0', "$$"))
}
