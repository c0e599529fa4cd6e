//! Files that were written for Coolify: the addresses that they declare for their services.

mod variables;

pub(super) use self::variables::{provide, share_defaults};
use super::{
    magic::Magic,
    project::{Project, Service},
    reader::Reader,
};
use crate::node::{Key, Node};

pub(super) struct Coolify<'n> {
    /// The file begins with the comments of a template from Coolify's catalogue.
    pub(super) has_header: bool,
    /// The one with the port in those comments is first.
    pub(super) declarations: Vec<Declaration<'n>>,
}

/// An entry of `environment`, such as `SERVICE_URL_WEB_8000`, that asks for a public address.
pub(super) struct Declaration<'n> {
    pub(super) key: &'n Key,
    /// An index of the project's services.
    pub(super) service: usize,
    pub(super) port: Option<u16>,
    id: String,
    path: String,
}

impl<'n> Coolify<'n> {
    pub(super) fn read(reader: &Reader<'_>, project: &Project<'n>) -> Self {
        let text = &reader.input.files[0].1;
        let has_header = has_header(reader);
        let mut all = Vec::new();
        for (index, service) in project.services.iter().enumerate() {
            let entries = service.fields.nested("environment").entries().iter();
            all.extend(entries.filter_map(|(key, node)| Declaration::read(index, key, node)));
        }
        // In a file for Docker, such a name only passes a variable on, and must publish nothing.
        let publishes = |it: &Service<'_>| it.ports.published_web().is_some();
        if !has_header
            && all.iter().all(|it| it.port.is_none())
            && project.services.iter().any(publishes)
        {
            all.clear();
        }
        if let main @ Some(_) = header(text, "port").and_then(leading_port) {
            if all.iter().all(|it| it.port != main)
                && let Some(first) = all.first_mut()
            {
                first.port = first.port.or(main);
            }
            all.sort_by_key(|it| (it.port != main, it.port.is_none()));
        } else {
            all.sort_by_key(|it| it.port.is_none());
        }
        for declaration in &mut all {
            let service = &project.services[declaration.service];
            declaration.port = declaration
                .port
                .or(service.ports.likely())
                .or_else(|| checked_port(service));
        }
        Self {
            has_header,
            declarations: all,
        }
    }
}

impl<'n> Declaration<'n> {
    fn read(service: usize, key: &'n Key, node: &Node) -> Option<Self> {
        let Magic::Address { id, port, .. } = Magic::of(&key.name)? else {
            return None;
        };
        let value = node.scalar().unwrap_or_default();
        let (port, path) = match Magic::of(value.trim_matches(['$', '{', '}'])) {
            Some(Magic::Address {
                id: other,
                port: named,
                ..
            }) if other == id => (port.or(named), ""),
            _ if value.is_empty() || value.starts_with('/') => (port, value.trim_end_matches('/')),
            _ => return None,
        };
        Some(Self {
            key,
            service,
            port,
            id,
            path: path.to_owned(),
        })
    }

    /// Whether both name one address, as when a worker has a copy of the server's `environment`.
    pub(super) fn repeats(&self, other: &Self) -> bool {
        self.id == other.id && (self.port == other.port || self.port.is_none())
    }
}

fn has_header(reader: &Reader<'_>) -> bool {
    header(&reader.input.files[0].1, "slogan").is_some()
}

/// Returns the value of a comment such as `# port: 80` at the top of the file.
fn header<'t>(text: &'t str, name: &str) -> Option<&'t str> {
    let mut comments = text
        .lines()
        .filter(|it| !it.trim().is_empty())
        .map_while(|it| it.strip_prefix('#'));
    comments.find_map(|it| Some(it.trim().strip_prefix(name)?.strip_prefix(':')?.trim()))
}

/// Returns the port of the service's own URL in its health check.
fn checked_port(service: &Service<'_>) -> Option<u16> {
    let test = service.fields.nested("healthcheck").get("test")?;
    test.one_or_many()
        .iter()
        .filter_map(Node::scalar)
        .find_map(|word| {
            let hosts = ["http://localhost", "http://127.0.0.1", "http://0.0.0.0"];
            let (_, rest) = hosts.iter().find_map(|it| word.split_once(it))?;
            rest.strip_prefix(':').map_or(Some(80), leading_port)
        })
}

fn leading_port(text: &str) -> Option<u16> {
    text.split(|c: char| !c.is_ascii_digit())
        .next()?
        .parse()
        .ok()
}
