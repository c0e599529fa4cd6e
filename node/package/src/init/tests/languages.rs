//! The choice of a language, and the search for its server.

use super::expect;

const VITE: (&str, &str) = ("package.json", r#"{"scripts": {"build": "vite build"}}"#);
const PAGE: (&str, &str) = ("index.html", "");
const WEB_PROJECT: &str =
    r#"<Project Sdk="Microsoft.NET.Sdk.Web"><TargetFramework>net8.0</TargetFramework>"#;
const SERVER: &str = r#"{"scripts": {"start": "node a"}, "dependencies": {"koa": "2"}}"#;
const WORKSPACE: (&str, &str) = (
    "package.json",
    r#"{"workspaces": ["*"], "scripts": {"build": "a"}}"#,
);

#[test]
fn php_is_run_from_its_document_root() {
    expect(
        &[PAGE, ("mail.php", "")],
        &[
            "FROM php:",
            "DocumentRoot /var/www/html/'",
            "404 ^/(Dockerfile",
        ],
    );
    let laravel = [
        (
            "composer.json",
            r#"{"require": {"ext-gmp": "*", "ext-a;b": "*"}}"#,
        ),
        ("artisan", ""),
        ("public/index.php", ""),
        ("database/migrations/a.php", ""),
        VITE,
    ];
    expect(
        &laravel,
        &[
            "html/public/'",
            "@composer bcmath gd gmp",
            "composer install",
            "npm run build",
            "APP_KEY, length: 32",
            "DB_CONNECTION=mysql",
            "database:DB_HOST",
        ],
    );
    let heroku = |line| {
        [
            ("composer.json", "{}"),
            ("site/index.php", ""),
            ("Procfile", line),
        ]
    };
    expect(
        &heroku("web: vendor/bin/heroku-php-nginx site/"),
        &["html/site/'", "build: .\n    port: 80"],
    );
    expect(
        &heroku("web: heroku-php-nginx -C deny.conf site"),
        &["not its options"],
    );
}

#[test]
fn the_version_of_php_suits_all_packages() {
    for (own, locked, expected) in [
        ("^8.1", "*", "php:8.4-"),
        ("^7.3|^8.0", "~8.1.0 || ~8.2.3", "php:8.2-"),
        (">= 7.1", "7.2 - 8.3", "php:8.3-"),
        (">=7.2.5, <8.1", "!=7.4.1", "php:8.0-"),
        ("8.5.*", "~8.1", "php:8.5-"),
        ("^5.6", "*", "allow no PHP"),
    ] {
        let package = |range| format!(r#"{{"require": {{"php": "{range}"}}}}"#);
        let lock = format!(r#"{{"packages": [{}]}}"#, package(locked));
        expect(
            &[
                ("composer.json", &package(own)),
                ("composer.lock", &lock),
                ("index.php", ""),
            ],
            &[expected],
        );
    }
}

#[test]
fn java_dotnet_elixir_and_bun_are_built_with_their_tools() {
    let (code, spring) = (
        ("src/main/A.java", ""),
        "org.springframework.boot <java.version>1.8<",
    );
    expect(
        &[("pom.xml", spring), code, VITE],
        &["temurin-8 ", "mvn ", "-Dserver.port=$PORT"],
    );
    let quarkus = ("api/build.gradle", "io.quarkus JavaVersion.VERSION_17");
    expect(
        &[("settings.gradle", ""), quarkus, ("api/src/main/A.kt", "")],
        &["gradle:jdk17", "api/build/quarkus-app/"],
    );
    let global = (
        "global.json",
        r#"{"sdk": {"version": "9.0.100", "rollForward": "latestMinor"}}"#,
    );
    expect(
        &[
            ("src/A/A.csproj", ""),
            ("src/B/B.Web.csproj", WEB_PROJECT),
            global,
        ],
        &["sdk:9.0 ", "aspnet:8.0", "dotnet B.Web.dll"],
    );
    expect(
        &[("B/B.csproj", WEB_PROJECT), ("B/Dockerfile", "FROM a")],
        &["build: ./B"],
    );
    expect(
        &[("mix.exs", r#"elixir: "~> 1.19", {:phoenix, "1"}"#)],
        &["elixir:1.19", "phx.server", "SECRET_KEY_BASE"],
    );
    expect(
        &[
            ("package.json", "{}"),
            ("bun.lock", ""),
            ("index.ts", "Bun.serve({})"),
        ],
        &["bun install --frozen", "exec bun index.ts"],
    );
}

#[test]
fn the_only_server_is_chosen_and_several_are_listed() {
    let (pip, api) = (("pyproject.toml", ""), "api = FastAPI()");
    expect(
        &[pip, ("src/a/web.py", api), ("tests/b.py", api)],
        &["a.web:api --port $PORT --app-dir src/"],
    );
    expect(
        &[pip, ("a/__init__.py", "def create_app():\n Flask()")],
        &["gunicorn a:'create_app()'"],
    );
    expect(&[pip, ("a.py", api), ("b.py", api)], &["any of a.py, b.py"]);
    expect(&[pip, ("a;b.py", api)], &["special characters"]);
    let go = |second| {
        [
            ("go.mod", ""),
            ("cmd/a/main.go", "ListenAndServe"),
            ("cmd/b/main.go", second),
        ]
    };
    expect(
        &[
            ("go.mod", "module a\nrequire github.com/mattn/go-sqlite3"),
            ("main.go", ""),
        ],
        &["CGO_ENABLED=1", "FROM buildpack-deps"],
    );
    expect(&go(""), &["exec bin/a"]);
    expect(&go("ListenAndServe"), &["any of cmd/a, cmd/b"]);
    let node = |second| {
        [
            WORKSPACE,
            ("a/package.json", SERVER),
            ("b/package.json", second),
        ]
    };
    expect(&node("{}"), &["cd a && ", "exec node a"]);
    expect(&node(SERVER), &["any of a, b"]);
    expect(
        &[("A.csproj", WEB_PROJECT), ("B.csproj", WEB_PROJECT)],
        &["any of A.csproj, B.csproj"],
    );
}

#[test]
fn server_code_never_becomes_a_static_site() {
    expect(
        &[PAGE, ("vendor/mail.PHP", "")],
        &["would publish this server code: vendor/mail.PHP"],
    );
    expect(&[PAGE, ("serve.py", "")], &["would publish"]);
    expect(&[PAGE, VITE, ("public/mail.php", "")], &["needs PHP"]);
    expect(
        &[VITE, ("pom.xml", ""), ("src/A.java", "")],
        &["has no module"],
    );
    expect(&[VITE, ("build.sbt", "")], &["no template"]);
    expect(
        &[PAGE, ("package.json", r#"{"dependencies": {"koa": "2"}}"#)],
        &["no start script"],
    );

    expect(
        &[PAGE, ("a.php", ""), (".dockerignore", "*.php")],
        &["FROM nginx"],
    );
    expect(
        &[VITE, ("node_modules/a/b.php", ""), ("pyproject.toml", "")],
        &["FROM nginx"],
    );
    expect(
        &[("package.json", SERVER), ("old/a.php", "")],
        &["exec node a"],
    );
}

#[test]
fn the_build_gets_the_public_variables_that_the_code_uses() {
    let code = (
        "src/a.tsx",
        "import.meta.env.VITE_URL + env['PUBLIC_ID'] + env.SECRET + INVITE_CODE",
    );
    let files = [
        VITE,
        code,
        ("out/a.js", "env.VITE_OLD"),
        (".gitignore", "out"),
    ];
    expect(
        &files,
        &["COPY . .\nARG PUBLIC_ID\nARG VITE_URL\nRUN npm run build"],
    );
}
