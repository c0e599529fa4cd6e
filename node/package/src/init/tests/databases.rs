//! The databases, variables and settings that an app gets.

use super::{Files, expect, init, plan_for};

const NODE: (&str, &str) = (
    "package.json",
    r#"{"scripts": {"start": "a", "migrate": "b"}, "dependencies": {"pg": "8"}}"#,
);
const READS_URL: (&str, &str) = ("a.js", "process.env.DATABASE_URL");
const RESOURCE: &str = "\nresources:\n";
const RELEASE: &str = "\nrelease:\n";

#[test]
fn a_database_is_bound_to_the_variables_that_the_app_reads() {
    expect(&[NODE, READS_URL], &[RESOURCE, RELEASE, "npm run migrate"]);
    let parts = (".env.example", "DB_HOST=\nDB_USER=\nDB_PASS=");
    expect(&[NODE, parts], &[RESOURCE, "database:DB_PASS"]);
    expect(
        &[
            NODE,
            ("bin/www", "const { DBHOST, DBUSER, DBPASS } = process.env"),
        ],
        &["database:DBHOST"],
    );
    let python = [
        ("requirements.txt", "SQLAlchemy\nasyncpg"),
        ("app.py", "os.getenv('DB_URL')"),
    ];
    expect(&python, &["db:DB_URL=postgresql+asyncpg://{user}"]);
    expect(
        &[
            ("pom.xml", "springframework.boot"),
            (
                "src/main/resources/application.properties",
                "spring.datasource.url=jdbc:mysql://localhost/a",
            ),
        ],
        &["type: mysql", "SPRING_DATASOURCE_URL=jdbc:mysql://{host}"],
    );
    for (value, expected) in [
        ("Host=localhost", "__A=Host={host}"),
        ("Data Source=a.db", "__A=Data Source=/data/"),
    ] {
        let settings = format!(r#"{{"ConnectionStrings": {{"A": "{value}"}}}}"#);
        expect(
            &[
                ("a.csproj", "Microsoft.NET.Sdk.Web <TargetFramework>net8.0<"),
                ("appsettings.json", &settings),
            ],
            &[expected],
        );
    }
}

#[test]
fn a_doubtful_database_is_only_proposed() {
    let with = |name| {
        NODE.1
            .replace("\"pg\"", &format!("\"{name}\": \"1\", \"pg\""))
    };
    let cases: [Files<'_>; 3] = [
        &[NODE],
        &[(NODE.0, &with("mysql2")), READS_URL],
        &[(NODE.0, &with("@neondatabase/serverless")), READS_URL],
    ];
    for files in cases {
        expect(files, &["\n# resources:", "\n# release:"]);
    }
}

#[test]
fn a_deploy_from_a_procfile_adds_nothing_to_a_running_app() {
    let files = [
        NODE,
        READS_URL,
        ("b.js", "env.SESSION_SECRET"),
        ("Procfile", "web: a"),
    ];
    let directory = tempfile::tempdir().unwrap();
    for (name, text) in files {
        std::fs::write(directory.path().join(name), text).unwrap();
    }
    let mut setup = crate::init::generate::for_deploy(directory.path()).unwrap();
    let (deployed, written) = (setup.files.pop().unwrap().1, init(&files));
    for part in [RESOURCE, RELEASE, "SESSION_SECRET"] {
        assert!(written.contains(part) && !deployed.contains(part), "{part}");
    }
}

#[test]
fn sqlite_gets_a_volume_and_django_its_settings() {
    let django = [
        ("requirements.txt", "django"),
        ("manage.py", "'DJANGO_SETTINGS_MODULE', 'a.settings'"),
        ("a/wsgi.py", ""),
        (
            "a/settings.py",
            "DEBUG = True\nALLOWED_HOSTS = []\nMIDDLEWARE = []\nbackends.sqlite3",
        ),
    ];
    expect(
        &django,
        &[
            "from a.settings import",
            "=fleet_settings\n",
            "data:/data",
            RELEASE,
        ],
    );
    assert!(plan_for(&django).unwrap().warnings.is_empty());
    expect(
        &[
            ("requirements.txt", ""),
            ("app.py", "getenv('DB_URL', 'sqlite:///a')"),
        ],
        &["DB_URL=sqlite:////data/"],
    );
    let flask = (
        "app.py",
        "app.config['SQLALCHEMY_DATABASE_URI'] = 'sqlite:///a.db'",
    );
    for (package, is_kept) in [("Flask-SQLAlchemy", true), ("Flask-SQLAlchemy==2.5", false)] {
        assert_eq!(
            init(&[("requirements.txt", package), flask]).contains("/app/instance"),
            is_kept
        );
    }
}

#[test]
fn the_build_of_next_gets_secrets_but_not_as_arguments() {
    let files = [
        ("package.json", r#"{"scripts": {"build": "next build"}}"#),
        ("a.ts", "process.env.TOKEN + process.env.NEXTAUTH_URL"),
        (".env.example", "TOKEN=\nUNUSED="),
    ];
    expect(
        &files,
        &[
            "secrets: [TOKEN]",
            "secret,id=TOKEN",
            "NEXTAUTH_URL: web.url",
        ],
    );
    assert!(!init(&files).contains("ARG"));
}

#[test]
fn sveltekit_is_built_for_node() {
    expect(
        &[
            (
                "package.json",
                r#"{"devDependencies": {"@sveltejs/kit": "^2.9"}}"#,
            ),
            ("svelte.config.js", "@sveltejs/adapter-auto"),
        ],
        &["adapter-node@5", "exec node build"],
    );
}
