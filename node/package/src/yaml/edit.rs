//! Changes a YAML text and keeps its comments, layout and line ends.

use std::ops::Range;

use fleet_manifest::compose::quoted;
use serde_json::{Map, Value};
use serde_saphyr::granit_parser::{Event, Parser, ScalarStyle, StructureStyle};

use super::parse;

const DEFAULT_INDENT: usize = 2;

/// Returns `text` with the content `wanted`, which may add entries and items and replace scalars.
/// Returns `None` if the result would have any other content, for example through an anchor.
pub(crate) fn edit(text: &str, wanted: &Value) -> Option<String> {
    let mut result = text.to_owned();
    // A change of an anchor also reaches its aliases, so these are changed only afterwards.
    for overrides in [false, true] {
        let current = parse(&result);
        if current != *wanted {
            result = Editor::new(&result, overrides).run(&current, wanted)?;
        }
    }
    (parse(&result) == *wanted).then_some(result)
}

struct Node {
    /// From its first token to its last, without comments.
    range: Range<usize>,
    is_flow: bool,
    kind: Kind,
    /// The items of a list, or the keys and values of a mapping in turn.
    children: Vec<Node>,
}

enum Kind {
    /// A key without a value, or a text without a node.
    Empty,
    Scalar(String),
    Alias,
    List,
    Mapping,
}

impl Node {
    fn read(text: &str) -> Option<Self> {
        let node = |range, kind, is_flow| Self {
            range,
            is_flow,
            kind,
            children: Vec::new(),
        };
        let mut open: Vec<Self> = Vec::new();
        for event in Parser::new_from_str(text) {
            let (event, span) = event.ok()?;
            let range = span.start.byte_offset()?..span.end.byte_offset()?;
            let written = text.get(range.clone()).unwrap_or_default().trim_end();
            let range = range.start..range.start + written.len();
            let complete = match event {
                Event::MappingStart(style, ..) => {
                    open.push(node(range, Kind::Mapping, style == StructureStyle::Flow));
                    continue;
                }
                Event::SequenceStart(style, ..) => {
                    open.push(node(range, Kind::List, style == StructureStyle::Flow));
                    continue;
                }
                Event::MappingEnd | Event::SequenceEnd => {
                    let mut closed = open.pop()?;
                    closed.range.end = match closed.is_flow && written.starts_with([']', '}']) {
                        true => range.start + 1,
                        false => closed.children.last()?.range.end,
                    };
                    closed
                }
                Event::Scalar(value, ScalarStyle::Plain, ..)
                    if value.is_empty() || value == "~" && written != "~" =>
                {
                    let before = open.last().and_then(|it| it.children.last());
                    let end = before.map_or(0, |it| it.range.end);
                    let end = end + usize::from(text[end..].starts_with(':'));
                    node(end..end, Kind::Empty, false)
                }
                Event::Scalar(value, ..) => node(range, Kind::Scalar(value.into_owned()), false),
                Event::Alias(_) => node(range, Kind::Alias, false),
                _ => continue,
            };
            match open.last_mut() {
                Some(parent) => parent.children.push(complete),
                None => return Some(complete),
            }
        }
        Some(node(0..0, Kind::Empty, false))
    }

    fn entries(&self) -> impl Iterator<Item = (&Self, &Self)> {
        let pairs = self.children.as_chunks::<2>().0.iter();
        let is_mapping = matches!(self.kind, Kind::Mapping);
        pairs.filter(move |_| is_mapping).map(|[k, v]| (k, v))
    }

    fn entry(&self, name: &str) -> Option<(&Self, &Self)> {
        self.entries()
            .find(|(key, _)| matches!(&key.kind, Kind::Scalar(it) if it == name))
    }
}

struct Editor<'a> {
    text: &'a str,
    /// Whether it also changes what aliases and merge keys provide.
    overrides: bool,
    line_end: &'static str,
    /// The spaces by which the file indents a level.
    indent: usize,
    /// A file that is JSON stays JSON.
    is_json: bool,
    changes: Vec<(Range<usize>, String)>,
}

impl<'a> Editor<'a> {
    fn new(text: &'a str, overrides: bool) -> Self {
        Self {
            text,
            overrides,
            line_end: if text.contains("\r\n") { "\r\n" } else { "\n" },
            indent: DEFAULT_INDENT,
            is_json: serde_json::from_str::<Value>(text).is_ok(),
            changes: Vec::new(),
        }
    }

    fn run(mut self, current: &Value, wanted: &Value) -> Option<String> {
        let root = Node::read(self.text)?;
        let step = root.entries().find_map(|(key, value)| {
            let (inner, _) = value.entries().next().filter(|_| !value.is_flow)?;
            self.column(inner).checked_sub(self.column(key))
        });
        self.indent = step.unwrap_or(DEFAULT_INDENT);
        match root.kind {
            Kind::Empty => {
                let lines = self.block(wanted.as_object()?, 0, "");
                self.insert(self.text.trim_end_matches(['\r', '\n']).len(), lines);
            }
            _ => self.change(&root, current, wanted, true),
        }
        // The sort is stable, so a node gets its entries before the node around it.
        self.changes.sort_by_key(|(range, _)| range.start);
        let (mut result, mut position) = (String::new(), 0);
        for (range, new) in &self.changes {
            result.extend([self.text.get(position..range.start)?, new]);
            position = range.end;
        }
        Some(result + self.text.get(position..)?)
    }

