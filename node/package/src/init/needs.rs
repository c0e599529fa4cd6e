//! Names what an app needs and its manifest lacks. A need counts as open unless it is known to be
//! met, because there are too many ways to write a wrong setting to search for each.

use std::collections::BTreeSet;

use super::{
    directory::Directory,
    patterns::{is_match, regex},
    resources::{DEPENDENCY_FILES, Resource},
    stack::Stack,
};
use crate::report::join_paths;

/// A server, the types of resources that stand for it, and its libraries.
#[rustfmt::skip]
const SERVERS: [(&str, &str, &str); 7] = [
    ("a SQL server", "mariadb mysql postgres", r#"["']pg["']|postgre|psycopg|asyncpg|/pgx|lib/pq|npgsql|mysql|mariadb|myxql|sqlserver|mssql|ojdbc"#),
    ("MongoDB", "", r"mongo|^motor\b|beanie|^wither\b"),
    ("Redis", "redis", r"redis\b|redigo|redix|jedis|bullmq"),
    ("a message broker", "", r"amqp|rabbitmq|kafka|^pika\b"),
    ("a search server", "", "elasticsearch|meilisearch|opensearch|searchkick|typesense"),
    ("a mail server", "", r"nodemailer|(fastapi|flask).mail|starter-mail|mailkit|gomail|phpmailer|^lettre"),
    ("a hosted backend", "", "appwrite|convex|firebase|supabase"),
];
/// Matches code that creates tables.
const MIGRATES: &str = r"ddl-auto\W+(create|update)|flyway|liquibase|init.mode\W+always|AutoMigrate|Schema\.Create\(|create_all|migrate!|\.Up\(|\.sync\(|synchronize: true|(?i:create table if not exists)|Database\.(Migrate|EnsureCreated)";
/// A command that fills the database, or creates files that are not in the source.
const SETUP_STEP: &str = r"(?m)(?:^|`)[ \t$>]*(INSERT INTO \w+|(?:bin/|\./)?(?:bun|bundle|diesel|dotnet|flask|go|make|mix|mysql|node|npm|npx|php|pnpm|psql|python3?|rails|rake|sqlx|yarn) [\w ./:<=-]{0,60}(?:seed|fixtures|loaddata|createsuperuser|init.?db|create.?db|db.(?:push|setup)|passport:|jwt:|\.sql\b)[\w./:-]{0,40})";

pub(super) fn warnings(
    directory: &Directory,
    stack: &Stack,
    resources: &[Resource],
) -> Vec<String> {
    let mut libraries = directory.texts(DEPENDENCY_FILES);
    let projects = directory.code("csproj gradle kts");
    libraries.extend(
        projects
            .chain(directory.named("pom.xml"))
            .map(|it| directory.text(it)),
    );
    // An untidy go.mod marks all modules as indirect.
    let driver = directory.search("go", r#"(dialects|driver)/(mysql|postgres)""#);
    libraries.extend(driver.map(|_| "\nmysql"));
    let other_lines = r#"(?m)^\s*(#|//|"?(name|description|module)\b).*|.*(// indirect|https?://).*|"keywords":[^\]]*"#;
    let libraries = regex(other_lines)
        .replace_all(&libraries, "")
        .to_lowercase();
    let missing = SERVERS.iter().filter(|(_, kinds, pattern)| {
        let is_met = resources.iter().any(|it| kinds.contains(it.kind));
        !is_met && is_match(&format!("(?m){pattern}"), &libraries)
    });
    let mut warnings = Vec::from_iter(join_paths(missing.map(|it| it.0)).map(|names| format!(
        "the dependencies have a client for {names}, which fleet.yml does not provide; if the app uses that, provide it, and put its address and credentials into the app's settings"
    )));
    let has_sql = stack.settings.has_database
        || is_match(&format!("sqlite|sqlalchemy|{}", SERVERS[0].2), &libraries);
    if has_sql && stack.migration.is_none() && !creates_tables(directory) {
        warnings.push("a new database starts empty; add the command that creates its tables to fleet.yml, as release".into());
    }
    // Without an address, Spring starts the database that it finds among its libraries.
    if is_match(
        r"(?s)(h2database|hsqldb).*spring|spring.*(h2database|hsqldb)",
        &libraries,
    ) && directory
        .search("properties yaml yml", r"(?m)^[^#\n]*(jdbc:|url\W+\$)")
        .is_none()
    {
        warnings.push("Spring has no datasource, so it keeps its data in memory and loses it at each restart; use a resource".into());
    }
    warnings.extend(setup_steps(directory));
    warnings
}

/// A separate command does not count, because nothing runs it.
fn creates_tables(directory: &Directory) -> bool {
    let migrates = regex(MIGRATES);
    let is_command =
        regex(r"(?i)(^|/)(commands?|manage|migrate|seed\w*|setup|(create|init).?db)[./]");
    let code = directory.code("cs go gradle java js kts php properties py rs ts xml yaml yml");
    code.filter(|it| !is_command.is_match(it))
        .map(|it| directory.text(it))
        .any(|it| migrates.is_match(&it) && !it.contains(".command("))
}

/// Only the authors know whether an app works without its first rows.
fn setup_steps(directory: &Directory) -> Option<String> {
    let path = directory
        .named("README.md README.rst Readme.md readme.md")
        .next()?;
    let (text, step) = (directory.text(path), regex(SETUP_STEP));
    let steps: BTreeSet<_> = step
        .captures_iter(&text)
        .map(|it| it[1].to_owned())
        // These erase the database.
        .filter(|it| !is_match("drop|fresh|reset", it))
        .collect();
    Some(format!(
        "{path} has steps that a deploy does not run: {}; do those that production needs, as with fleet run",
        join_paths(steps)?
    ))
}
