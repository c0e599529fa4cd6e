//! Generates the `fleet.yml` and the Dockerfile that a directory needs, for `fleet init`.

mod detect;
mod directory;
mod node;
mod procfile;
mod python;
mod shell;
mod stack;
#[cfg(test)]
mod tests;

use std::{fmt::Write as _, path::Path};

use self::{directory::Directory, procfile::Process, stack::Stack};
use crate::failure::{Failure, Result};

/// The generated `.dockerignore`. It excludes secrets, and files that the build installs or
/// compiles again.
const DOCKERIGNORE: &str =
    "**/.env\n**/.env.*\n**/__pycache__\n**/node_modules\n.venv\ntarget\nvenv\n";

/// Procfile processes that Heroku's users define for `heroku run`. As services they would exit at
/// once, so they get `scale: 0`.
const INTERACTIVE_PROCESSES: [&str; 2] = ["console", "rake"];

/// What was found in a directory, and the files to write into it.
#[derive(Debug, Default)]
pub(crate) struct Setup {
    pub(crate) findings: Vec<String>,
    pub(crate) files: Vec<(&'static str, String)>,
}

/// Detects the app in `path` and returns the files to write. `port` overrides the detected port. A
/// directory that has a manifest gets no files.
pub(crate) fn plan(path: &Path, port: Option<u16>) -> Result<Setup> {
    let directory = Directory::open(path)?;
    if let Some(name) = directory.first_existing(&["fleet.yml", "convox.yml"]) {
        return Ok(Setup {
            findings: vec![format!("{name}: the directory is ready")],
            files: Vec::new(),
        });
    }
    let procfile = directory.read("Procfile")?.unwrap_or_default();
    let processes = procfile::parse(&procfile)?;
    let web = processes.iter().find(|process| process.name == "web");
    let stack = detect::detect(&directory, web.map(|web| web.command.as_str()))?;
    let mut findings = vec![stack.finding.clone()];
    if !processes.is_empty() {
        let names = processes.iter().map(|process| match process.name.as_str() {
            name if INTERACTIVE_PROCESSES.contains(&name) => format!("{name} (not started)"),
            name => name.to_owned(),
        });
        findings.push(format!("Procfile: {}", Vec::from_iter(names).join(", ")));
    }
    // The process `release` is not a service: it becomes the command that runs once for each
    // deploy.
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
        if let Some(name) = directory.first_existing(&[".env.production", ".env"]) {
            findings.push(format!(
                "{name}: not uploaded; use fleet env set, or edit .dockerignore if the build needs it"
            ));
        }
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

/// Returns the text of `fleet.yml`. Each service is a name and its command, or `None` for the
/// image's command.
fn manifest(services: &[(&str, Option<&str>)], release: Option<&Process>, port: u16) -> String {
    let mut text = "# `man fleet.yml` lists all keys.\nservices:\n".to_owned();
    for (name, command) in services {
        let _ = writeln!(text, "  {name}:\n    build: .");
        if let Some(command) = command {
            let _ = writeln!(text, "    command: {}", shell::command(command));
        }
        // As on Heroku, only `web` gets requests. The others might be unsafe to run twice.
        let _ = match *name {
            "web" => writeln!(text, "    port: {port}"),
            name if INTERACTIVE_PROCESSES.contains(&name) => writeln!(text, "    scale: 0"),
            _ => writeln!(text, "    scale: 1"),
        };
    }
    if let (Some(release), Some((first, _))) = (release, services.first()) {
        let web = services.iter().find(|(name, _)| *name == "web");
        let service = web.map_or(first, |(name, _)| name);
        let command = shell::command(&release.command);
        let _ = writeln!(text, "release:\n  service: {service}\n  command: {command}");
    }
    text
}
