//! Warns of what a generated Dockerfile cannot get right without a change of the app. What
//! a build or a running app shows by itself does not belong here.

use std::sync::LazyLock;

use regex::Regex;

use super::{
    directory::Directory,
    patterns::{is_comment, regex},
    stack::Stack,
};

/// The first three are regular expressions.
struct Pitfall {
    paths: &'static str,
    /// Matches a line that is no comment.
    line: &'static str,
    /// Text in the same file that shows that the problem is solved.
    unless: Option<&'static str>,
    warning: &'static str,
}

const DJANGO_SETTINGS: &str = r"settings(\.py|/prod\w*\.py)$";
/// Files with these names configure other environments than production.
const NOT_FOR_PRODUCTION: &str = r"(?i)(^|[/._-])(dev|development|local|test|\w*tests|testing|seeds?|seeder)[/._-]|(^|[/._-])(example|sample)[._-]|application-(?:[^p]|p[^r])";

/// These apply unless the manifest has the database.
const OF_DATABASES: &[Pitfall] = &[
    Pitfall {
        paths: r"\.(csproj|exs|go|js|mod|php|ts|prisma|properties|py|rb)$|(^|/)(Cargo\.toml|application\.ya?ml|database\.yml|package\.json)$",
        line: r#"jdbc:(sqlite:[^:]|h2:[^mt])|sqlite(\+\w+)?://[/#\w][^:]|backends\.sqlite3|(go-sqlite3|/sqlite|/bbolt) v[\w.+-]+$|sqlite3\.connect\(|Open\("sqlite|sqlite\.Open\(|(bun|node):sqlite|PDO\(.sqlite|ecto_sqlite3|Core\.Sqlite|^ {0,4}"((better-)?sqlite3|lowdb|nedb)": "|adapter: sqlite3|provider *= "sqlite"|^rusqlite|^(diesel|sqlx) .*"sqlite""#,
        unless: Some(
            "DATABASE_URL|(environ|getenv).*DATABASE_URI|dj_database_url|adapter: (mysql|postg|trilogy)",
        ),
        warning: "a SQLite file or other local database needs a volume; once the app has written it, fleet problems has the lines for that",
    },
    Pitfall {
        paths: r"\.(cs|properties|ya?ml)$",
        line: r"jdbc:(h2|hsqldb):mem|^database=h2|\.UseInMemoryDatabase\(",
        unless: Some("Use(MySql|Npgsql|SqlServer)"),
        warning: "each frontend has its own database in memory, and loses it at each restart; use a resource",
    },
];

/// These apply unless the settings are generated.
const OF_DJANGO: &[Pitfall] = &[
    Pitfall {
        paths: DJANGO_SETTINGS,
        line: r#"^ALLOWED_HOSTS *= *\[[\w\s"',.:-]*\]"#,
        unless: Some(r"ALLOWED_HOSTS *(\+=|\.)| +ALLOWED_HOSTS *=|_heroku\.settings"),
        warning: "Django answers 400 for a host that ALLOWED_HOSTS lacks; add the app's domain",
    },
    Pitfall {
        paths: r"settings\.py$|index\.php$",
        line: r"^DEBUG *= *True|define\('YII_DEBUG', true",
        unless: Some(r" +DEBUG *= *False"),
        warning: "the debug mode shows code and settings to visitors; turn it off in production",
    },
    Pitfall {
        paths: r"settings(/base)?\.py$",
        line: r"contrib\.staticfiles",
        unless: Some("(?i)whitenoise|servestatic|storages|heroku"),
        warning: "Django serves no static files in production; add WhiteNoise and STATIC_ROOT to its settings",
    },
];

/// This applies unless the manifest limits the frontends.
const BROADCAST: Pitfall = Pitfall {
    paths: r"^(go\.mod|package\.json|requirements\.txt|pom\.xml|build\.gradle)$|\.(cs|py)$",
    line: r#"(?i)(go-broadcast|/melody|/websocket) v[\w.+-]+$|"(socket\.io|ws)":|^flask.socketio|starter-websocket|\.MapHub<|InMemoryChannelLayer|^@\w+\.websocket\("#,
    unless: Some("(?i)redis"),
    warning: "a message from memory reaches only the clients of one frontend; if the app broadcasts, set scale: 1",
};

