//! Works out the `fleet.yml` and the Dockerfile that a directory needs, for `fleet init`.

mod detect;
mod directory;
mod procfile;
mod python;
mod stack;
#[cfg(test)]
mod tests;

use std::{fmt::Write as _, path::Path};

use self::{directory::Directory, procfile::Process, stack::Stack};
use crate::failure::{Failure, Result};

/// Secrets, and what the build installs or compiles again.
const DOCKERIGNORE: &str =
    "**/.env\n**/.env.*\n**/__pycache__\n**/node_modules\n.venv\ntarget\nvenv\n";

/// What was found in a directory, and the files to write into it.
#[derive(Debug, Default)]
pub(crate) struct Setup {
    pub(crate) findings: Vec<String>,
    pub(crate) files: Vec<(&'static str, String)>,
}

/// `port` overrides the detected port. A directory that has a manifest gets no files.
pub(crate) fn plan(path: &Path, port: Option<u16>) -> Result<Setup> {
    let directory = Directory::open(path)?;
    if let Some(name) = directory.first(&["fleet.yml", "convox.yml"]) {
        return Ok(Setup {
            findings: vec![format!("{name}: the directory is ready")],
            files: Vec::new(),
        });
    }
    let stack = detect::detect(&directory)?;
    let mut findings = vec![stack.finding.clone()];
    let processes = match directory.read("Procfile")? {
        Some(text) => {
            let processes = procfile::parse(&text)?;
            let names = Vec::from_iter(processes.iter().map(|process| process.name.as_str()));
            findings.push(format!("Procfile: {}", names.join(", ")));
            processes
        }
        None => Vec::new(),
    };
    let is_release = |process: &&Process| process.name == "release";
    let release = processes.iter().find(is_release);
    let mut services: Vec<_> = processes
        .iter()
        .filter(|process| !is_release(process))
        .map(|process| (process.name.as_str(), Some(process.command.as_str())))
        .collect();
    if services.is_empty() {
        services.push(("web", web_command(&stack)?));
    }
    let port = port.unwrap_or(stack.port);
    if let Some((_, command)) = services.iter().find(|(name, _)| *name == "web") {
        let command = command.unwrap_or("the command of the image");
        findings.push(format!(
            "web runs {command}, and must listen on port {port} ($PORT)"
        ));
    }
    let mut files = Vec::from_iter(stack.dockerfile.clone().map(|text| ("Dockerfile", text)));
    if !files.is_empty() && !directory.has(".dockerignore") {
        files.push((".dockerignore", DOCKERIGNORE.to_owned()));
    }
    files.push(("fleet.yml", manifest(&services, release, port)));
    Ok(Setup { findings, files })
}

fn web_command(stack: &Stack) -> Result<Option<&str>> {
    match &stack.command {
        Ok(command) => Ok(command.as_deref()),
        Err(missing) => Err(Failure::failed(format!(
            "cannot tell how to start the app: {missing}"
        ))
        .hint("add a Procfile with a line such as: web: ./server --port $PORT")),
    }
}

fn manifest(services: &[(&str, Option<&str>)], release: Option<&Process>, port: u16) -> String {
    let mut text = "# `man fleet.yml` lists all keys.\nservices:\n".to_owned();
    for (name, command) in services {
        let _ = writeln!(text, "  {name}:\n    build: .");
        if let Some(command) = command {
            let _ = writeln!(text, "    command: {}", shell_command(command));
        }
        // As on Heroku, only `web` gets requests. Other processes may not be safe to run twice.
        let _ = match *name {
            "web" => writeln!(text, "    port: {port}"),
            _ => writeln!(text, "    scale: 1"),
        };
    }
    if let (Some(release), Some((first, _))) = (release, services.first()) {
        let web = services.iter().find(|(name, _)| *name == "web");
        let service = web.map_or(first, |(name, _)| name);
        let command = shell_command(&release.command);
        let _ = writeln!(text, "release:\n  service: {service}\n  command: {command}");
    }
    text
}

/// Returns the YAML list that runs a line in a shell.
fn shell_command(line: &str) -> String {
    // fleet would insert the value of `${NAME}` into the line, and the shell would then run it as
    // code. It leaves `${NAME-}`, which means the same, to the shell.
    let line = match regex::Regex::new(r"\$\{([A-Za-z_][A-Za-z0-9_]*)\}") {
        Ok(variable) => variable.replace_all(line, "$${${1}-}"),
        Err(_) => line.into(),
    };
    // Debian's shell would stay the parent of a single command, and not pass SIGTERM on to it.
    let first = line.split_whitespace().next().unwrap_or_default();
    let prefix = match first {
        _ if line.contains([';', '&', '|', '(', '\n']) => "",
        "exec" | "exit" => "",
        _ if first.contains('=') => "exec env ",
        _ => "exec ",
    };
    format!(
        "[sh, -c, {}]",
        serde_json::Value::from(format!("{prefix}{line}"))
    )
}
