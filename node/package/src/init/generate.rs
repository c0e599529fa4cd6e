//! Generates the files for an app that has no manifest and no Compose file.

use std::path::Path;

use super::{
    app_json::AppJson,
    detect,
    directory::Directory,
    entrypoint::{self, Entrypoint},
    manifest::{INTERACTIVE_PROCESSES, Manifest},
    nested, procfile, resources, ruby,
    stack::Stack,
};
use crate::error::{Error, Result};

/// The generated `.dockerignore`. It excludes secrets, and files that the build installs or
/// compiles again.
const DOCKERIGNORE: &str =
    "**/.env\n**/.env.*\n**/__pycache__\n**/node_modules\n.venv\ntarget\nvenv\n";

/// The options of `fleet init`.
#[derive(Debug, Default)]
pub struct Request {
    pub app: Option<String>,
    pub port: Option<u16>,
    /// The Compose files, if not the one with a default name.
    pub manifests: Vec<String>,
    /// The public services of a Compose file.
    pub public: Vec<String>,
    pub ignores_compose: bool,
}

/// What was found in a directory, and the files to add to it.
#[derive(Debug, Default)]
pub struct Setup {
    pub findings: Vec<String>,
    pub warnings: Vec<String>,
    pub problems: Vec<Error>,
    /// Paths and contents.
    pub files: Vec<(String, String)>,
    /// The `fleet.yml` that a Compose file stands for.
    pub equivalent: Option<String>,
}

/// Derives the files from the app's `Procfile`, `app.json` and code.
pub(crate) fn of_source(path: &Path, request: &Request) -> Result<Setup> {
    let directory = Directory::open(path)?;
    let processes = procfile::parse(&directory.read("Procfile")?.unwrap_or_default())?;
    let command = |name: &str| {
        processes
            .iter()
            .find(|it| it.name == name)
            .map(|it| it.command.as_str())
    };
    let mut setup = Setup::default();
    let (stack, build) = find_stack(&directory, command("web"), &mut setup.findings)?;
    let findings = &mut setup.findings;
    if !processes.is_empty() {
        let names = processes.iter().map(|process| match process.name.as_str() {
            name if INTERACTIVE_PROCESSES.contains(&name) => format!("{name} (not started)"),
            name => name.to_owned(),
        });
        findings.push(format!("Procfile: {}", Vec::from_iter(names).join(", ")));
    }
    let mut services: Vec<_> = processes
        .iter()
        .filter(|it| it.name != "release")
        .map(|it| (it.name.as_str(), Some(it.command.as_str())))
        .collect();
    if services.is_empty() {
        services.push(("web", web_command(&stack)?));
    }
    let port = request.port.unwrap_or(stack.port);
    if let Some((_, command)) = services.iter().find(|(name, _)| *name == "web") {
        let command = command.unwrap_or("the command of the image");
        findings.push(format!(
            "web runs {command}, and must listen on port {port} ($PORT)"
        ));
    }
    setup.files.extend(
        stack
            .dockerfile
            .clone()
            .map(|text| ("Dockerfile".into(), text)),
    );
    if stack.dockerfile.is_some() && !directory.has(".dockerignore") {
        setup
            .files
            .push((".dockerignore".into(), DOCKERIGNORE.to_owned()));
        if let Some(name) = directory.first_existing(&[".env.production", ".env"]) {
            findings.push(format!("{name}: not uploaded; use fleet env set, or edit .dockerignore if the build needs it"));
        }
    }
    let heroku = AppJson::read(&directory)?;
    let (suggested, reasons): (Vec<_>, Vec<_>) =
        resources::suggested(&directory, &heroku.resources)
            .into_iter()
            .unzip();
    findings.extend(heroku.findings.clone());
    findings.extend(
        reasons
            .iter()
            .map(|it| format!("{it}; to get one, uncomment it in the fleet.yml of fleet init")),
    );
    let has_commands = services.iter().any(|(_, command)| command.is_some());
    let manifest = Manifest {
        app: request.app.as_deref(),
        services,
        release: command("release"),
        build,
        port,
        health: ruby::health_path(&directory)?,
        removes_entrypoint: !processes.is_empty()
            && removes_entrypoint(&directory, has_commands, findings)?,
        heroku: &heroku,
        suggested,
    };
    setup.files.push(("fleet.yml".into(), manifest.text()));
    Ok(Setup {
        warnings: heroku.warnings,
        ..setup
    })
}

/// Returns how the app is built, and the key `build` for that. A Dockerfile below the root is used
/// if it is the only one, unless a `Procfile` shows that the app is built from its code.
fn find_stack(
    directory: &Directory,
    web: Option<&str>,
    findings: &mut Vec<String>,
) -> Result<(Stack, String)> {
    let detected = detect::detect(directory, web);
    let below = match directory.has("Dockerfile") {
        true => Vec::new(),
        false => nested::directories(directory),
    };
    let can_start = detected
        .as_ref()
        .is_ok_and(|it| it.command.is_ok() || directory.has("Procfile"));
    if let [path] = &below[..] {
        let build = nested::build(directory, path)?;
        if !can_start || build.starts_with('{') && !directory.has("Procfile") {
            let stack = detect::detect(&Directory::open(&directory.path().join(path))?, None)?;
            findings.push(format!("{path}/{}", stack.finding));
            return Ok((stack, build));
        }
    }
    if !below.is_empty() && !can_start {
        return Err(nested::ambiguous(&below));
    }
    let stack = detected?;
    findings.push(stack.finding.clone());
    findings.extend(below.iter().take(5).map(|path| {
        format!("{path}/Dockerfile: not used; to build it, change build in fleet.yml")
    }));
    Ok((stack, ".".to_owned()))
}

/// Returns whether the lines of the Procfile must run without the Dockerfile's `ENTRYPOINT`, and
/// adds a finding. `has_commands` is false if `web` runs the command of the image.
fn removes_entrypoint(
    directory: &Directory,
    has_commands: bool,
    findings: &mut Vec<String>,
) -> Result<bool> {
    let dockerfile = directory.read("Dockerfile")?.unwrap_or_default();
    let Some((text, behaviour)) = entrypoint::find(directory, &dockerfile) else {
        return Ok(false);
    };
    let finding = match behaviour {
        Entrypoint::RunsCommand => "runs the lines of the Procfile",
        Entrypoint::Unknown => {
            "gets the lines of the Procfile as arguments; if it does not run them, add \
             entrypoint: [] to the services"
        }
        Entrypoint::IgnoresCommand if has_commands => {
            "would not run the lines of the Procfile, so the services have entrypoint: []"
        }
        Entrypoint::IgnoresCommand => {
            "will not run the release command; give web a command and entrypoint: []"
        }
    };
    findings.push(format!("Dockerfile: ENTRYPOINT {text} {finding}"));
    Ok(behaviour == Entrypoint::IgnoresCommand && has_commands)
}

fn web_command(stack: &Stack) -> Result<Option<&str>> {
    match &stack.command {
        Ok(command) => Ok(command.as_deref()),
        Err(missing) => Err(
            Error::failed(format!("cannot tell how to start the app: {missing}"))
                .hint("add a Procfile with a line such as: web: ./server --port $PORT"),
        ),
    }
}