const OTHERS: &[Pitfall] = &[
    Pitfall {
        paths: r"^(app|lib)/.*\.(ex|php|rb)$|(models|views)\.py$",
        line: r"\.deliver_(later|now)|Mailer\.deliver|Mail::to\(|\bsend_mail\(",
        unless: None,
        warning: "the app sends mail; its settings for production need a mail server, and its own host for links",
    },
    Pitfall {
        paths: r"^(Gemfile|Pipfile|package\.json|pyproject\.toml|requirements.*\.txt)$",
        line: r#"(?i)^\s*(gem )?["']?(fluent-ffmpeg|ffmpeg-python|gdal|opencv-python|pdf2image|puppeteer|pyaudio|pydub|pyodbc|pytesseract|python-ldap|ruby-vips)(["'=<>~ ]|$)"#,
        unless: None,
        warning: "a dependency needs a system package, such as FFmpeg, libGL or a browser; install that in the Dockerfile",
    },
    Pitfall {
        paths: r"^(api|(netlify/)?functions)/.*\.[jt]s$",
        line: r"exports\.handler|export (default )?(async )?(const|function) (handler|onRequest)|VercelRequest",
        unless: None,
        warning: "nothing runs a provider's serverless functions; serve them from the app",
    },
    Pitfall {
        paths: r"^requirements.*\.txt$",
        line: r"(?i)^django==(1\.|2\.0|2\.1(\.[0-4])?$)",
        unless: Some("(?i)mysql|psycopg"),
        warning: "Django before 2.1.5 breaks the tables of a current SQLite; upgrade it",
    },
    Pitfall {
        paths: r"^(routes/console|app/Console/Kernel)\.php$",
        line: r"Schedule::|\$schedule->",
        unless: None,
        warning: "nothing runs the scheduled tasks; add a timer for php artisan schedule:run to fleet.yml",
    },
    Pitfall {
        paths: r"\.(js|properties|ts|ya?ml)$",
        line: r"ddl-auto\W+create|\.sync\(\{ *force: true",
        unless: None,
        warning: "the app drops its tables at each start; turn that off",
    },
    Pitfall {
        paths: r"\.(jsx?|svelte|tsx?|vue)$",
        line: r#"(?i)(api\w*|base_?url|axios\.\w+|fetch) *[(:=] *["'`]http://(localhost|127\.0\.0\.1)"#,
        unless: Some(r"\.env\b|cypress|playwright|production: false"),
        warning: "requests go to localhost; take the address from a variable",
    },
    Pitfall {
        paths: r"\.py$",
        line: r"\bst\.secrets\b",
        unless: Some("environ|getenv"),
        warning: "st.secrets reads no variables; mount .streamlit/secrets.toml with configMounts",
    },
    Pitfall {
        paths: r"(?i)(config|app|constants)\.php$",
        line: r#"(?i)(base_?url|urlroot|site_?url)["'\]]* *[=,] *["']https?://localhost"#,
        unless: Some("extends BaseConfig"),
        warning: "links lead to localhost; replace that with the app's domain",
    },
    Pitfall {
        paths: r"^(package\.json|(astro|docusaurus|vite|vue)\.config\.\w+)$",
        line: r#"^ {0,4}(base|baseUrl|publicPath): *(.*["'`]/\w|[A-Z_]+,)|"build":.*--(base|base-href|public-url)[= ]\W*\w"#,
        unless: None,
        warning: "the site expects to be served below a path, but is at /; remove that setting",
    },
    Pitfall {
        paths: r"\.csproj$",
        line: r#"Include="[\w.]+\.win-x64""#,
        unless: Some(r"\.linux-"),
        warning: "a native package is only for Windows; add its variant for Linux",
    },
    Pitfall {
        paths: r"\.exs$",
        line: r#"^ *url: \[host: "(example\.com|[\w-]+\.(herokuapp\.com|gigalixirapp\.com))""#,
        unless: Some("check_origin"),
        warning: "Phoenix accepts WebSockets only from the host in url; replace that with the app's domain",
    },
    Pitfall {
        paths: r"^(package\.json|vite\.config\.\w+)$",
        line: r#"^\s*"proxy": *"http|^\s*proxy: *\{"#,
        unless: Some(r#""express""#),
        warning: "only the development server has this proxy; give the site the address of its API",
    },
];

/// These apply unless a Procfile shows that the user has chosen the processes.
const OF_PROCESSES: &[Pitfall] = &[Pitfall {
    paths: r"^(Gemfile|Pipfile|pyproject\.toml|requirements.*\.txt|composer\.json|app/.*\.php)$",
    line: r#"(?i)^\s*(gem )?["']?(celery|delayed_job\w*|dramatiq|huey|laravel/horizon|resque|rq|sidekiq)(["'=<>~\[ ]|$)|implements ShouldQueue"#,
    unless: None,
    warning: "no service runs the background jobs; add one for the worker to fleet.yml",
}];

impl Pitfall {
    fn find(&self, directory: &Directory) -> Option<String> {
        static OTHER_ENVIRONMENT: LazyLock<Regex> = LazyLock::new(|| regex(NOT_FOR_PRODUCTION));
        let (paths, line) = (regex(self.paths), regex(self.line));
        let unless = self.unless.map(regex);
        let path = directory
            .own()
            .filter(|it| paths.is_match(it) && !OTHER_ENVIRONMENT.is_match(it))
            .find(|path| {
                let text = directory.text(path);
                text.lines().any(|it| !is_comment(it) && line.is_match(it))
                    && !unless.as_ref().is_some_and(|it| it.is_match(&text))
            })?;
        Some(format!("{path}: {}", self.warning))
    }
}

pub(super) fn broadcasts(directory: &Directory) -> bool {
    BROADCAST.find(directory).is_some()
}

pub(super) fn warnings(directory: &Directory, stack: &Stack) -> Vec<String> {
    let tables = [
        (OF_DATABASES, stack.settings.has_database),
        (OF_DJANGO, stack.file.is_some()),
        (OF_PROCESSES, directory.has("Procfile")),
        (&[BROADCAST], !directory.is_heroku_deploy),
        (OTHERS, false),
    ];
    let found = tables
        .into_iter()
        .filter(|(_, is_solved)| !is_solved)
        .flat_map(|(table, _)| table)
        .filter_map(|it| it.find(directory));
    found.chain(missing_settings(directory)).collect()
}

/// Finds a settings file of which the upload has only an example, such as `config.php.dist`.
fn missing_settings(directory: &Directory) -> Option<String> {
    let mark = regex(r"[._-](dist|example|sample|template)(\.|$)");
    let is_settings = regex(
        r"(?i)(^|/)[\w-]*(config|database|secrets?|settings|app_local|application|credentials|keys)\.(exs|ini|js|json|php|properties|py|toml|ya?ml)$",
    );
    directory.own().find_map(|example| {
        let path = mark.replace(example, "$2");
        let is_missing = path != example
            && path.matches('/').count() <= 3
            && is_settings.is_match(&path)
            && directory.paths().all(|it| it != path);
        is_missing.then(|| {
            format!("{path} is absent or ignored; if the app needs it, create it from {example}, and take its secrets from variables")
        })
    })
}
