//! `volumes`, `tmpfs`, `secrets` and `configs`: decides what each mount becomes.

mod context;
mod inline;
mod syntax;

use std::collections::BTreeMap;

use serde_json::json;

use self::syntax::{Kind, Mount, read_all, with_device};
use super::{
    images::Software,
    output::Section,
    project::{Project, Service},
    reader::{PathKind, Reader},
};
use crate::{fields::Fields, node::Node};

const TIME_ZONE_FILES: [&str; 3] = ["/etc/localtime", "/etc/timezone", "/usr/share/zoneinfo"];
const RANDOM_DEVICES: [&str; 2] = ["/dev/random", "/dev/urandom"];
/// An empty volume in place of these would be of no use.
const SYSTEM_PATHS: [&str; 8] = [
    "/cgroup",
    "/dev",
    "/lib/modules",
    "/proc",
    "/run",
    "/sys",
    "/var/run",
    "/var/log/audit",
];

struct Mounter<'t, 'r> {
    reader: &'t mut Reader<'r>,
    project: &'t Project<'t>,
    service: &'t Service<'t>,
    out: &'t mut Section,
    /// Where the service would have mounted its own build context.
    dropped: Vec<String>,
    /// Those of all its mounts.
    targets: Vec<String>,
}

pub(super) fn translate(
    reader: &mut Reader<'_>,
    project: &Project<'_>,
    service: &Service<'_>,
    out: &mut Section,
) {
    // A later mount replaces an earlier one, and a parent sorts before what is below it.
    let mounts: BTreeMap<_, _> = read_all(reader, &service.fields)
        .into_iter()
        .map(|it| with_device(reader, project, it))
        .map(|it| (it.target.clone(), it))
        .collect();
    let mut choices = BTreeMap::new();
    for (key, node) in reader.entries(&service.extension(), "mounts") {
        let (target, choice) = (key.name.trim_end_matches('/'), reader.text(node));
        if !mounts.contains_key(target) || !["skip", "volume", "copy", "files"].contains(&&*choice)
        {
            reader.refuse(
                node,
                "mounts must map the target of a mount to skip, volume, copy or files",
            );
        }
        choices.insert(target, choice);
    }
    let mut mounter = Mounter {
        reader,
        project,
        service,
        out,
        dropped: Vec::new(),
        targets: mounts.keys().cloned().collect(),
    };
    for (index, mount) in mounts.values().enumerate() {
        let choice = choices.get(&*mount.target).map_or("", String::as_str);
        if let Some(content) = inline::content(project, mount).filter(|_| choice.is_empty()) {
            mounter.inline(mount, content);
            continue;
        }
        match mount.kind {
            Kind::Bind if choice == "skip" && mounter.is_context(mount) => {
                mounter.dropped.push(mount.target.clone())
            }
            _ if choice == "skip" || !mounter.reader.is_known(mount.node, &mount.source) => {}
            Kind::Memory { size } => mounter.memory(mount, index, size),
            Kind::Volume { fill } => mounter.named(mount, fill),
            Kind::Bind if mount.source.starts_with(['/', '~']) => mounter.of_host(mount, choice),
            Kind::Bind => mounter.relative(mount, choice),
        }
    }
    for (section, directory) in [("secrets", "/run/secrets"), ("configs", "")] {
        for node in mounter.reader.list(&service.fields, section) {
            mounter.secret(node, section, directory);
        }
    }
}

impl Mounter<'_, '_> {
    /// Returns how to choose what a mount becomes.
    fn choose(&self, mount: &Mount<'_>, choice: &str) -> String {
        format!(
            "give {} x-fleet: {{mounts: {{{}: {choice}}}}}",
            self.service.key.name, mount.target
        )
    }

    fn volume(&mut self, mount: &Mount<'_>, name: &str) {
        let entry = match (name, mount.read_only) {
            ("", _) => mount.target.clone(),
            (_, true) => format!("{name}:{}:ro", mount.target),
            (_, false) => format!("{name}:{}", mount.target),
        };
        self.out.push(&["volumes"], mount.node, entry);
    }

