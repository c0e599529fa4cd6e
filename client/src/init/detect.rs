//! Detects the language of an app, and writes a Dockerfile for it.

use serde_json::Value;

use super::{
    directory::{Directory, is_plain},
    python,
    stack::{Stack, generated, version},
};
use crate::failure::{Failure, Result};

type Detector = fn(&Directory) -> Result<Option<Stack>>;

/// Node comes after the other languages, because their apps often have a `package.json` for assets.
const DETECTORS: [Detector; 7] = [
    dockerfile,
    python::detect,
    ruby,
    go,
    rust,
    node,
    static_files,
];

pub(super) fn detect(directory: &Directory) -> Result<Stack> {
    let mut without_command = None;
    for detector in DETECTORS {
        match detector(directory)? {
            Some(stack) if stack.command.is_ok() || directory.has("Procfile") => return Ok(stack),
            // Its file may only configure tools.
            stack => without_command = without_command.or(stack),
        }
    }
    if let Some(stack) = without_command {
        return Ok(stack);
    }
    let message = format!(
        "{} has no Dockerfile, package.json, requirements.txt, pyproject.toml, Gemfile, go.mod, \
         Cargo.toml or index.html",
        directory.path().display()
    );
    Err(Failure::failed(message).hint("run this in the root of the app, or add a Dockerfile"))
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

fn node(directory: &Directory) -> Result<Option<Stack>> {
    let Some(text) = directory.read("package.json")? else {
        return Ok(None);
    };
    let package: Value = serde_json::from_str(&text)
        .map_err(|error| Failure::failed(format!("package.json is invalid: {error}")))?;
    // A range such as `>=14` names the oldest version that works, which is not the one to run.
    let wanted = package["engines"]["node"]
        .as_str()
        .filter(|text| !text.starts_with('>'));
    let major = wanted.and_then(|text| version(text, 1));
    let major = major.as_deref().unwrap_or("22");
    let install = match directory.first(&["pnpm-lock.yaml", "yarn.lock", "package-lock.json"]) {
        Some("pnpm-lock.yaml") => "RUN corepack enable && pnpm install --frozen-lockfile",
        Some("yarn.lock") => "RUN corepack enable && yarn install",
        Some(_) => "RUN npm ci",
        None => "RUN npm install",
    };
    let has_script = |name: &str| package["scripts"][name].is_string();
    let main = directory.first(&["server.js", "index.js", "app.js"]);
    let from = format!("FROM node:{major}-slim");
    let command = match (package["scripts"]["start"].as_str(), main) {
        (Some(_), _) if has_script("prestart") => Ok(Some("npm start".to_owned())),
        // Without npm in between, the app gets the stop signal.
        (Some(start), _) => Ok(Some(start.to_owned())),
        (None, Some(main)) => Ok(Some(format!("node {main}"))),
        (None, None) if has_script("build") && !directory.has("Procfile") => {
            return Ok(Some(built_site(&from, install)));
        }
        (None, None) => Err("package.json has no start script"),
    };
    Ok(Some(Stack {
        finding: format!("package.json: Node {major}"),
        dockerfile: generated(&[
            &from,
            "WORKDIR /app",
            "COPY . .",
            install,
            if has_script("build") {
                "RUN npm run build"
            } else {
                ""
            },
            "ENV NODE_ENV=production PATH=/app/node_modules/.bin:$PATH",
        ]),
        command,
        port: 3000,
    }))
}

/// An app such as those of Vite, whose build script writes static files.
fn built_site(from: &str, install: &str) -> Stack {
    Stack {
        finding: "package.json: its build script writes dist, which nginx serves".to_owned(),
        dockerfile: generated(&[
            &format!("{from} AS build"),
            "WORKDIR /app",
            "COPY . .",
            install,
            "RUN npm run build",
            "FROM nginx:stable",
            "COPY --from=build /app/dist /usr/share/nginx/html",
        ]),
        command: Ok(None),
        port: 80,
    }
}

fn ruby(directory: &Directory) -> Result<Option<Stack>> {
    let Some(gemfile) = directory.read("Gemfile")? else {
        return Ok(None);
    };
    let line = gemfile.lines().find(|line| line.starts_with("ruby "));
    let wanted = directory.read(".ruby-version")?.or(line.map(str::to_owned));
    let wanted = wanted.and_then(|text| version(&text, 3));
    let ruby = wanted.as_deref().unwrap_or("3");
    let command = match directory.first(&["bin/rails", "config.ru"]) {
        Some("bin/rails") => Ok("bundle exec rails server --port $PORT"),
        Some(_) => Ok("bundle exec rackup --port $PORT"),
        None => Err("there is no config.ru"),
    };
    Ok(Some(Stack {
        finding: format!("Gemfile: Ruby {ruby}"),
        dockerfile: generated(&[
            &format!("FROM ruby:{ruby}"),
            "ENV RACK_ENV=production RAILS_ENV=production RAILS_LOG_TO_STDOUT=1 BUNDLE_WITHOUT=development:test",
            "WORKDIR /app",
            "COPY . .",
            "RUN bundle install",
            match directory.has("config/initializers/assets.rb") {
                true => "RUN SECRET_KEY_BASE=unused bundle exec rails assets:precompile",
                false => "",
            },
        ]),
        command: command.map(|command| Some(command.to_owned())),
        port: 3000,
    }))
}

fn go(directory: &Directory) -> Result<Option<Stack>> {
    let Some(text) = directory.read("go.mod")? else {
        return Ok(None);
    };
    let commands = Directory::open(&directory.path().join("cmd"));
    let commands = commands.map(|cmd| cmd.children).unwrap_or_default();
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
    let program = match commands.as_slice() {
        [only] if !directory.has("main.go") => Some(only.as_str()),
        [_, _, ..] if !directory.has("main.go") => None,
        _ => parts
            .find(|part| !is_major(part))
            .filter(|name| is_plain(name)),
    };
    Ok(Some(Stack {
        finding: "go.mod: Go".to_owned(),
        dockerfile: generated(&[
            "FROM golang:1 AS build",
            "WORKDIR /app",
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
            .ok_or("there are several programs in cmd"),
        port: 8080,
    }))
}

fn rust(directory: &Directory) -> Result<Option<Stack>> {
    let Some(text) = directory.read("Cargo.toml")? else {
        return Ok(None);
    };
    let manifest: toml::Table = toml::from_str(&text)
        .map_err(|error| Failure::failed(format!("Cargo.toml is invalid: {}", error.message())))?;
    let package = |key: &str| manifest.get("package")?.get(key)?.as_str();
    let first_bin = || manifest.get("bin")?.get(0)?.get("name")?.as_str();
    let program = package("default-run")
        .or_else(first_bin)
        .or(package("name"));
    let program = program.filter(|name| is_plain(name));
    Ok(Some(Stack {
        finding: "Cargo.toml: Rust".to_owned(),
        dockerfile: generated(&[
            "FROM rust:1-bookworm AS build",
            "WORKDIR /app",
            "COPY . .",
            "RUN cargo build --release && mkdir /programs && find target/release -maxdepth 1 -type f -executable -exec cp {} /programs \\;",
            "FROM buildpack-deps:bookworm-curl",
            "WORKDIR /app",
            "COPY . .",
            "COPY --from=build /programs target/release",
        ]),
        command: program
            .map(|name| Some(format!("target/release/{name}")))
            .ok_or("Cargo.toml has no package"),
        port: 8080,
    }))
}

fn static_files(directory: &Directory) -> Result<Option<Stack>> {
    let roots = [".", "public"];
    let has_index = |root: &&str| directory.has(&format!("{root}/index.html"));
    Ok(roots.into_iter().find(has_index).map(|root| Stack {
        finding: format!("{root}/index.html: static files, served by nginx"),
        dockerfile: generated(&[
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
