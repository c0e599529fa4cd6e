//! Selects the services that run, and gives them their names in fleet.

use std::collections::BTreeMap;

use super::{images::Software, ports::Ports, reader::Reader, verdicts};
use crate::{
    fields::Fields,
    node::{Key, Node},
};

const MAX_SERVICES: usize = 256;
const MAX_NAME: usize = 31;
const ENGINE_DIRECTORIES: [&str; 4] = [
    "/var/lib/mysql",
    "/var/lib/postgresql",
    "/data/db",
    "/bitnami",
];

pub(super) struct Project<'n> {
    pub(super) root: &'n Node,
    pub(super) services: Vec<Service<'n>>,
    /// The services that others may depend on although they do not run.
    pub(super) skipped: Vec<&'n str>,
}

pub(super) struct Service<'n> {
    pub(super) key: &'n Key,
    pub(super) node: &'n Node,
    pub(super) fields: Fields<'n>,
    /// Its name in fleet.
    pub(super) name: String,
    pub(super) image: String,
    pub(super) software: Software,
    pub(super) ports: Ports,
}

impl<'n> Project<'n> {
    pub(super) fn read(reader: &mut Reader<'_>, root: &'n Node) -> Self {
        let mut project = Self {
            root,
            services: Vec::new(),
            skipped: Vec::new(),
        };
        let entries = reader.entries(&Fields::of(root), "services");
        if let Some((_, node)) = entries.get(MAX_SERVICES) {
            reader.refuse(
                node,
                format!("an app can have at most {MAX_SERVICES} services; split it"),
            );
        }
        let (mut names, mut inactive) = (BTreeMap::new(), Vec::new());
        for (key, node) in entries.iter().take(MAX_SERVICES) {
            let fields = Fields::of(node);
            if !has_active_profile(reader, &fields) {
                inactive.push(&*key.name);
                continue;
            }
            let image = reader.string(&fields, "image").unwrap_or_default();
            let mut service = Service {
                key,
                node,
                fields,
                name: fleet_name(&key.name),
                software: Software::of(&image, false),
                ports: Ports::default(),
                image,
            };
            if service.is_skipped(reader) {
                project.skipped.push(&key.name);
            } else if let Some(other) = names.insert(service.name.clone(), &key.name) {
                reader.errors.push(key.error(format!(
                    "{other} and {} would both be the service {}; rename one",
                    key.name, service.name
                )));
            } else {
                if service.name != key.name {
                    reader.notes.insert(format!(
                        "{} is the service {}, and keeps its host name",
                        key.name, service.name
                    ));
                }
                service.read_ports(reader);
                project.services.push(service);
            }
        }
        if !inactive.is_empty() {
            reader.notes.insert(format!(
                "not started, because COMPOSE_PROFILES does not select them: {}",
                inactive.join(", ")
            ));
        }
        if project.services.is_empty() {
            reader.refuse(
                root,
                "no service would run; list them under the key services",
            );
        }
        verdicts::check(reader, root, project.services.iter().map(|it| it.node));
        project
    }

    /// Finds a service by its name in the Compose file.
    pub(super) fn service(&self, name: &str) -> Option<&Service<'n>> {
        self.services.iter().find(|it| it.key.name == name)
    }

    /// Returns the service that builds an image.
    pub(super) fn builder_of(&self, image: &str) -> Option<&Service<'n>> {
        let is_same = |it: &str| {
            !it.is_empty() && it.trim_end_matches(":latest") == image.trim_end_matches(":latest")
        };
        self.services
            .iter()
            .find(|it| it.fields.get("build").is_some() && is_same(&it.image))
    }
}

impl<'n> Service<'n> {
    pub(super) fn extension(&self) -> Fields<'n> {
        self.fields.nested("x-fleet")
    }

    /// The ports can correct what the name of the image suggests.
    fn read_ports(&mut self, reader: &mut Reader<'_>) {
        self.ports = Ports::read(reader, &self.fields);
        let mut mounts = self.fields.list("volumes").iter().flat_map(Node::texts);
        let has_data = mounts.any(|it| ENGINE_DIRECTORIES.iter().any(|path| it.contains(path)));
        self.software = Software::of(&self.image, self.ports.are_all_web() && !has_data);
    }

    fn is_skipped(&self, reader: &mut Reader<'_>) -> bool {
        reader.entries(&self.fields, "x-fleet");
        if let Some(skip) = reader.flag(&self.extension(), "skip") {
            return skip;
        }
        let uses_docker = self
            .fields
            .get("volumes")
            .is_some_and(|it| it.count(&|text| text.contains("docker.sock")) > 0);
        let (Software::DockerTool(instead), true) = (self.software, uses_docker) else {
            return false;
        };
        reader.warnings.push(self.key.error(format!(
            "{} is not started, because it needs Docker; {instead}",
            self.key.name
        )));
        true
    }
}

fn has_active_profile(reader: &mut Reader<'_>, fields: &Fields<'_>) -> bool {
    let active = reader.value("COMPOSE_PROFILES").unwrap_or_default();
    let profiles = reader.list(fields, "profiles");
    profiles.is_empty()
        || profiles.iter().any(|node| {
            let name = reader.text(node);
            reader.is_known(node, &active)
                && active
                    .split(',')
                    .map(str::trim)
                    .any(|it| it == name || it == "*")
        })
}

/// Returns the name in fleet of a service of a Compose file.
#[must_use]
pub fn fleet_name(original: &str) -> String {
    let name = original
        .to_ascii_lowercase()
        .replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    let prefix = if name.starts_with(|c: char| c.is_ascii_alphabetic()) {
        ""
    } else {
        "s"
    };
    let name = format!("{prefix}{}", name.trim_end_matches('-'));
    if name.len() <= MAX_NAME {
        return name;
    }
    // Long names often differ only at the end. Volumes are named after the result, so it is fixed.
    let hash = name.bytes().fold(0_u16, |hash, byte| {
        hash.wrapping_mul(31).wrapping_add(byte.into())
    });
    format!("{}-{hash:04x}", name[..MAX_NAME - 5].trim_end_matches('-'))
}
