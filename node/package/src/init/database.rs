//! Gives an app its databases, if the source shows both the engine and how the app finds it.

use std::collections::BTreeSet;

use super::{
    directory::{Directory, parent},
    dotenv,
    patterns::{capture, is_match, regex},
    resources::{self, Resource},
    stack::Stack,
    variables::Names,
};

const URLS: &str = "DATABASE_URL DATABASE_URI POSTGRES_URL DB_URL SQLALCHEMY_DATABASE_URI DB_URI POSTGRES_PRISMA_URL MYSQL_URL SQLALCHEMY_DATABASE_URL";
const PART: &str = r"^(DATABASE_|DB_?|MYSQL_|PG|POSTGRES_)(DATABASE|DB|HOST(NAME)?|NAME|PASS(WORD)?|PORT|USER(NAME)?)$";
/// These need the database of one provider, or an extension that the resource lacks.
const SPECIAL: &str =
    "@neondatabase|@planetscale|@vercel/postgres|supabase|-accelerate|pgvector|postgis";
/// Opens a SQLite file by a literal path, which is relative to the working directory.
const OPENS_SQLITE: &str = r#"(?:(?:Database(?:Sync)?\(|sqlite3\.connect\(|sqlite\.Open\(|Connection::open\(|Open\("sqlite3?",|storage:)\s*["']|jdbc:sqlite:|sqlite(?:\+\w+)?:///)(?:\./)?((?:\w[\w-]*/)*\w[\w-]*\.(?:db|sqlite3?))\b"#;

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
    let mut database = stack.database.take().or_else(|| match engines[..] {
        [kind] if !is_special => bind(directory, names, kind),
        _ => None,
    });
    // This driver cannot log in to MySQL 8 (mysqljs/mysql, issue 2005).
    if let Some(resource) = database
        .as_mut()
        .filter(|it| it.kind == "mysql" && !directory.is_deploy)
        && directory.text("package.json").contains("\"mysql\":")
    {
        resource.kind = "mariadb";
    }
    // Django's own settings must load before the generated ones can replace the database.
    if let Some(resource) = database.as_mut().filter(|it| it.variables.is_empty()) {
        let part = regex(PART);
        resource.variables = resource.bound();
        resource
            .variables
            .extend(names.iter().filter(|it| part.is_match(it)).cloned());
    }
    if database.is_none() && engines.is_empty() {
        keep_sqlite(directory, names, stack);
    }
    stack.settings.has_database = database.is_some() || stack.settings.volume.is_some();
    stack.settings.resources.extend(database);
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
            // The usual URL already has a query.
            "postgres" if directory.search("js ts", r"_URL!?\}\?").is_some() => {
                "=postgres://{user}:{password}@{host}:{port}/{database}"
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
        // Prisma's migrations use these.
        let direct = ["DIRECT_URL", "POSTGRES_URL_NON_POOLING"].map(|it| names.get(it).cloned());
        resource.variables.extend(direct.into_iter().flatten());
    }
    (!resource.variables.is_empty()).then_some(resource)
}

/// Puts a SQLite file into a volume, if its directory has no code, or a variable or link can move it.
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
    // The variable moves only the primary database of Rails.
    let rails = directory.text("config/database.yml");
    let is_movable = directory.has("bin/rails")
        && rails.contains("adapter: sqlite3")
        && !rails.contains("primary:");
    let moved = moved.or(is_movable.then(|| "DATABASE_URL=sqlite3:/data/db.sqlite3".into()));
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
    let runs_in_root = matches!(&stack.command, Ok(Some(line)) if !line.contains("cd "));
    let can_link = runs_in_root && stack.settings.volume.is_none();
    let settings = &mut stack.settings;
    if moved.is_some() {
        settings.defaults.extend(moved);
        settings.volume = Some("/data");
    } else if uses_instance() {
        settings.volume = Some("/app/instance");
    } else if let Some(path) = only_sqlite_file(directory).filter(|_| can_link) {
        // SQLite follows the link, and puts its journal beside the target.
        let line = format!(
            "RUN mkdir -p /data ./{} && ln -sf /data/db.sqlite3 {path}",
            parent(&path)
        );
        stack.values.insert("sqlite", line);
        settings.volume = Some("/data");
    }
}

/// An uploaded file does not count, because the app may need its rows.
fn only_sqlite_file(directory: &Directory) -> Option<String> {
    let (opens, mut paths) = (regex(OPENS_SQLITE), BTreeSet::new());
    for file in directory.code("go js mjs properties py rs ts") {
        let text = directory.text(file);
        // These have another base for relative paths.
        if text.contains("SQLALCHEMY_DATABASE_URI") || text.contains("chdir(") {
            return None;
        }
        paths.extend(opens.captures_iter(&text).map(|it| it[1].to_owned()));
    }
    let path = paths.pop_first()?;
    (paths.is_empty() && directory.paths().all(|it| it != path)).then_some(path)
}
