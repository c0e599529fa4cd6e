//! PHP with Apache: plain sites, Laravel, Symfony and other apps with Composer.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{
    directory::Directory,
    dotenv,
    install::is_plain_path,
    package_json::with_assets,
    patterns::{capture, has_word, parse_version},
    procfile,
    resources::Resource,
    stack::Stack,
};
use crate::{error::Result, text::is_shell_safe};

/// In the order of preference, each with the first full year after its release.
const VERSIONS: [(u32, u32, u32); 7] = [
    (8, 4, 2025),
    (8, 5, 2026),
    (8, 3, 2024),
    (8, 2, 2023),
    (8, 1, 2022),
    (8, 0, 2021),
    (7, 4, 2020),
];
/// Apps often use these without declaring them.
const USUAL_EXTENSIONS: &str =
    "bcmath gd intl mysqli opcache pcntl pdo_mysql pdo_pgsql pgsql redis zip";
const EXTENSIONS_OF_IMAGE: &str = "ctype curl date dom fileinfo filter hash iconv json libxml mbstring openssl pcre pdo \
    pdo_sqlite phar posix reflection session simplexml sodium spl sqlite3 tokenizer xml xmlreader xmlwriter zend-opcache zlib";
const DOCUMENT_ROOTS: [&str; 7] = [
    "public/",
    "web/",
    "webroot/",
    "public_html/",
    "htdocs/",
    "www/",
    "",
];
const COMPOSER: &str =
    "COMPOSER_ALLOW_SUPERUSER=1 composer install --no-dev --no-interaction --optimize-autoloader";
/// Apache's rule for the files of the project, if its root is the document root.
const PROJECT_FILES: &str = r"RedirectMatch 404 ^/(Dockerfile|Procfile|(app|auth|composer|package)\.(json|lock)|.*\.ya?ml|vendor/.*\.(json|php)(/.*)?)$";

pub(super) fn examine(directory: &Directory, marker: &str) -> Result<Option<Stack>> {
    let composer = directory.json("composer.json")?.unwrap_or_default();
    // If the lock file is too large to be read, Composer reports what the image lacks.
    let lock = directory
        .json("composer.lock")
        .ok()
        .flatten()
        .unwrap_or_default();
    let packages = lock["packages"].as_array().into_iter().flatten();
    let requirements = Vec::from_iter(packages.chain([&composer]).map(|it| &it["require"]));
    let (version, root) = (version(&requirements, &lock), document_root(directory)?);
    let command = match (&version, &root) {
        (None, _) => Err("composer.json and composer.lock allow no PHP from 7.4 to 8.5".to_owned()),
        (_, None) => Err(format!(
            "{marker} needs PHP, but neither the root nor public has an index.php"
        )),
        _ => Ok(None),
    };
    let (version, root) = (
        version.unwrap_or("8".into()),
        root.unwrap_or("public/".into()),
    );
    // The plugins and scripts in a lock file of Composer 1 fail with Composer 2.
    let api = lock["plugin-api-version"].as_str().unwrap_or("1");
    let is_old = version == "7.4" && !lock.is_null() && api.starts_with('1');
    let installer =
        (!composer.is_null()).then_some(if is_old { "@composer-1" } else { "@composer" });
    let has = |name| directory.has(&format!("{root}{name}"));
    let rule = match root.as_str() {
        "" => Some(PROJECT_FILES),
        _ => (has("index.php") && !has(".htaccess")).then_some("FallbackResource /index.php"),
    };
    let mut stack = Stack::new(
        format!("{marker}: PHP {version}, and Apache serves ./{root}"),
        command,
    )
    .with("version", version)
    .with(
        "rules",
        rule.map(|it| format!("'{it}' \\")).unwrap_or_default(),
    )
    .with("root", root)
    .with("extensions", extensions(&requirements, installer));
    if directory.has("artisan") {
        stack = laravel(directory, stack);
    } else if composer["require"]["symfony/framework-bundle"].is_string() {
        stack = symfony(directory, &composer, stack);
    } else if !composer.is_null() {
        stack = stack.with("install", format!("RUN touch .env && {COMPOSER}"));
    }
    with_assets(stack, directory, "").map(Some)
}

