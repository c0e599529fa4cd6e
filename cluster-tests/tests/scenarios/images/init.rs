//! `fleet init` recognises projects in several languages, and `fleet deploy` then runs them.

use anyhow::{Result, ensure};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::images::{self, Project, Registry};

use super::isolated;

type Files = &'static [(&'static str, &'static str)];

const HTML: &str = "Hello";
const BUSYBOX: &str =
    "FROM busybox\nWORKDIR /www\nCOPY index.html .\nEXPOSE 81\nCMD httpd -f -p 81\n";
const NODE: &str =
    "require('http').createServer((_, r) => r.end('Hello')).listen(process.env.PORT)";
const FLASK: &str =
    "import flask\napp = flask.Flask('a')\napp.add_url_rule('/', 'a', lambda: 'Hello')\n";
const WSGI: &str = "def application(_, start):\n    start('200 OK', [])\n    return [b'Hello']\n";
const PYTHON: &str = "import http.server as h, os\n\
    h.HTTPServer(('', int(os.environ['PORT'])), h.SimpleHTTPRequestHandler).serve_forever()\n";
const GO: &str = r#"package main
import ("net/http"; "os")
func main() {
    hello := func(w http.ResponseWriter, _ *http.Request) { w.Write([]byte("Hello")) }
    http.ListenAndServe(":"+os.Getenv("PORT"), http.HandlerFunc(hello))
}
"#;

#[test]
#[ignore = "long"]
fn dockerfiles_and_static_files() -> Result<()> {
    let projects: &[Files] = &[
        &[("Dockerfile", BUSYBOX), ("index.html", HTML)],
        &[("index.html", HTML)],
        &[("public/index.html", HTML)],
    ];
    deploy_each(&["nginx:stable", "busybox"], projects)
}

#[test]
#[ignore = "long"]
fn node_js() -> Result<()> {
    let start = r#"{"scripts": {"build": "cp a.js b.js", "start": "node b.js"}}"#;
    let plain = [("package.json", "{}"), ("server.js", NODE)];
    let with_scripts = [("package.json", start), ("a.js", NODE)];
    let build = r#"{"scripts": {"build": "mkdir dist && echo Hello > dist/index.html"}}"#;
    let site = [("package.json", build), ("index.html", "source")];
    deploy_each(
        &["node:22", "nginx:stable"],
        &[&plain, &with_scripts, &site],
    )
}

#[test]
fn python() -> Result<()> {
    let projects: &[Files] = &[
        &[("requirements.txt", "Flask\r\n"), ("app.py", FLASK)],
        &[("requirements.txt", ""), ("shop/wsgi.py", WSGI)],
        &[
            ("requirements.txt", ""),
            ("main.py", PYTHON),
            ("index.html", HTML),
        ],
    ];
    deploy_each(&["python:3.12"], projects)
}

#[test]
#[ignore = "long"]
fn ruby() -> Result<()> {
    let gemfile = ("Gemfile", "gem 'rack'\ngem 'puma'\n");
    let app = ("config.ru", "run ->(_) { [200, {}, ['Hello']] }\n");
    deploy_each(&["ruby:3"], &[&[gemfile, app]])
}

#[test]
#[ignore = "long"]
fn go() -> Result<()> {
    let files = [("go.mod", "module a.test/shop\ngo 1.19\n"), ("main.go", GO)];
    deploy_each(&["golang:1", "busybox"], &[&files])
}

#[test]
#[ignore = "long"]
fn a_procfile_whose_release_command_must_succeed() -> Result<()> {
    const PROCFILE: &str = "web: httpd -f -p ${PORT}\r\nworker: sleep 3600\r\n\
                            release: echo migrated && exit ${STATUS:-0}\r\n";
    isolated("busybox", async {
        let cluster = Cluster::start(1).await?;
        let _registry = Registry::start_mirror(&cluster, "busybox").await?;
        let files = [
            ("Dockerfile", BUSYBOX),
            ("index.html", HTML),
            ("Procfile", PROCFILE),
        ];
        let app = init_and_deploy(&cluster, "shop", &files).await?;
        let frontends = cluster.frontends();
        ensure!(
            frontends.len() == 3,
            "two of web and a worker: {frontends:?}"
        );

        app.cli.ok(&["env", "set", "STATUS=3"]).await?;
        let output = app.cli.run(&["deploy"]).await?;
        let names_the_cause = output
            .stderr
            .contains("the release command exited with status 3");
        ensure!(output.code == 1 && names_the_cause, "{output:?}");
        ensure!(output.stderr.contains("  migrated\n"), "{output}");
        ensure!(
            cluster.frontends().is_superset(&frontends),
            "a frontend was stopped"
        );
        let overview = app.cli.ok(&[]).await?.stdout;
        ensure!(overview.contains("Next: fleet deploy"), "{overview}");
        cluster.end()
    })
}

fn deploy_each(bases: &[&str], projects: &[&[(&str, &str)]]) -> Result<()> {
    // Builds the base images first. That downloads system packages, and `isolated` runs the
    // scenario in a network namespace without outside access.
    if images::check_machine().is_ok() {
        bases
            .iter()
            .try_for_each(|base| images::base_image(base).map(drop))?;
    }
    isolated(bases[0], async {
        let cluster = Cluster::start(1).await?;
        let registry = Registry::start_mirror(&cluster, bases[0]).await?;
        for base in &bases[1..] {
            registry.add_base(base)?;
        }
        for (number, files) in projects.iter().enumerate() {
            init_and_deploy(&cluster, &format!("app-{number}"), files).await?;
        }
        cluster.end()
    })
}

async fn init_and_deploy(cluster: &Cluster, name: &str, files: &[(&str, &str)]) -> Result<Project> {
    let app = Project::create(cluster, name).await?;
    for (file, text) in files {
        std::fs::create_dir_all(app.dir.join(file).with_file_name(""))?;
        app.write(file, text)?;
    }
    app.cli.ok(&["init"]).await?;
    app.deploy().await?;
    app.expect_page("Hello").await?;
    Ok(app)
}
