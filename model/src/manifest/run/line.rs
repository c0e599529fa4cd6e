//! Splits a command line into words, and finds out whether it needs a shell.
//!
//! Some characters are special to a shell but are common in arguments that were written for none,
//! as in `app:create_app()`, `--origin=*` and `--dsn=db?a=1&b=2`. They stay text.

use std::str::Chars;

use super::references::{self, Lookup, Reference};

/// Keywords and builtins for which no program exists.
const SHELL_WORDS: [&str; 16] = [
    "!", ".", "{", "case", "cd", "eval", "exec", "exit", "export", "for", "if", "set", "source",
    "trap", "ulimit", "umask",
];

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the command {0:?} has an unclosed quote or ends with a backslash")]
pub struct UnclosedQuote(String);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Syntax {
    /// Words, quotes, `$NAME` and `${NAME}`.
    Words,
    /// One program whose words only a shell can compute, as with `$(date)` or `${PORT:-80}`.
    Substitutions,
    /// Several commands, a redirection, an assignment or a builtin.
    Script,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Quote {
    None,
    Double,
    Single,
    Backslash,
}

#[derive(Default)]
struct Word {
    /// The text, divided where its quoting changes.
    parts: Vec<(Quote, String)>,
    /// The word as written.
    source: String,
    /// It starts a line that is indented or starts with an option.
    continues: bool,
}

pub(super) struct Line {
    words: Vec<Word>,
    pub(super) syntax: Syntax,
}

impl Line {
    /// With `has_entrypoint`, a first word such as `export` may be a subcommand of the entrypoint.
    pub(super) fn parse(text: &str, has_entrypoint: bool) -> Result<Self, UnclosedQuote> {
        let (mut words, mut has_second_line) = (Vec::<Word>::new(), false);
        let (mut chars, mut ends_line) = (text.chars(), false);
        let mut starts_line = false;
        while let Some(c) = chars.clone().next() {
            if c == '#' {
                let rest = chars.as_str();
                chars = rest[rest.find('\n').unwrap_or(rest.len())..].chars();
            } else if let Some(rest) = chars.as_str().strip_prefix("\\\n") {
                chars = rest.chars();
            } else if c.is_ascii_whitespace() {
                // An indented line, or one that starts with an option, continues the command.
                ends_line = c == '\n';
                starts_line |= ends_line;
                chars.next();
            } else {
                has_second_line |= ends_line && c != '-' && !words.is_empty();
                let continues = starts_line && (!ends_line || c == '-');
                (starts_line, ends_line) = (false, false);
                match Word::parse(&mut chars) {
                    Some(word) => words.push(Word { continues, ..word }),
                    // It may be an apostrophe in a here-document.
                    None if words.iter().any(Word::has_operator) => break,
                    None => return Err(UnclosedQuote(text.to_owned())),
                }
            }
        }
        let starts_script = words.first().is_some_and(|first| {
            first.is_assignment() || !has_entrypoint && SHELL_WORDS.contains(&first.source.as_str())
        });
        let syntax = if starts_script || has_second_line || words.iter().any(Word::has_operator) {
            Syntax::Script
        } else if words.iter().any(Word::has_substitution) {
            Syntax::Substitutions
        } else {
            Syntax::Words
        };
        Ok(Self { words, syntax })
    }

    /// Returns the words without their quotes.
    pub(super) fn words(&self) -> Vec<String> {
        let text = |word: &Word| word.parts.iter().map(|(_, text)| text.as_str()).collect();
        self.words.iter().map(text).collect()
    }

