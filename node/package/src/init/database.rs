//! Gives an app its databases, if the source shows both the engine and how the app finds it.

use super::{
    directory::Directory,
    dotenv,
    patterns::{capture, is_match, regex},
    resources::{self, Resource},
    stack::Stack,
    variables::Names,
};

const URLS: &str = "DATABASE_URL DATABASE_URI POSTGRES_URL DB_URL SQLALCHEMY_DATABASE_URI";
const PART: &str = r"^(DATABASE_|DB_?|MYSQL_|PG|POSTGRES_)(DATABASE|DB|HOST(NAME)?|NAME|PASS(WORD)?|PORT|USER(NAME)?)$";
/// These need the database of one provider, or an extension that the resource lacks.
const SPECIAL: &str =
    "@neondatabase|@planetscale|@vercel/postgres|supabase|-accelerate|pgvector|postgis";
/// Matches code that creates its tables at the start.
const MIGRATES: &str = r"ddl-auto\W+update|flyway|liquibase|init.mode\W+always|AutoMigrate|create_all|migrate!|\.Up\(|\.sync\(|synchronize: true|(?i:create table if not exists)|Database\.(Migrate|EnsureCreated)";

pub(super) fn connect(directory: &Directory, names: &Names, stack: &mut Stack) {
    let drivers = resources::drivers(directory);
    if drivers.iter().any(|it| it.0 == "redis") && names.contains("REDIS_URL") {
        stack
            .settings
            .resources
            .push(Resource::new("redis", "REDIS"));
    }
    let engines = Vec::from_iter(drivers.iter().map(|it| it.0).filter(|it| *it != "redis"));

    let is_special = is_match(SPECIAL, &directory.texts(resources::DEPENDENCY_FILES));
    let database = stack.database.take().or_else(|| match engines[..] {
        [kind] if !is_special => bind(directory, names, kind),
        _ => None,
    });
    if database.is_none() && engines.is_empty() {
        keep_sqlite(directory, names, stack);
    }
    stack.settings.has_database = database.is_some() || stack.settings.volume.is_some();
    stack.settings.resources.extend(database);
    let code = "cs go gradle js kts php properties py rs ts xml yaml yml";
    let has_migrations = directory
        .code("cs")
        .any(|it| it.ends_with("ModelSnapshot.cs"));
    if (stack.settings.has_database || has_migrations)
        && stack.migration.is_none()
        && directory.search(code, MIGRATES).is_none()
    {
        let warning = "the database starts empty; add the command that creates its tables to fleet.yml, as release";
        stack.warnings.push(warning.into());
    }
}

fn bind(directory: &Directory, names: &Names, kind: &'static str) -> Option<Resource> {
    let mut resource = Resource::new(kind, "DATABASE");
    if directory.has("bin/rails") {
        let settings = directory.text("config/database.yml");
        let adapter = capture("adapter: (mysql2|trilogy)", &settings);
        resource
            .variables
            .extend(adapter.map(|it| format!("DATABASE_URL={it}://")));
        return Some(resource);
    }
    let part = regex(PART);
    let parts = Vec::from_iter(names.iter().filter(|it| part.is_match(it)).cloned());
    if ["HOST", "PASS", "USER"]
        .iter()
        .all(|word| parts.concat().contains(word))
    {
        resource.variables = parts;
    }
    if let Some(name) = URLS.split(' ').find(|it| names.contains(*it)) {
        let libraries = directory.texts(resources::DEPENDENCY_FILES).to_lowercase();
        let has = |pattern| is_match(pattern, &libraries);
        let form = match kind {
            "mysql" if has("go-sql-driver") => {
                "={user}:{password}@tcp({host}:{port})/{database}?parseTime=true"
            }
            _ if !has("sqlalchemy|sqlmodel") => "",
            "mysql" if has("pymysql") => "=mysql+pymysql://",
            "mysql" => "",
            _ if has("asyncpg") => {
                "=postgresql+asyncpg://{user}:{password}@{host}:{port}/{database}"
            }
            _ if has("psycopg2") => "=postgresql+psycopg2://",
            _ => "=postgresql+psycopg://",
        };
        resource.prefix = name.strip_suffix("_URL").unwrap_or("DATABASE").into();
        resource.variables.push(format!("{name}{form}"));
        // Prisma's migrations use this one.
        resource.variables.extend(names.get("DIRECT_URL").cloned());
    }
    (!resource.variables.is_empty()).then_some(resource)
}

/// Puts a SQLite file into a volume, if its directory has no code or a variable can move it.
fn keep_sqlite(directory: &Directory, names: &Names, stack: &mut Stack) {
    let example = dotenv::example(directory);
    let in_code = || match directory.search("prisma", r#""sqlite""#) {
        Some(_) => Some("file:"),
        None => directory.search("py", "sqlite:///").map(|_| "sqlite:///"),
    };
    let moved = URLS.split(' ').find_map(|name| {
        let scheme = match example.get(names.get(name)?).filter(|it| !it.is_empty()) {
            Some(url) => capture(r"^(file:|sqlite[+\w]*:/{0,3})[\w./-]+$", url)?,
            None => in_code()?,
        };
        Some(format!("{name}={scheme}/data/db.sqlite3"))
    });
    // Since its version 3, Flask-SQLAlchemy resolves relative paths in `instance`.
    let uses_instance = || {
        let relative = r#"SQLALCHEMY_DATABASE_URI\b.*["']sqlite:///[\w.{}]+["']"#;
        let packages = directory.text("requirements.txt");
        is_match(r"(?im)^flask.sqlalchemy\s*($|>|[=~]=3)", &packages)
            && directory
                .search("py", relative)
                .is_some_and(|it| it.matches('/').count() <= 1)
            && !directory.paths().any(|it| it.starts_with("instance/"))
    };
    let settings = &mut stack.settings;
    if moved.is_some() {
        settings.defaults.extend(moved);
        settings.volume = Some("/data");
    } else if uses_instance() {
        settings.volume = Some("/app/instance");
    }
}
