//! Splits a Dockerfile into instructions. Checking them is left to buildah or Docker.

use std::ops::Range;

pub(super) struct Instruction {
    /// The line numbers, counted from 0, including continuation lines and heredocs.
    pub lines: Range<usize>,
    /// In upper case.
    pub keyword: String,
    pub flags: Vec<String>,
    pub arguments: String,
    /// The lines of all heredocs, with their delimiters.
    pub heredoc_lines: Vec<String>,
    /// The delimiter of a heredoc that does not end.
    pub missing_delimiter: Option<String>,
}

pub(super) fn parse(text: &str) -> Vec<Instruction> {
    let escape = escape_character(text);
    let is_code = |line: &&str| !line.trim().is_empty() && !line.trim().starts_with('#');
    let all: Vec<_> = text.lines().collect();
    let mut lines = all.iter().copied();
    let mut instructions = Vec::new();
    while let Some(mut line) = lines.find(is_code) {
        let start = all.len() - lines.len() - 1;
        let mut joined = String::new();
        while let Some(head) = line.trim_end().strip_suffix(escape) {
            joined += head;
            line = lines.find(is_code).unwrap_or_default();
        }
        joined += line;
        let (keyword, mut arguments) = split_word(joined.trim());
        let mut flags = Vec::new();
        while arguments.starts_with("--") {
            let (flag, rest) = split_word(arguments);
            flags.push(flag.to_owned());
            arguments = rest;
        }
        let keyword = keyword.to_uppercase();
        let mut heredoc_lines = Vec::new();
        let mut missing_delimiter = None;
        if matches!(keyword.as_str(), "RUN" | "COPY" | "ADD") {
            missing_delimiter = read_heredocs(arguments, &mut lines, &mut heredoc_lines).err();
        }
        instructions.push(Instruction {
            lines: start..all.len() - lines.len(),
            keyword,
            flags,
            arguments: arguments.to_owned(),
            heredoc_lines,
            missing_delimiter,
        });
    }
    instructions
}

fn escape_character(text: &str) -> char {
    let mut directives = text
        .lines()
        .map_while(|line| line.strip_prefix('#')?.split_once('='));
    match directives.find(|(name, _)| name.trim().eq_ignore_ascii_case("escape")) {
        Some((_, value)) if value.trim() == "`" => '`',
        _ => '\\',
    }
}

/// Moves the heredocs that `arguments` opens from `lines` to `body`. If a heredoc does not end, the
/// error is its delimiter.
fn read_heredocs<'a>(
    mut arguments: &str,
    lines: &mut impl Iterator<Item = &'a str>,
    body: &mut Vec<String>,
) -> Result<(), String> {
    while !arguments.is_empty() {
        let (word, rest) = split_word(arguments);
        arguments = rest;
        let opener = word
            .trim_start_matches(|c: char| c.is_ascii_digit())
            .strip_prefix("<<");
        let Some(name) = opener.filter(|name| !name.is_empty() && !name.contains(['<', ')']))
        else {
            continue;
        };
        let strips_tabs = name.starts_with('-');
        let delimiter = name[usize::from(strips_tabs)..].replace(['"', '\'', '\\'], "");
        loop {
            let line = lines.next().ok_or_else(|| delimiter.clone())?;
            let line = line.trim_start_matches(|c| strips_tabs && c == '\t');
            body.push(line.to_owned());
            if line == delimiter {
                break;
            }
        }
    }
    Ok(())
}

/// Splits at the first white space outside quotes.
pub(super) fn split_word(text: &str) -> (&str, &str) {
    let mut quote = None;
    let mut characters = text.char_indices();
    while let Some((index, character)) = characters.next() {
        match (character, quote) {
            ('\\', None | Some('"')) => drop(characters.next()),
            ('"' | '\'', None) => quote = Some(character),
            (' ' | '\t', None) => return (&text[..index], text[index..].trim_start()),
            _ if quote == Some(character) => quote = None,
            _ => {}
        }
    }
    (text, "")
}