    fn memory(&mut self, mount: &Mount<'_>, index: usize, size: Option<u64>) {
        let mut directory =
            json!({"id": format!("tmpfs-{index}"), "medium": "Memory", "mountPath": mount.target});
        if let Some(size @ 1..) = size {
            directory["sizeLimit"] = size.into();
        }
        self.out.push(
            &["volumeOptions"],
            mount.node,
            json!({"emptyDir": directory}),
        );
    }

    fn named(&mut self, mount: &Mount<'_>, fill: bool) {
        let name = &mount.source;
        if name.is_empty() && self.dropped.iter().any(|it| is_below(&mount.target, it)) {
            return;
        }
        if name.contains('/') {
            return self.reader.refuse(
                mount.node,
                format!("{name} is not the name of a volume; for a path, write ./{name}"),
            );
        }
        let declared = Fields::of(self.project.root).nested("volumes").nested(name);
        let driver = self
            .reader
            .field(&declared, "driver")
            .filter(|(it, _)| it != "local");
        if let Some(node) = driver.unzip().1.or(declared.get("driver_opts")) {
            self.reader.refuse(node, format!("volume {name} is stored on a node, so it cannot have a driver or its options; remove them"));
        }
        if let Some(node) = declared
            .get("external")
            .filter(|_| declared.flag("external") != Some(false))
        {
            self.reader.warn(
                node,
                format!(
                    "the external volume {name} becomes a volume of the app, without Docker's data"
                ),
            );
        }
        // Without a source, a manifest reads some paths as those of the node.
        let is_system =
            name.is_empty() && SYSTEM_PATHS.iter().any(|it| is_below(&mount.target, it));
        self.volume(
            mount,
            &if is_system {
                format!("{}{}", self.service.name, mount.target)
            } else {
                name.clone()
            },
        );
        if fill {
            self.out.push(&["fillVolumes"], mount.node, &*mount.target);
        }
    }

    fn of_host(&mut self, mount: &Mount<'_>, choice: &str) {
        let source = mount.source.trim_end_matches('/');
        let skip = self.choose(mount, "skip");
        let is_in = |paths: &[&str]| paths.iter().any(|it| is_below(source, it));
        if is_in(&TIME_ZONE_FILES) {
            self.reader.notes.insert(format!(
                "{source} is not mounted; for another time zone than UTC, add TZ to environment"
            ));
        } else if [source, &mount.target]
            .iter()
            .all(|it| RANDOM_DEVICES.contains(it))
        {
            self.reader.notes.insert(format!(
                "{source} is not mounted, because a container has its own {}",
                mount.target
            ));
        } else if source.ends_with("docker.sock") || mount.target.ends_with("docker.sock") {
            self.reader.refuse(mount.node, format!("nodes run no Docker, so there is no {source}; if the service works without it, {skip}"));
        } else if source.is_empty()
            || is_in(&SYSTEM_PATHS)
            || choice != "volume" && (mount.read_only || mount.looks_like_file())
        {
            self.reader.refuse(mount.node, format!("a container cannot mount {} of its node; put the files into the source, or {skip}", mount.source));
        } else {
            if choice != "volume" {
                self.reader.warn(
                    mount.node,
                    format!(
                        "{source} becomes a volume with that name, without the files of any machine"
                    ),
                );
            }
            self.volume(mount, source);
        }
    }

