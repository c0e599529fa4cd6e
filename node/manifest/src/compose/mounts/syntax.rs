//! The short and long forms of a mount.

use crate::{
    compose::{
        limits::{SIZE, bytes},
        project::Project,
        reader::Reader,
    },
    fields::Fields,
    node::Node,
};

pub(super) struct Mount<'n> {
    pub(super) node: &'n Node,
    pub(super) kind: Kind,
    pub(super) source: String,
    pub(super) target: String,
    pub(super) read_only: bool,
}

pub(super) enum Kind {
    Volume { fill: bool },
    Bind,
    Memory { size: Option<u64> },
}

pub(super) fn read_all<'n>(reader: &mut Reader<'_>, fields: &Fields<'n>) -> Vec<Mount<'n>> {
    let memory = |node, target: &str, size| Mount {
        node,
        kind: Kind::Memory { size },
        source: String::new(),
        target: target.to_owned(),
        read_only: false,
    };
    let mut all = Vec::from_iter(
        reader
            .parsed(fields, "shm_size", SIZE, bytes)
            .map(|(size, node)| memory(node, "/dev/shm", Some(size))),
    );
    for node in reader.list(fields, "tmpfs") {
        let text = reader.text(node);
        let (target, options) = text.split_once(':').unwrap_or((&text, ""));
        all.push(memory(
            node,
            target,
            options
                .split(',')
                .find_map(|it| bytes(it.strip_prefix("size=")?)),
        ));
    }
    for node in reader.list(fields, "volumes") {
        let mount = if node.scalar().is_some() {
            short(&reader.text(node), node)
        } else {
            long(reader, node)
        };
        match mount.filter(|it| it.target.starts_with('/')) {
            Some(mount) => all.push(Mount { target: mount.target.trim_end_matches('/').to_owned(), ..mount }),
            None => reader.refuse(node, "a mount must be SOURCE:/PATH, or have the type volume, bind or tmpfs and an absolute target"),
        }
    }
    all
}

/// A volume with the option `o: bind` is another way to mount the path in its `device`.
pub(super) fn with_device<'n>(
    reader: &mut Reader<'_>,
    project: &Project<'_>,
    mount: Mount<'n>,
) -> Mount<'n> {
    let options = Fields::of(project.root)
        .nested("volumes")
        .nested(&mount.source)
        .nested("driver_opts");
    let binds = options
        .text("o")
        .is_some_and(|it| it.split(',').any(|it| it == "bind"));
    match reader.field(&options, "device").filter(|_| binds) {
        Some((source, _)) => Mount {
            kind: Kind::Bind,
            source,
            ..mount
        },
        None => mount,
    }
}

fn short<'n>(text: &str, node: &'n Node) -> Option<Mount<'n>> {
    let (source, target, options) = match text.split(':').collect::<Vec<_>>()[..] {
        [target] => ("", target, ""),
        ["", ..] => return None,
        [source, target] => (source, target, ""),
        [source, target, options] => (source, target, options),
        _ => return None,
    };
    let has = |option| options.split(',').any(|it| it == option);
    let kind = if source.starts_with(['.', '/', '~']) {
        Kind::Bind
    } else {
        Kind::Volume {
            fill: !has("nocopy"),
        }
    };
    Some(Mount {
        node,
        kind,
        source: source.to_owned(),
        target: target.to_owned(),
        read_only: has("ro"),
    })
}

fn long<'n>(reader: &mut Reader<'_>, node: &'n Node) -> Option<Mount<'n>> {
    let fields = &Fields::of(node);
    let source = reader.string(fields, "source").unwrap_or_default();
    let kind = match &*reader.string(fields, "type")? {
        "volume" => Kind::Volume {
            fill: reader.flag(&fields.nested("volume"), "nocopy") != Some(true),
        },
        "bind" if !source.is_empty() => Kind::Bind,
        "tmpfs" => Kind::Memory {
            size: reader
                .parsed(&fields.nested("tmpfs"), "size", SIZE, bytes)
                .unzip()
                .0,
        },
        _ => return None,
    };
    Some(Mount {
        node,
        kind,
        source,
        target: reader.string(fields, "target")?,
        read_only: reader.flag(fields, "read_only") == Some(true),
    })
}

impl Mount<'_> {
    /// Whether it is marked as a file, or both ends are named like one. `conf.d`, `.n8n` and
    /// `data.ms` alone are not.
    pub(super) fn looks_like_file(&self) -> bool {
        let fields = Fields::of(self.node);
        if let Some(is_directory) = fields.flag("is_directory").or(fields.flag("isDirectory")) {
            return !is_directory;
        }
        [&self.source, &self.target].iter().all(|path| {
            let name = path.rsplit('/').next().unwrap_or_default();
            let (stem, extension) = name.rsplit_once('.').unwrap_or_default();
            name.ends_with("file") && name.starts_with(char::is_uppercase)
                || name == ".env"
                || !stem.is_empty()
                    && extension.len() > 1
                    && extension.starts_with(char::is_alphabetic)
        })
    }
}

pub(super) fn is_database_file(path: &str) -> bool {
    // Nearly every `.gitignore` lists this cache of Windows.
    !path.ends_with("humbs.db")
        && [".db", ".sqlite", ".sqlite3"]
            .iter()
            .any(|it| path.ends_with(it))
}
