//! Detects a Go app.

use std::collections::BTreeSet;

use super::{
    directory::{Directory, parent},
    install::copy,
    package_json::with_built_assets,
    patterns::{capture, is_match},
    stack::{Stack, only_server},
};
use crate::{error::Result, text::is_shell_safe};

/// Code with one of these starts a web server.
const SERVERS: [&str; 6] = [
    "ListenAndServe",
    "http.Serve",
    "gin-gonic/gin",
    "go-chi/chi",
    "gofiber/fiber",
    "labstack/echo",
];

pub(super) fn examine(directory: &Directory, marker: &str) -> Result<Option<Stack>> {
    let text = directory.read(marker)?.unwrap_or_default();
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
    let is_main = |path: &&str| {
        let source = directory.text(path);
        let has_main = path[parent(path).len()..] == *"main.go"
            || source.lines().any(|line| line.trim() == "package main");
        has_main && !source.contains("go:build ignore") && !source.contains("go:build tools")
    };
    let programs = BTreeSet::from_iter(directory.code("go").filter(is_main).map(package));
    let serves_http = |program: &str| {
        let mut sources = directory
            .code("go")
            .filter(|it| package(it) == program)
            .map(|it| directory.text(it));
        ["cmd/api", "cmd/server", "cmd/web"].contains(&program)
            || sources.any(|text| SERVERS.iter().any(|it| text.contains(it)))
    };
    let program = match programs.contains("") {
        true => parts
            .find(|part| !is_major(part))
            .filter(|name| is_shell_safe(name))
            .ok_or("go.mod has no usable module name".to_owned()),
        false => only_server(
            programs.into_iter(),
            serves_http,
            "there is no package main",
        ),
    };
    let command = program.map(|path| Some(format!("bin/{}", &path[parent(path).len()..])));
    // Without cgo, this driver compiles, and then fails to open any database.
    let (cgo, base) = match is_match("mattn/go-sqlite3|gorm.io/driver/sqlite", &text) {
        true => ("1", "buildpack-deps:curl"),
        false => ("0", "busybox"),
    };
    let mut stack = Stack::new("go.mod: Go".to_owned(), command)
        .with("cgo", cgo)
        .with("base", base)
        .with("install", download(directory, &text));
    stack.listener = Some("go");
    if let Some(version) = capture(r"github.com/a-h/templ (v[\w.-]+)", &text) {
        let line = format!("RUN go run github.com/a-h/templ/cmd/templ@{version} generate");
        stack = stack.with("generate", line);
    }
    with_built_assets(stack, directory).map(Some)
}

fn package(path: &str) -> &str {
    parent(path).trim_end_matches('/')
}

/// Returns the lines that download the modules before the source is copied, or nothing if some
/// modules are part of the source.
fn download(directory: &Directory, go_mod: &str) -> String {
    let mut replacements = go_mod.split("=>").skip(1);
    let is_local = replacements.any(|path| path.trim_start().starts_with(['.', '/', '"']));
    if is_local || directory.has("go.work") || directory.has("vendor/modules.txt") {
        return String::new();
    }
    let copy = copy(directory, "go.mod", &["go.sum"]);
    format!("{copy}\nRUN go mod download")
}