    fn relative(&mut self, mount: &Mount<'_>, choice: &str) {
        let path = self.reader.path(&mount.source);
        let is_outside = is_below(&path, "..");
        let name = if is_outside {
            path.clone()
        } else {
            format!("./{path}")
        };
        if choice.is_empty() && self.is_context(mount) {
            return self.drop_context(mount, &path);
        }
        let note = match self.reader.input.source.kind(&path) {
            _ if choice == "volume" => return self.volume(mount, &name),
            PathKind::IgnoredFile => return self.local_file(mount.node, &path, &mount.target),
            PathKind::Absent
                if mount.looks_like_file()
                    || self.reader.variable(&file_variable(&path)).is_some() =>
            {
                return self.local_file(mount.node, &path, &mount.target);
            }
            PathKind::Absent => {
                format!("{name} is a volume, because the source has no files there")
            }
            PathKind::IgnoredDirectory if is_outside || mount.read_only || !choice.is_empty() => {
                let remedy = if is_outside {
                    "deploy a directory that contains it, with --manifest"
                } else {
                    "remove it from .gitignore"
                };
                let problem = format!(
                    "{name} is not uploaded; {remedy}, or for an empty volume {}",
                    self.choose(mount, "volume")
                );
                return self.reader.refuse(mount.node, problem);
            }
            PathKind::IgnoredDirectory => {
                format!("{name} is a volume; Git ignores the local files, so they are not uploaded")
            }
            PathKind::Directory if choice == "copy" => {
                self.files(mount.node, &path, &mount.target);
                format!("{name} is a volume, which gets the files of the source while it is empty")
            }
            kind => {
                return self.read_only(
                    mount,
                    &path,
                    kind == PathKind::Directory && !mount.read_only && choice.is_empty(),
                );
            }
        };
        self.reader.notes.insert(note);
        self.volume(mount, &name);
    }

    fn read_only(&mut self, mount: &Mount<'_>, path: &str, may_be_data: bool) {
        let copy = self.choose(mount, "copy");
        let is_data_path = ["/var/lib", "/data", "/bitnami"]
            .iter()
            .any(|it| is_below(&mount.target, it));
        if may_be_data && is_data_path && self.service.software == Software::Store {
            let problem = format!(
                "./{path} has the files of a database; to start empty, add it to .gitignore, \
                 or to upload them, stop the server and {copy}"
            );
            return self.reader.refuse(mount.node, problem);
        }
        if may_be_data && is_data_path {
            let problem = format!(
                "./{path} looks like data, but would be read-only; to upload it into a volume, {copy}, or else add :ro"
            );
            return self.reader.refuse(mount.node, problem);
        }
        let advice = if may_be_data {
            format!(
                "; to write there, use x-fleet: {{mounts: {{{}: copy}}}}",
                mount.target
            )
        } else {
            String::new()
        };
        self.reader.notes.insert(format!(
            "./{path} is uploaded and mounted read-only{advice}"
        ));
        self.files(mount.node, path, &mount.target);
    }

    fn files(&mut self, node: &Node, path: &str, target: &str) {
        self.out
            .push(&["files"], node, format!("./{path}:{target}"));
    }

    /// A file that is not uploaded usually has secrets, so its content becomes a variable.
    fn local_file(&mut self, node: &Node, path: &str, target: &str) {
        let (variable, source) = (file_variable(path), self.reader.input.source);
        if let Some((_, other)) = self.reader.local.get(&variable).filter(|it| it.1 != path) {
            let problem =
                format!("{path} and {other} both need the variable {variable}; rename one");
            return self.reader.refuse(node, problem);
        }
        if source.kind(path) != PathKind::Absent {
            match source.read(path) {
                Ok(text) => drop(
                    self.reader
                        .local
                        .insert(variable.clone(), (text, path.to_owned())),
                ),
                Err(problem) => return self.reader.refuse(node, format!("{path}: {problem}")),
            }
        }
        if self.reader.variable(&variable).is_none() {
            return self.reader.refuse(node, format!("the file {path} is not in the source; add it, or set the variable {variable} to its content"));
        }
        self.reader.notes.insert(format!(
            "{path} is mounted read-only, with the content of the variable {variable}"
        ));
        self.config(
            node,
            &variable,
            json!({"value": format!("${{{variable}}}")}),
            target,
        );
    }