fn laravel(directory: &Directory, mut stack: Stack) -> Stack {
    stack.ignored = "bootstrap/cache/*.php\npublic/hot\npublic/storage\nstorage/logs\nvendor\n";
    stack.generated.push(("APP_KEY", Some(32)));
    let database = directory.text("config/database.php");
    let default = capture(r#"DB_CONNECTION['"],\s*['"](\w+)"#, &database).unwrap_or("sqlite");
    let example = dotenv::example(directory);
    let default = example
        .get("DB_CONNECTION")
        .filter(|_| !directory.is_heroku_deploy)
        .map_or(default, String::as_str);
    if directory
        .code("php")
        .any(|it| it.starts_with("database/migrations/"))
    {
        let (kind, connection) = match default {
            "mariadb" if !directory.is_deploy => ("mariadb", "DB_CONNECTION=mariadb"),
            "mariadb" | "mysql" => ("mysql", "DB_CONNECTION=mysql"),
            "pgsql" => ("postgres", "DB_CONNECTION=pgsql"),
            // As in SQLite, its LIKE ignores case.
            _ => ("mariadb", "DB_CONNECTION=mysql"),
        };
        let parts = [
            "DB_HOST",
            "DB_PORT",
            "DB_DATABASE",
            "DB_USERNAME",
            "DB_PASSWORD",
        ];
        stack
            .database
            .insert(Resource::new(kind, "DATABASE"))
            .variables = parts.map(str::to_owned).into();
        stack.migration = Some("php artisan migrate --force".into());
        if !directory.is_heroku_deploy {
            stack.settings.defaults.push(connection.into());
        } else if default == "sqlite" {
            stack.settings.defaults.push("DB_CONNECTION".into());
            stack.notes.push("DB_CONNECTION must be set, because the default, a SQLite file, is lost at each restart; choose pgsql or mysql, as in: fleet env set DB_CONNECTION=pgsql".into());
        }
    }
    let directories = "bootstrap/cache storage/logs storage/framework/cache storage/framework/sessions storage/framework/views";
    let link = "ln -sfn ../storage/app/public public/storage";
    stack
        .with("variables", "ENV APP_ENV=production LOG_CHANNEL=stderr")
        .with(
            "install",
            format!("RUN mkdir -p {directories} && {link}\nRUN {COMPOSER}"),
        )
}

fn symfony(directory: &Directory, composer: &Value, mut stack: Stack) -> Stack {
    // Symfony needs the defaults in `.env`. Its secrets are in `.env.local`.
    stack.ignored = "!.env\n!.env.prod\nvar\nvendor\n";
    stack.generated.push(("APP_SECRET", None));
    match capture(r"(?m)^DATABASE_URL=\W?(\w+)", &directory.text(".env")) {
        Some("mysql") => stack.database = Some(Resource::new("mysql", "DATABASE")),
        Some("postgresql") => stack.database = Some(Resource::new("postgres", "DATABASE")),
        Some("sqlite") => stack
            .warnings
            .push(".env: a SQLite file is lost at each restart; use a resource".into()),
        _ => {}
    }
    if composer["require"]["doctrine/doctrine-migrations-bundle"].is_string() {
        stack.migration =
            Some("php bin/console doctrine:migrations:migrate --no-interaction".into());
    }
    let mut install = format!("RUN {COMPOSER}");
    for (package, command) in [
        ("symfonycasts/sass-bundle", "sass:build"),
        ("symfonycasts/tailwind-bundle", "tailwind:build"),
        ("symfony/asset-mapper", "asset-map:compile"),
    ] {
        if composer["require"][package].is_string() {
            install += &format!("\nRUN php bin/console {command}");
        }
    }
    stack
        .with("variables", "ENV APP_ENV=prod")
        .with("install", install)
}

/// Returns the arguments, if a command starts the web server of Heroku's PHP buildpack.
pub(super) fn heroku_server(command: &str) -> Option<&str> {
    capture(
        r"^(?:\$\(composer config bin-dir\))?\S*heroku-php-(?:apache2|nginx)([^;&|]*)$",
        command,
    )
}

/// Returns the directory that Apache serves: empty, or with a final slash.
fn document_root(directory: &Directory) -> Result<Option<String>> {
    let processes = procfile::parse(&directory.text("Procfile"))?;
    let named = processes
        .iter()
        .find_map(|it| heroku_server(&it.command)?.split_whitespace().last());
    let named = named.map(|it| it.trim_start_matches("./").trim_matches('/'));
    if let Some(root) = named.filter(|it| is_plain_path(it) && directory.path().join(it).is_dir()) {
        return Ok(Some(format!("{root}/")));
    }
    let has = |root: &str, name| directory.has(&format!("{root}{name}"));
    // Beside a build script, an index.html is the source of a site.
    let is_built = directory.text("package.json").contains("\"build\"");
    let has_pages = |root: &&str| {
        !is_built && has(root, "index.html") && directory.code("php").any(|it| it.starts_with(root))
    };
    let root = DOCUMENT_ROOTS
        .into_iter()
        .find(|root| has(root, "index.php"));
    Ok(root
        .or_else(|| DOCUMENT_ROOTS.into_iter().find(has_pages))
        .map(str::to_owned))
}

fn extensions(requirements: &[&Value], composer: Option<&str>) -> String {
    let names = requirements
        .iter()
        .filter_map(|it| it.as_object())
        .flat_map(|it| it.keys());
    let mut all: BTreeSet<_> = names
        .filter_map(|name| Some(name.strip_prefix("ext-")?.to_ascii_lowercase()))
        .filter(|name| is_shell_safe(name) && !has_word(EXTENSIONS_OF_IMAGE, name))
        .collect();
    all.extend(
        USUAL_EXTENSIONS
            .split(' ')
            .chain(composer)
            .map(str::to_owned),
    );
    Vec::from_iter(all).join(" ")
}

/// Packages often allow all later versions, but fail on those that came after them.
fn version(requirements: &[&Value], lock: &Value) -> Option<String> {
    let packages = lock["packages"].as_array().into_iter().flatten();
    let year = packages
        .filter_map(|it| it["time"].as_str()?.get(..4)?.parse::<u32>().ok())
        .max();
    let constraints = || requirements.iter().filter_map(|it| it["php"].as_str());
    let (major, minor, _) = VERSIONS
        .into_iter()
        .filter(|(major, minor, _)| constraints().all(|it| allows(it, (*major, *minor))))
        .min_by_key(|it| year.map_or(0, |year| it.2.saturating_sub(year)))?;
    Some(format!("{major}.{minor}"))
}

/// Whether a constraint of Composer allows the newest patch of a version.
fn allows(constraint: &str, (major, minor): (u32, u32)) -> bool {
    let version = [major, minor, u32::MAX];
    let holds = |term: &str| {
        let bound = parse_version(term, 3).unwrap_or_default();
        let bound: Vec<u32> = bound.split('.').filter_map(|it| it.parse().ok()).collect();
        let order = version[..bound.len()].cmp(&bound);
        let shares = |parts| version.iter().zip(&bound).take(parts).all(|(a, b)| a == b);
        match term.as_bytes() {
            [b'<', b'=', ..] => order.is_le(),
            [b'<', ..] => order.is_lt(),
            [b'>', ..] => order.is_ge(),
            [b'!', ..] => true,
            [b'^', ..] => order.is_ge() && shares(1),
            [b'~', ..] => order.is_ge() && shares(bound.len().max(2) - 1),
            _ => shares(2),
        }
    };
    constraint
        .split('|')
        .filter(|it| !it.is_empty())
        .any(|range| {
            let range = match range.split_once(" - ") {
                Some((from, to)) => format!(">={} <={to}", from.trim()),
                None => range
                    .replace("= ", "=")
                    .replace("> ", ">")
                    .replace("< ", "<"),
            };
            range.split([' ', ',']).all(holds)
        })
}