    /// Returns the line without comments and line breaks. Operators inside its words stay text for a
    /// shell, except in a substitution.
    pub(super) fn on_one_line(&self) -> String {
        let words: Vec<&str> = self.words.iter().map(|word| &*word.source).collect();
        let (mut text, mut closers, mut is_escaped) = (String::new(), Vec::new(), false);
        for c in words.join(" ").chars() {
            match (closers.last(), c) {
                _ if is_escaped => is_escaped = false,
                (Some(closer), _) if *closer == c => drop(closers.pop()),
                (Some('\''), _) | (Some('"'), '\'') => {}
                (_, '\\') => is_escaped = true,
                (_, '\'' | '"' | '`') => closers.push(c),
                (inside, '(') if text.ends_with('$') || inside == Some(&')') => closers.push(')'),
                (_, '{') if text.ends_with('$') => closers.push('}'),
                (None, '&' | ';' | '|' | '<' | '>' | '(' | ')') => text.push('\\'),
                _ => {}
            }
            text.push(c);
        }
        text
    }

    /// Returns the first `count` words with the values of variables. As in a shell, the value of an
    /// unquoted `$NAME` is split at blanks. That of `${NAME}` is not.
    pub(super) fn expand(&self, count: usize, value: Lookup<'_, '_>) -> Vec<String> {
        // It cannot be in a command or a variable.
        const BOUNDARY: &str = "\0";
        let mut all = Vec::new();
        for word in &self.words[..count] {
            let (mut text, mut is_split) = (String::new(), false);
            for (quote, part) in &word.parts {
                text += &references::replace(part, |it| match quote {
                    Quote::None if !it.braced => {
                        is_split = true;
                        Some(value(it.name)?.replace([' ', '\t', '\n'], BOUNDARY))
                    }
                    Quote::Single if !it.is_explicit() => None,
                    _ => value(it.name).map(String::from),
                });
            }
            let fields = text
                .split(BOUNDARY)
                .filter(|it| !is_split || !it.is_empty());
            all.extend(fields.map(String::from));
        }
        all
    }

    /// Returns the first word of a line that seems to continue a command, which a shell ends before it.
    pub(super) fn continuation(&self) -> Option<String> {
        // A script indents the body of a compound command, and `case` has patterns such as `-v)`.
        let has_blocks = self.words.iter().any(|it| {
            ["then", "do", "case"].contains(&&*it.source)
                || it.source.starts_with('(')
                || it.source.ends_with(['{', '('])
        });
        let is_indented = self.words.first()?.continues;
        let mut pairs = self.before_here_document().zip(&self.words[1..]);
        let (_, word) = pairs.find(|(previous, word)| {
            let is_option = word.source.starts_with('-') && !word.source.ends_with(')');
            word.continues
                && !previous.source.ends_with(['&', '|', ';'])
                && (is_option || !(has_blocks || is_indented))
        })?;
        Some(word.source.clone())
    }

    /// Returns the name of a parameter that a shell cuts from its word, as `b` in `db?a=1&b=2`.
    pub(super) fn cut_parameter(&self) -> Option<String> {
        let words = self.before_here_document().filter(|it| !it.has_operator());
        let after = words
            .flat_map(Word::unquoted)
            .flat_map(|text| text.split('&').skip(1));
        let mut names = after.filter_map(|text| text.split('=').next());
        let is_name = |name: &&str| name.starts_with(char::is_alphabetic) && !name.contains(')');
        names.find(is_name).map(String::from)
    }

    /// Returns the variables that a shell takes from its environment, unless the script allows for
    /// their absence or may set them.
    pub(super) fn required_names(&self) -> Vec<String> {
        let (mut names, mut other_text) = (Vec::new(), String::new());
        let mut is_test = false;
        for word in self.before_here_document() {
            match &*word.source {
                "." | "source" | "eval" => break,
                "[" | "[[" | "test" | "case" => is_test = true,
                "&&" | "||" | "then" | "do" | "in" => is_test = false,
                _ if word.has_substitution() && other_text.ends_with("export ") => break,
                _ => {}
            }
            for (quote, text) in &word.parts {
                other_text += &references::replace(text, |it| {
                    (!is_test && *quote != Quote::Single).then(|| {
                        names.push(it.name.to_owned());
                        " ".to_owned()
                    })
                });
            }
            other_text.push(' ');
        }
        // Any other mention counts, as in `A=1`, `read A` and `${A:-x}`.
        let mentions = other_text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let mentions: std::collections::BTreeSet<_> = mentions.collect();
        names.retain(|name| !mentions.contains(name.as_str()));
        names
    }