    /// Mounts `config`, an entry of `configs` without its id.
    fn config(&mut self, node: &Node, name: &str, mut config: serde_json::Value, target: &str) {
        let id: String = name
            .chars()
            .skip(name.len().saturating_sub(63))
            .skip_while(|c| !c.is_ascii_alphanumeric())
            .collect();
        let (directory, file) = target.rsplit_once('/').unwrap_or_default();
        self.out.push(
            &["configMounts"],
            node,
            json!({"id": id, "dir": format!("{directory}/"), "filename": file}),
        );
        config["id"] = id.as_str().into();
        if self
            .reader
            .configs
            .insert(id.clone(), config.clone())
            .is_some_and(|it| it != config)
        {
            self.reader.refuse(
                node,
                format!("two different files would both be the config {id}; rename one"),
            );
        }
    }

    /// An entry of the service's `secrets` or `configs`.
    fn secret(&mut self, node: &Node, section: &str, directory: &str) {
        let fields = Fields::of(node);
        let name = self.reader.text(fields.get("source").unwrap_or(node));
        let target = self
            .reader
            .string(&fields, "target")
            .unwrap_or(name.clone());
        let target = if target.starts_with('/') {
            target
        } else {
            format!("{directory}/{target}")
        };
        let (declared, id) = (
            Fields::of(self.project.root).nested(section).nested(&name),
            format!("{section}.{name}"),
        );
        if let Some((file, node)) = self.reader.field(&declared, "file") {
            if file.starts_with(['/', '~']) {
                return self.reader.refuse(node, format!("{file} is outside the source; use a relative path, or environment instead of file"));
            }
            let (path, source) = (self.reader.path(&file), self.reader.input.source);
            match source.kind(&path) {
                PathKind::File if section == "configs" || source.is_tracked(&path) => {
                    self.files(node, &path, &target)
                }
                _ => self.local_file(node, &path, &target),
            }
        } else if let Some((variable, origin)) = self.reader.field(&declared, "environment") {
            let value = crate::node::Value::Text(format!("${{{variable}?}}"));
            let content = self.reader.deferred(&Node {
                at: origin.at,
                value,
            });
            self.config(node, &id, json!({"value": content}), &target);
        } else if let Some(origin) = declared.get("content") {
            if self.reader.template(origin).contains("$${") {
                self.reader.refuse(
                    origin,
                    "content cannot have a literal ${NAME}; put it into a file",
                );
            }
            let content = self.reader.deferred(origin);
            self.config(node, &id, json!({"value": content}), &target);
        } else if declared.get("external").is_none() {
            self.reader.refuse(
                node,
                format!("{name} is not defined; add it to {section} at the top"),
            );
        }
    }
}

fn file_variable(path: &str) -> String {
    let words = path
        .split(|c: char| !c.is_ascii_alphanumeric())
        .filter(|it| !it.is_empty());
    format!(
        "FILE_{}",
        Vec::from_iter(words).join("_").to_ascii_uppercase()
    )
}

fn is_below(path: &str, parent: &str) -> bool {
    path.strip_prefix(parent)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Warns of paths of which one contains the other: their volumes would not share the files.
pub(super) fn check_nesting(reader: &mut Reader<'_>, project: &Project<'_>, sections: &[Section]) {
    let mut paths = BTreeMap::new();
    for (service, section) in project.services.iter().zip(sections) {
        let entries = section.get("volumes").as_array().into_iter().flatten();
        paths
            .extend(entries.filter_map(|it| Some((it.as_str()?.split_once(':')?.0, service.node))));
    }
    for (path, node) in paths
        .iter()
        .filter(|(path, _)| path.starts_with(['.', '/', '~']))
    {
        let mut parents = path.match_indices('/').map(|(at, _)| &path[..at]);
        if let Some(parent) = parents.find(|it| paths.contains_key(it)) {
            reader.warn(node, format!("{path} and {parent} are separate volumes, so their services do not see the same files"));
        }
    }
}
