//! Commands, ports and versions for the ways in which apps are commonly laid out.

use super::{expect, init};

const PAGE: (&str, &str) = ("index.html", "");
const PIP: (&str, &str) = ("requirements.txt", "");
const MANAGE: &str = "'DJANGO_SETTINGS_MODULE', 'a.settings'";

fn with_start(line: &str) -> String {
    format!(r#"{{"scripts": {{"start": "{line}", "dev": "vite", "build": "a"}}}}"#)
}

#[test]
fn a_development_server_is_never_the_command() {
    for line in [
        "npm run dev",
        "run-p lint dev",
        "npx @11ty/eleventy --serve --quiet",
        "node_modules/.bin/gulp watch",
        "export A=1 && react-scripts start",
        "node scripts/start.js",
        "node build/dev-server.js",
    ] {
        expect(
            &[("package.json", &with_start(line)), PAGE],
            &["FROM nginx"],
        );
    }
    for line in ["vite build && node a.js", "gulp css && node a.js"] {
        expect(&[("package.json", &with_start(line))], &["exec node a.js"]);
    }
    expect(
        &[("package.json", &with_start("nodemon a.js"))],
        &["exec node a.js"],
    );
    expect(
        &[("package.json", &with_start("npm start"))],
        &["exec npm start"],
    );
    let next = r#"{"scripts": {"start": "next dev", "build": "next build"}}"#;
    expect(&[("package.json", next)], &["exec next start"]);
    let desktop = r#"{"scripts": {"start": "electron ."}}"#;
    expect(
        &[("package.json", desktop)],
        &["runs no server for production"],
    );
}

#[test]
fn only_a_package_that_builds_pages_is_a_site() {
    let package = |line: &str| format!(r#"{{"scripts": {{"build": "{line}"}}}}"#);
    expect(&[("package.json", &package("tsc"))], &["no start script"]);
    expect(
        &[("package.json", &package("gatsby build"))],
        &["for d in public "],
    );
    let vite = package("vite build");
    let with = |name, text| [("package.json", vite.as_str()), (name, text)];
    expect(
        &with("vite.config.ts", "outDir: './site'"),
        &["for d in site "],
    );
    expect(&with("index.js", ""), &["FROM nginx"]);
    expect(
        &with("svelte.config.js", "import a from '@sveltejs/adapter-auto'"),
        &["adapter-auto builds no server"],
    );
    for (text, is_uploaded) in [
        ("VITE_API=https://a.test\nMODE=a", true),
        ("VITE_API=a\nDB_PASSWORD=b", false),
        ("VITE_API=a\nDB=mysql://a:b@c", false),
        ("MODE=a", false),
    ] {
        let files = init(&with(".env.production", text));
        assert_eq!(files.contains("!.env.production\n"), is_uploaded, "{text}");
    }
}

#[test]
fn a_fixed_port_becomes_the_port_of_the_service() {
    let node = ("package.json", r#"{"scripts": {"start": "node a.js"}}"#);
    let (go, rust) = (
        ("go.mod", "module a"),
        ("Cargo.toml", "[package]\nname = 'a'"),
    );
    for (marker, path, code, port) in [
        (node, "a.js", "app.listen(5000, done)", 5000),
        (node, "a.js", "const PORT = 5000;\napp.listen(PORT)", 5000),
        (
            node,
            "a.js",
            "port = 5000; app.listen(process.env.PORT || port)",
            3000,
        ),
        (node, "a.js", "app.listen(99999)", 3000),
        (node, "a.test.js", "app.listen(5000)", 3000),
        (
            ("a.csproj", "Microsoft.NET.Sdk.Web <TargetFramework>net8.0<"),
            "a.cs",
            r#"app.Run("http://localhost:4000")"#,
            4000,
        ),
        (go, "main.go", r#"e.Start("127.0.0.1:8585")"#, 8585),
        (go, "main.go", r#"http.Server{Addr: ":90"}"#, 90),
        (rust, "src/main.rs", "from(([0, 0, 0, 0], 3000))", 3000),
        (rust, "src/main.rs", r#""0.0.0.0:3001".parse()"#, 3001),
        (PIP, "app.py", "web.run_app(app, port=9000)", 9000),
        (PIP, "app.py", "app = Flask()\napp.run(port=9000)", 8000),
        (PIP, "Procfile", "web: gunicorn -b 0.0.0.0:5000 a:b", 5000),
    ] {
        expect(&[marker, (path, code)], &[&format!("port: {port}\n")]);
    }
    expect(
        &[("package.json", &with_start("next start -p 4000"))],
        &["port: 4000\n"],
    );
}

#[test]
fn old_dependencies_get_a_runtime_on_which_they_work() {
    let node = |json: &str, image| expect(&[("package.json", json), ("app.js", "")], &[image]);
    node(r#"{"engines": {"node": ">=24.1"}}"#, "node:24\n");
    node(r#"{"engines": {"node": "^18 || ^20"}}"#, "node:20\n");
    node(r#"{"devDependencies": {"webpack": "^4.1"}}"#, "node:16\n");
    node(r#"{"devDependencies": {"webpack": "latest"}}"#, "node:22\n");
    let lock = ("pnpm-lock.yaml", "lockfileVersion: '6.0'");
    expect(
        &[("package.json", "{}"), ("app.js", ""), lock],
        &["pnpm@8 "],
    );
    let npm = ("package.json", r#"{"packageManager": "npm@10"}"#);
    expect(
        &[npm, ("app.js", ""), lock, ("package-lock.json", "")],
        &["npm ci"],
    );
    for (pins, image) in [
        ("Django==1.11.29", "python:3.7\n"),
        ("Django==5.0\nnumpy==1.24.1", "python:3.10\n"),
        ("django-filter==1.0\nflask>=1.0", "python:3.12\n"),
    ] {
        expect(&[("requirements.txt", pins), ("app.py", "")], &[image]);
    }
    let rails = ("Gemfile.lock", "    railties (5.2.1)");
    expect(
        &[("Gemfile", ""), ("bin/rails", ""), rails],
        &["ruby:2.6\n"],
    );
    let gradle = [
        (
            "build.gradle",
            "id 'org.springframework.boot' version '2.3.1'",
        ),
        ("src/main/A.java", ""),
    ];
    expect(&gradle, &["jdk11 "]);
    let lock = ("composer.lock", r#"{"packages": [{"time": "2021-03-04"}]}"#);
    expect(&[("index.php", ""), lock], &["php:8.0-"]);
}

#[test]
fn the_python_file_that_has_the_app_is_run() {
    let factory = ("a/__init__.py", "def create_app(name):\n app = Flask()");
    expect(
        &[
            PIP,
            factory,
            ("main.py", ""),
            ("shop.py", "site = create_app('a')"),
        ],
        &["gunicorn shop:site"],
    );
    expect(&[PIP, factory], &["there is no app.py"]);
    expect(
        &[PIP, ("run.py", "from a import db, app\r\n")],
        &["gunicorn run:app"],
    );
    expect(
        &[PIP, ("a/wsgi.py", "app = build()")],
        &["gunicorn a.wsgi:app"],
    );
    let page = "import streamlit as st";
    expect(
        &[PIP, ("Home.py", page), ("pages/a.py", page)],
        &["streamlit run Home.py"],
    );
    let dash = "app = Dash()\nserver = app.server";
    expect(&[PIP, ("app.py", dash)], &["gunicorn app:server"]);
    expect(
        &[
            ("requirements.txt", "channels"),
            ("a/wsgi.py", ""),
            ("a/asgi.py", ""),
        ],
        &["uvicorn a.asgi:application", "uvicorn[standard]"],
    );
}

#[test]
fn frameworks_get_their_secrets_and_build_steps() {
    let settings = "MIDDLEWARE = []\nA = config('SECRET_KEY')\nB = os.environ['DATABASE_URL']\nC = env('C', default=1)";
    expect(
        &[
            ("requirements/prod.txt", ""),
            ("site/manage.py", MANAGE),
            ("site/a/wsgi.py", ""),
            ("site/a/settings.py", settings),
        ],
        &[
            "-r requirements/prod.txt",
            "RUN DATABASE_URL=sqlite:// SECRET_KEY=1 python3 site/manage.py collectstatic",
            "generate:\n  - SECRET_KEY\n",
            "gunicorn a.wsgi --pythonpath site/",
        ],
    );
    expect(
        &[
            ("Gemfile", ""),
            ("bin/rails", ""),
            ("config/webpacker.yml", ""),
        ],
        &[
            "- SECRET_KEY_BASE",
            "RAILS_SERVE_STATIC_FILES",
            "assets:precompile",
            "config/master.key",
        ],
    );
    expect(
        &[("Gemfile", "gem 'puma'"), ("config.ru", "")],
        &["exec puma"],
    );
    let nest = r#"{"scripts": {"start": "a"}, "devDependencies": {"@nestjs/cli": "9"}}"#;
    expect(&[("package.json", nest)], &["ln -sf src/main.js"]);
    expect(
        &[("mix.exs", r#"{:phoenix, "~> 1.6.0"}"#)],
        &["elixir:1.14"],
    );
    let prisma = r#"{"scripts": {"start": "a"}, "devDependencies": {"prisma": "6"}}"#;
    expect(
        &[("package.json", prisma), ("prisma/schema.prisma", "")],
        &["prisma generate"],
    );
    let pom = ("pom.xml", "springframework.boot <profile>\n<id>prod</id>");
    expect(&[pom, ("src/main/A.java", "")], &["-Pprod package"]);
}

#[test]
fn a_rust_package_needs_a_program_that_cargo_builds() {
    let with = |dependency: &str| format!("[package]\nname = 'a'\n[dependencies]\n{dependency}");
    let (plain, main) = (with(""), ("src/main.rs", ""));
    expect(
        &[("Cargo.toml", &plain), ("src/lib.rs", "")],
        &["has no program"],
    );
    expect(
        &[
            ("Cargo.toml", &plain),
            ("src/bin/b.rs", ""),
            ("src/bin/c.rs", "axum::serve("),
        ],
        &["release/c"],
    );
    expect(
        &[("Cargo.toml", &with("yew = '1'")), main],
        &["other tools"],
    );
    expect(
        &[("Cargo.toml", &with("rocket = '1'\ndiesel = '2'")), main],
        &["ROCKET_PORT=$PORT", "buildpack-deps:bookworm\n"],
    );
}
