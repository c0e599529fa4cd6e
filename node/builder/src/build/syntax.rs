//! Splits a Dockerfile into instructions, as BuildKit does.

/// Each instruction with its options.
const KEYWORDS: [(&str, &str); 18] = [
    (
        "ADD",
        "checksum chmod chown exclude keep-git-dir link unpack",
    ),
    ("ARG", ""),
    ("CMD", ""),
    ("COPY", "chmod chown exclude from link parents"),
    ("ENTRYPOINT", ""),
    ("ENV", ""),
    ("EXPOSE", ""),
    ("FROM", "platform"),
    (
        "HEALTHCHECK",
        "interval retries start-interval start-period timeout",
    ),
    ("LABEL", ""),
    ("MAINTAINER", ""),
    ("ONBUILD", ""),
    ("RUN", "device mount network security"),
    ("SHELL", ""),
    ("STOPSIGNAL", ""),
    ("USER", ""),
    ("VOLUME", ""),
    ("WORKDIR", ""),
];

pub(super) struct Parsed {
    pub escape: char,
    pub instructions: Vec<Instruction>,
}

pub(super) struct SyntaxError {
    pub line: usize,
    pub problem: String,
}

pub(super) struct Instruction {
    /// The number of the first line, counted from 1.
    pub line: usize,
    /// As written, with continuation lines joined and without the content of heredocs.
    pub text: String,
    /// In upper case.
    pub keyword: String,
    /// Names without `--`, and values without quotes. A missing value is `true`.
    pub flags: Vec<(String, String)>,
    pub arguments: String,
    pub heredocs: Vec<Heredoc>,
}

pub(super) struct Heredoc {
    pub name: String,
    /// Whether the name has no quotes, so that variables in the content are replaced.
    pub expands: bool,
    /// Without leading tabs if the heredoc starts with `<<-`.
    pub content: String,
}

impl Instruction {
    pub(super) fn flag(&self, name: &str) -> Option<&str> {
        self.flag_values(name).last()
    }

    pub(super) fn flag_values(&self, name: &str) -> impl Iterator<Item = &str> {
        let matching = self.flags.iter().filter(move |(known, _)| known == name);
        matching.map(|(_, value)| value.as_str())
    }

    /// The arguments, followed by the heredocs with their delimiters.
    pub(super) fn with_heredocs(&self) -> String {
        let heredocs = self.heredocs.iter();
        let heredocs = heredocs.flat_map(|heredoc| ["\n", &heredoc.content, &heredoc.name]);
        [self.arguments.as_str()]
            .into_iter()
            .chain(heredocs)
            .collect()
    }
}

pub(super) fn parse(text: &str) -> Result<Parsed, SyntaxError> {
    let escape = read_directives(text)?;
    let is_code = |line: &&str| !line.trim().is_empty() && !line.trim().starts_with('#');
    let all: Vec<_> = text.lines().collect();
    let mut lines = all.iter().copied();
    let mut instructions = Vec::new();
    while let Some(mut part) = lines.find(is_code) {
        let line = all.len() - lines.len();
        let mut joined = String::new();
        while let Some(head) = part
            .trim_end_matches([' ', '\t', '\r'])
            .strip_suffix(escape)
            && !head.ends_with(escape)
        {
            joined += head;
            part = lines.find(is_code).unwrap_or_default();
        }
        joined += part;
        let instruction = read_instruction(line, joined.trim(), &mut lines);
        instructions.push(instruction.map_err(|problem| SyntaxError { line, problem })?);
    }
    Ok(Parsed {
        escape,
        instructions,
    })
}

/// Checks the parser directives and returns the escape character.
fn read_directives(text: &str) -> Result<char, SyntaxError> {
    let (mut escape, mut seen) = ('\\', Vec::new());
    let directives = text
        .lines()
        .map_while(|line| line.trim().strip_prefix('#')?.split_once('='));
    for (line, (name, value)) in (1..).zip(directives) {
        let (name, value) = (name.trim().to_lowercase(), value.trim());
        let fail = |problem| Err(SyntaxError { line, problem });
        match (name.as_str(), value) {
            _ if seen.contains(&name) => return fail(format!("{name} is set twice; remove one")),
            (_, "") => break,
            ("escape", "`") => escape = '`',
            ("escape", "\\") | ("check", _) => {}
            ("escape", _) => return fail("the escape character must be \\ or `".to_owned()),
            ("syntax", _) if value.contains("docker/dockerfile") => {}
            ("syntax", _) => {
                return fail(format!(
                    "the syntax {value:.100} needs a Docker engine with buildx on a worker that has `allow_privileged`"
                ));
            }
            _ => break,
        }
        seen.push(name);
    }
    Ok(escape)
}