    fn before_here_document(&self) -> impl Iterator<Item = &Word> {
        self.words
            .iter()
            .take_while(|word| !word.unquoted().any(|text| text.contains("<<")))
    }

    /// Returns the first word that looks like a pattern of paths, unless a shell runs the line.
    pub(super) fn pattern(&self) -> Option<String> {
        let words = self.words.iter().filter(|_| self.syntax == Syntax::Words);
        let mut patterns = words.filter(|word| word.unquoted().any(|text| text.contains('*')));
        let is_path = |word: &&Word| word.source.contains(['/', '.']) && !word.source.contains('=');
        patterns.find(is_path).map(|word| word.source.clone())
    }
}

impl Word {
    /// Reads up to the next unquoted blank. Returns `None` if a quote is not closed.
    fn parse(chars: &mut Chars<'_>) -> Option<Self> {
        let (start, mut word, mut quote) = (chars.as_str(), Self::default(), Quote::None);
        while let Some(c) = chars.clone().next() {
            if quote == Quote::None && c.is_ascii_whitespace() {
                break;
            }
            chars.next();
            match (quote, c) {
                (Quote::None, '\'' | '"') => {
                    quote = if c == '"' {
                        Quote::Double
                    } else {
                        Quote::Single
                    };
                    word.parts.push((quote, String::new()));
                }
                (Quote::Single, '\'') | (Quote::Double, '"') => quote = Quote::None,
                (Quote::None | Quote::Double, '\\') => match chars.next()? {
                    '\n' => {}
                    next if quote == Quote::None || "$`\"\\".contains(next) => {
                        word.parts.push((Quote::Backslash, next.into()));
                    }
                    next => ['\\', next].into_iter().for_each(|c| word.push(quote, c)),
                },
                _ => word.push(quote, c),
            }
        }
        word.source = start[..start.len() - chars.as_str().len()].to_owned();
        (quote == Quote::None).then_some(word)
    }

    fn push(&mut self, quote: Quote, c: char) {
        match self.parts.last_mut() {
            Some((last, text)) if *last == quote => text.push(c),
            _ => self.parts.push((quote, c.into())),
        }
    }

    fn unquoted(&self) -> impl Iterator<Item = &str> {
        let parts = self.parts.iter().filter(|(quote, _)| *quote == Quote::None);
        parts.map(|(_, text)| text.as_str())
    }

    fn has_operator(&self) -> bool {
        const OPERATORS: [char; 5] = [';', '&', '|', '<', '>'];
        let is_value = self.source.contains('=') || self.source.contains("://");
        let last = self.parts.last().filter(|(quote, _)| *quote == Quote::None);
        last.is_some_and(|(_, text)| text.ends_with(OPERATORS))
            || self.unquoted().any(|text| match is_value {
                true => text.contains("&&") || text.contains("||"),
                false => text.contains(OPERATORS),
            })
    }

    fn has_substitution(&self) -> bool {
        let is_complex = |text: &str| {
            let mut braces = text.match_indices("${");
            text.contains("$(") || braces.any(|(at, _)| Reference::parse(&text[at..]).is_none())
        };
        self.parts.iter().any(|(quote, text)| match quote {
            Quote::None => is_complex(text) || text.contains('`'),
            Quote::Double => is_complex(text),
            Quote::Single | Quote::Backslash => false,
        })
    }

    /// Only capitals count, because an entrypoint may take arguments such as `mode=fast`.
    fn is_assignment(&self) -> bool {
        self.source.split_once('=').is_some_and(|(name, _)| {
            name.starts_with(|c: char| c.is_ascii_uppercase())
                && name
                    .chars()
                    .all(|c| matches!(c, 'A'..='Z' | '0'..='9' | '_'))
        })
    }
}
