//! Detects the language of an app, and generates a Dockerfile and a start command for it.

use super::{
    directory::Directory,
    install::copy,
    node, python, ruby, rust,
    stack::{Stack, generate_dockerfile},
};
use crate::error::{Error, Result};
use crate::text::is_shell_safe;

type Detector = fn(&Directory) -> Result<Option<Stack>>;

/// The detectors in the order in which they are tried. Node comes after the other languages,
/// because their apps often have a `package.json` for assets.
const DETECTORS: [Detector; 7] = [
    dockerfile,
    python::detect,
    ruby::detect,
    go,
    rust::detect,
    node::detect,
    static_files,
];

/// `web_command` is the command of the process `web` in the Procfile. It decides the language if
/// the directory has files of several languages and no Dockerfile.
pub(super) fn detect(directory: &Directory, web_command: Option<&str>) -> Result<Stack> {
    let mut words = web_command.unwrap_or_default().split_whitespace();
    let detector_for_command = words.find_map(|word| match word {
        "node" | "npm" | "npx" | "pnpm" | "yarn" => Some(node::detect as Detector),
        "bundle" | "bin/rails" | "puma" | "rails" | "ruby" => Some(ruby::detect),
        "gunicorn" | "python" | "python3" | "uvicorn" => Some(python::detect),
        _ => None,
    });
    let detector_for_command = detector_for_command.filter(|_| !directory.has("Dockerfile"));
    let mut without_command = None;
    for detector in detector_for_command.into_iter().chain(DETECTORS) {
        match detector(directory)? {
            Some(stack) if stack.command.is_ok() || directory.has("Procfile") => return Ok(stack),
            // No start command was found. The language's file may exist only to configure tools, so
            // try the other languages first.
            stack => without_command = without_command.or(stack),
        }
    }
    if let Some(stack) = without_command {
        return Ok(stack);
    }
    let message = format!(
        "{} has no Dockerfile, package.json, requirements.txt, pyproject.toml, Pipfile, Gemfile, \
         go.mod, Cargo.toml or index.html",
        directory.path().display()
    );
    Err(Error::failed(message).hint("run this in the root of the app, or add a Dockerfile"))
}

fn dockerfile(directory: &Directory) -> Result<Option<Stack>> {
    let Some(text) = directory.read("Dockerfile")? else {
        return Ok(None);
    };
    let mut exposed = None;
    for line in text.lines() {
        let mut words = line.split_whitespace();
        match words.next().map(str::to_ascii_uppercase).as_deref() {
            // Only the last stage runs.
            Some("FROM") => exposed = None,
            Some("EXPOSE") => {
                let tcp = |word: &str| word.trim_end_matches("/tcp").parse::<u16>().ok();
                exposed = exposed.or(words.filter_map(tcp).find(|port| *port > 0));
            }
            _ => {}
        }
    }
    let finding = match exposed {
        Some(port) => format!("Dockerfile: it exposes port {port}"),
        None => "Dockerfile: it exposes no port, so check the one below, or use --port".to_owned(),
    };
    Ok(Some(Stack {
        finding,
        dockerfile: None,
        command: Ok(None),
        port: exposed.unwrap_or(8080),
    }))
}

fn go(directory: &Directory) -> Result<Option<Stack>> {
    let Some(text) = directory.read("go.mod")? else {
        return Ok(None);
    };
    let commands = Directory::open(&directory.path().join("cmd"));
    let commands = commands.map(|cmd| cmd.subdirectories).unwrap_or_default();
    let module = text
        .lines()
        .find_map(|line| line.trim().strip_prefix("module "));
    // `go build` names a program after the last part of its path, without a major version.
    let is_major = |part: &&str| {
        part.strip_prefix('v')
            .is_some_and(|n| n.parse::<u32>().is_ok())
    };
    let mut parts = module
        .unwrap_or_default()
        .trim()
        .trim_matches('"')
        .rsplit('/');
    let mut has_main = directory.has("main.go");
    for name in directory.files.iter().filter(|name| name.ends_with(".go")) {
        // Ignore read errors: a generated file can exceed the size limit, and is not needed to find
        // the main package.
        let source = directory.read(name).ok().flatten().unwrap_or_default();
        has_main |= source.lines().any(|line| line.trim() == "package main");
    }
    let program = match commands.as_slice() {
        [only] if !has_main => Some(only.as_str()),
        [_, _, ..] if !has_main => None,
        _ => parts
            .find(|part| !is_major(part))
            .filter(|name| is_shell_safe(name)),
    };
    Ok(Some(Stack {
        finding: "go.mod: Go".to_owned(),
        dockerfile: generate_dockerfile(&[
            "FROM golang:1 AS build",
            "WORKDIR /app",
            &go_download(directory, &text),
            "COPY . .",
            "RUN mkdir -p bin /etc/ssl && CGO_ENABLED=0 go build -buildvcs=false -o bin/ ./...",
            "FROM busybox",
            "COPY --from=build /etc/ssl /etc/ssl",
            "COPY --from=build /app /app",
            "WORKDIR /app",
            "ENV PATH=/app/bin:$PATH",
        ]),
        command: program
            .map(|name| Some(format!("bin/{name}")))
            .ok_or("there are several programs in cmd, or go.mod has no usable module name"),
        port: 8080,
    }))
}

/// Returns the lines that download the modules before the source is copied, or nothing if some
/// modules are part of the source.
fn go_download(directory: &Directory, go_mod: &str) -> String {
    let mut replacements = go_mod.split("=>").skip(1);
    let is_local = replacements.any(|path| path.trim_start().starts_with(['.', '/', '"']));
    if is_local || directory.has("go.work") || directory.has("vendor/modules.txt") {
        return String::new();
    }
    let copy = copy(directory, "go.mod", &["go.sum"]);
    format!("{copy}\nRUN go mod download")
}

fn static_files(directory: &Directory) -> Result<Option<Stack>> {
    let roots = [".", "public"];
    let has_index = |root: &&str| directory.has(&format!("{root}/index.html"));
    Ok(roots.into_iter().find(has_index).map(|root| Stack {
        finding: format!("{root}/index.html: static files, served by nginx"),
        dockerfile: generate_dockerfile(&[
            "FROM nginx:stable",
            "WORKDIR /usr/share/nginx/html",
            &format!("COPY {root} ."),
            "# Everything that remains here is public.",
            "RUN rm -rf Dockerfile fleet.yml .env* .git* && chmod -R a+rX .",
        ]),
        command: Ok(None),
        port: 80,
    }))
}