fn read_instruction<'a>(
    line: usize,
    text: &str,
    lines: &mut (impl Iterator<Item = &'a str> + Clone),
) -> Result<Instruction, String> {
    let (keyword, mut arguments) = split_word(text, '\\');
    let keyword = keyword.to_uppercase();
    let Some((_, options)) = KEYWORDS.iter().find(|(known, _)| *known == keyword) else {
        return Err(format!(
            "unknown instruction {keyword:.40}; check its spelling and the end of the line above"
        ));
    };
    if text.contains(char::REPLACEMENT_CHARACTER) {
        return Err("the line is not valid UTF-8; save the file as UTF-8".to_owned());
    }
    let mut flags = Vec::new();
    while let Some(rest) = arguments.strip_prefix("--") {
        let (flag, rest) = split_word(rest, '\\');
        arguments = rest;
        if flag.is_empty() {
            break;
        }
        let flag = unquote(flag);
        let (name, value) = flag.split_once('=').unwrap_or((&flag, "true"));
        if !options.split_whitespace().any(|known| known == name) {
            return Err(format!(
                "{keyword} has no option --{name:.40}; check its spelling"
            ));
        }
        flags.push((name.to_owned(), value.to_owned()));
    }
    if arguments.is_empty() && !matches!(keyword.as_str(), "CMD" | "ENTRYPOINT") {
        return Err(format!("{keyword} needs an argument"));
    }
    let command = match keyword.as_str() {
        "ONBUILD" => split_word(arguments, '\\').0.to_uppercase(),
        other => other.to_owned(),
    };
    let heredocs = match command.as_str() {
        "RUN" | "COPY" | "ADD" => read_heredocs(arguments, lines)?,
        "ONBUILD" | "FROM" | "MAINTAINER" if keyword == "ONBUILD" => {
            return Err(format!("ONBUILD cannot contain {command}"));
        }
        _ => Vec::new(),
    };
    Ok(Instruction {
        line,
        text: text.to_owned(),
        keyword,
        flags,
        arguments: arguments.to_owned(),
        heredocs,
    })
}

/// Takes the heredocs that `arguments` opens from `lines`.
fn read_heredocs<'a>(
    arguments: &str,
    lines: &mut (impl Iterator<Item = &'a str> + Clone),
) -> Result<Vec<Heredoc>, String> {
    let mut heredocs = Vec::new();
    let mut words = words(arguments, '\\');
    while let Some(word) = words.next() {
        let word = word.trim_start_matches(|c: char| c.is_ascii_digit());
        let Some(opener) = word.strip_prefix("<<") else {
            continue;
        };
        let strips_tabs = opener.starts_with('-');
        let attached = &opener[usize::from(strips_tabs)..];
        let quoted = match attached {
            "" => words.next().unwrap_or_default(),
            name => name,
        };
        if quoted.is_empty() || quoted.contains(['<', ')']) {
            continue;
        }
        let name = unquote(quoted);
        let strip = |line: &'a str| line.trim_start_matches(|c| strips_tabs && c == '\t');
        if !lines.clone().any(|line| strip(line) == name) {
            // As in `$(( 1 << 2 ))`, where `<<` is a shift.
            if attached.is_empty() && arguments.contains("((") {
                continue;
            }
            return Err(format!(
                "the heredoc does not end; add a line with {name:.40}"
            ));
        }
        let content = lines.by_ref().map(strip).take_while(|line| *line != name);
        heredocs.push(Heredoc {
            content: content.flat_map(|line| [line, "\n"]).collect(),
            expands: !quoted.contains(['"', '\'']),
            name,
        });
    }
    Ok(heredocs)
}

/// The strings of an argument in JSON form, or `None` if the argument is not a JSON array.
pub(super) fn json_list(arguments: &str) -> Result<Option<Vec<String>>, String> {
    let Ok(list @ serde_json::Value::Array(_)) = serde_json::from_str(arguments) else {
        return Ok(None);
    };
    serde_json::from_value(list)
        .map_err(|_| "the list may contain only strings; put each item in double quotes".to_owned())
}

/// Splits at white space outside quotes. The words keep their quotes.
pub(super) fn words(mut text: &str, escape: char) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let (word, rest) = split_word(text, escape);
        text = rest;
        (!word.is_empty()).then_some(word)
    })
}

fn split_word(text: &str, escape: char) -> (&str, &str) {
    let mut quote = None;
    let mut characters = text.char_indices();
    while let Some((index, character)) = characters.next() {
        match (character, quote) {
            (_, None | Some('"')) if character == escape => drop(characters.next()),
            ('"' | '\'', None) => quote = Some(character),
            (_, None) if character.is_whitespace() => {
                return (&text[..index], text[index..].trim_start());
            }
            _ if quote == Some(character) => quote = None,
            _ => {}
        }
    }
    (text, "")
}

fn unquote(word: &str) -> String {
    let (mut plain, mut quote) = (String::new(), None);
    let mut characters = word.chars();
    while let Some(character) = characters.next() {
        match (character, quote) {
            ('\\', _) => plain.extend(characters.next()),
            ('"' | '\'', None) => quote = Some(character),
            _ if quote == Some(character) => quote = None,
            _ => plain.push(character),
        }
    }
    plain
}