    fn change(&mut self, node: &Node, current: &Value, wanted: &Value, is_root: bool) {
        match (&node.kind, wanted) {
            _ if current == wanted => {}
            (Kind::Mapping, Value::Object(wanted)) => self.mapping(node, current, wanted, is_root),
            (Kind::List, Value::Array(wanted)) => {
                for (index, (item, wanted)) in node.children.iter().zip(wanted).enumerate() {
                    self.change(item, &current[index], wanted, false);
                }
                for item in wanted.iter().skip(node.children.len()) {
                    self.push(node, self.flow(item));
                }
            }
            (Kind::Alias, _) if !self.overrides => {}
            (Kind::Alias, Value::Object(wanted)) => {
                let merge = format!("<<: {}", &self.text[node.range.clone()]);
                let changed = wanted.iter().filter(|(name, it)| current[name] != **it);
                let entries = [merge].into_iter().chain(changed.map(|it| self.entry(it)));
                let new = format!("{{{}}}", Vec::from_iter(entries).join(", "));
                self.changes.push((node.range.clone(), new));
            }
            (Kind::Empty, _) => self.insert(node.range.end, format!(" {}", self.flow(wanted))),
            _ => self.changes.push((node.range.clone(), self.flow(wanted))),
        }
    }

    fn mapping(
        &mut self,
        node: &Node,
        current: &Value,
        wanted: &Map<String, Value>,
        is_root: bool,
    ) {
        let mut added = Map::new();
        for (name, wanted) in wanted.iter().filter(|(name, it)| current[name] != **it) {
            match (node.entry(name), wanted) {
                (Some((key, value)), Value::Object(entries))
                    if matches!(value.kind, Kind::Empty) && !node.is_flow =>
                {
                    let lines = self.block(entries, self.column(key) + self.indent, "");
                    self.insert(self.end_of_line(value.range.end), lines);
                }
                (Some((_, value)), _) => self.change(value, &current[name], wanted, false),
                (None, _) if self.overrides || node.entry("<<").is_none() => {
                    added.insert(name.clone(), wanted.clone());
                }
                (None, _) => {}
            }
        }
        match node.children.first().filter(|_| !node.is_flow) {
            Some(first) => {
                let is_spaced = is_root && self.text[node.range.clone()].lines().any(str::is_empty);
                let gap = if is_spaced { self.line_end } else { "" };
                let lines = self.block(&added, self.column(first), gap);
                self.insert(
                    self.end_of_comments(node.range.end, self.column(first)),
                    lines,
                );
            }
            None if added.is_empty() => {}
            None => {
                let entries = Vec::from_iter(added.iter().map(|it| self.entry(it)));
                self.push(node, entries.join(", "));
            }
        }
    }

    /// Adds an item to a list, or an entry to a mapping in flow style.
    fn push(&mut self, node: &Node, new: String) {
        let Some((first, last)) = node.children.first().zip(node.children.last()) else {
            return self.insert(node.range.start + 1, new);
        };
        let before = self.before(first.range.start);
        let margin = &before[..before.len() - before.trim_start().len()];
        let end = self.line_end;
        match (node.is_flow, margin == before) {
            (false, _) => {
                let line = format!("{end}{margin}- {new}");
                self.insert(self.end_of_line(last.range.end), line);
            }
            (true, true) => self.insert(last.range.end, format!(",{end}{margin}{new}")),
            (true, false) => self.insert(last.range.end, format!(", {new}")),
        }
    }

    /// Returns entries in block style. Each line begins with a line end, and each entry with `gap`.
    fn block(&self, entries: &Map<String, Value>, column: usize, gap: &str) -> String {
        let line = |(name, value): (&String, &Value)| {
            let value = match value {
                Value::Object(inner) if !inner.is_empty() => {
                    self.block(inner, column + self.indent, "")
                }
                value => format!(" {}", self.flow(value)),
            };
            format!(
                "{gap}{}{:column$}{}:{value}",
                self.line_end,
                "",
                quoted(name)
            )
        };
        entries.iter().map(line).collect()
    }

    fn flow(&self, value: &Value) -> String {
        match value {
            Value::String(text) if !self.is_json => quoted(text),
            Value::Array(items) => {
                let items = Vec::from_iter(items.iter().map(|it| self.flow(it)));
                format!("[{}]", items.join(", "))
            }
            Value::Object(entries) => {
                let entries = Vec::from_iter(entries.iter().map(|it| self.entry(it)));
                format!("{{{}}}", entries.join(", "))
            }
            scalar => scalar.to_string(),
        }
    }

    fn entry(&self, (name, value): (&String, &Value)) -> String {
        format!("{}: {}", self.flow(&name.as_str().into()), self.flow(value))
    }

    fn insert(&mut self, position: usize, new: String) {
        self.changes.push((position..position, new));
    }

    /// Returns the part of a line before a position.
    fn before(&self, position: usize) -> &'a str {
        self.text[..position]
            .rsplit('\n')
            .next()
            .unwrap_or_default()
    }

    fn column(&self, node: &Node) -> usize {
        self.before(node.range.start).len()
    }

    /// Like [`Self::end_of_line`], but after the comments below that are indented more than `column`,
    /// because they belong to the entry above them.
    fn end_of_comments(&self, position: usize, column: usize) -> usize {
        let mut end = self.end_of_line(position);
        let mut start = end;
        for line in self.text[start..].split_inclusive('\n') {
            let content = line.trim_start_matches(' ');
            if content.starts_with('#') && line.len() - content.len() > column {
                end = self.end_of_line(start);
            } else if !content.trim().is_empty() {
                break;
            }
            start += line.len();
        }
        end
    }

    fn end_of_line(&self, position: usize) -> usize {
        let rest = &self.text[position..];
        position + rest.find(['\r', '\n']).unwrap_or(rest.len())
    }
}
