//! The databases of an app.

use fleet_manifest::compose::quoted;

use super::{
    directory::Directory,
    patterns::{capture, is_comment},
};

pub(super) const DEPENDENCY_FILES: &str = "package.json requirements.txt requirements/base.txt requirements/production.txt \
    pyproject.toml Pipfile Gemfile go.mod Cargo.toml composer.json mix.exs";
/// The type, and the libraries that connect to it.
const DRIVERS: [(&str, &str); 3] = [
    (
        "postgres",
        "pg postgres psycopg psycopg2 psycopg2-binary asyncpg pgx pq tokio-postgres postgrex ext-pdo_pgsql",
    ),
    (
        "mysql",
        "mysql mysql2 mysqlclient pymysql trilogy myxql ext-pdo_mysql",
    ),
    (
        "redis",
        "redis ioredis go-redis django-redis sidekiq resque bull bullmq rq redix predis ext-redis",
    ),
];

#[derive(Clone)]
pub(super) struct Resource {
    pub(super) kind: &'static str,
    /// The app reads `PREFIX_URL`.
    pub(super) prefix: String,
    pub(super) version: Option<String>,
    /// If the app reads others instead: `NAME` or `NAME=FORM`.
    pub(super) variables: Vec<String>,
}

impl Resource {
    pub(super) fn new(kind: &'static str, prefix: &str) -> Self {
        Self {
            kind,
            prefix: prefix.into(),
            version: None,
            variables: Vec::new(),
        }
    }

    /// With this name, setting the app's variable selects an external database.
    pub(super) fn name(&self) -> String {
        self.prefix.to_ascii_lowercase().replace('_', "-")
    }

    pub(super) fn bound(&self) -> Vec<String> {
        match self.variables.is_empty() {
            true => vec![format!("{}_URL", self.prefix)],
            false => self.variables.clone(),
        }
    }

    /// Its entries in the `resources` of a service.
    pub(super) fn bindings(&self) -> Vec<String> {
        let entry = |it| format!("- {}", quoted(&format!("{}:{it}", self.name())));
        self.bound().into_iter().map(entry).collect()
    }

    /// Whether an app needs only one of the two.
    pub(super) fn replaces(&self, other: &Self) -> bool {
        (self.kind == "redis") == (other.kind == "redis")
    }

    /// Its entry in the `resources` at the top.
    pub(super) fn definition(&self) -> String {
        let options = self
            .version
            .as_ref()
            .map(|it| format!(", options: {{version: {}}}", quoted(it)));
        format!(
            "{}: {{type: {}{}}}",
            quoted(&self.name()),
            self.kind,
            options.unwrap_or_default()
        )
    }
}

/// Returns the types of resources that the app has a library for, each with the library.
pub(super) fn drivers(directory: &Directory) -> Vec<(&'static str, &'static str)> {
    let mut text = directory.texts(DEPENDENCY_FILES).to_ascii_lowercase();
    let schema = directory.text("prisma/schema.prisma");
    text.extend(capture(
        r#"(?m)^\s*provider *= *"(mysql|postgres)"#,
        &schema,
    ));
    let words: Vec<_> = text
        .lines()
        .filter(|it| !is_comment(it) && !it.contains("description") && !it.contains("// indirect"))
        .flat_map(|it| it.split(|c: char| !c.is_alphanumeric() && c != '-' && c != '_'))
        .collect();
    let used = |libraries: &'static str| libraries.split(' ').find(|it| words.contains(it));
    Vec::from_iter(DRIVERS.iter().filter_map(|it| Some((it.0, used(it.1)?))))
}

/// A library alone does not show how the app finds its database, so these are only proposed.
pub(super) fn suggested(
    directory: &Directory,
    declared: &[Resource],
    findings: &mut Vec<String>,
) -> Vec<Resource> {
    let mut found = Vec::new();
    for (kind, library) in drivers(directory) {
        let new = Resource::new(kind, if kind == "redis" { "REDIS" } else { "DATABASE" });
        if !declared.iter().chain(&found).any(|it| it.replaces(&new)) {
            findings.push(format!("the dependency {library} suggests a {kind} resource; to get one, uncomment it in the fleet.yml of fleet init"));
            found.push(new);
        }
    }
    found
}
