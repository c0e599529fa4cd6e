//! Generates the files for an app that has no manifest and no Compose file.

mod repository;

use std::path::Path;

pub(super) use self::repository::of_subdirectory;
use super::{
    app_json::AppJson,
    database,
    detect::{self, Detected},
    directory::Directory,
    dotenv,
    entrypoint::{self, Entrypoint},
    manifest::{INTERACTIVE_PROCESSES, Manifest},
    nested,
    patterns::is_match,
    php, pitfalls, port,
    procfile::{self, Process},
    resources, ruby,
    stack::Stack,
    variables,
};
use crate::error::{Error, Result};
use crate::setup::Setup;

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

/// Returns the files for a deploy of a source without a manifest.
pub(crate) fn for_deploy(path: &Path) -> Result<Setup> {
    for_deploy_in(path, Path::new(""))
}

/// The same for the app in the directory `base` of the source.
pub(crate) fn for_deploy_in(root: &Path, base: &Path) -> Result<Setup> {
    let mut directory = Directory::open(&root.join(base))?;
    directory.is_deploy = true;
    directory.is_heroku_deploy = directory.has("Procfile");
    let mut setup = match base == Path::new("") {
        true => of_source(&directory, &Request::default())?,
        false => of_subdirectory(root, base, &directory, &Request::default())?,
    };
    let has_data = |text: &str| text.contains("\nresources:") || text.contains("\n    volumes:");
    if !directory.is_heroku_deploy && setup.files.iter().any(|it| has_data(&it.1)) {
        setup.warnings.push("each deploy derives the databases and volumes from the code, so a commit can disconnect one; to prevent that, commit the files of fleet init".into());
    }
    Ok(setup)
}

/// Derives the files from the app's `Procfile`, `app.json` and code.
pub(super) fn of_source(directory: &Directory, request: &Request) -> Result<Setup> {
    let setup = derive(directory, request);
    directory.check_reads().and(setup)
}

fn derive(directory: &Directory, request: &Request) -> Result<Setup> {
    let processes = procfile::parse(&directory.read("Procfile")?.unwrap_or_default())?;
    let command = |name: &str| {
        processes
            .iter()
            .find(|it| it.name == name)
            .map(|it| it.command.as_str())
    };
    let mut setup = Setup::default();
    let (mut detected, build) = find_stack(directory, command("web"), &mut setup.findings)?;
    if detected.language.is_some() {
        configure(directory, &mut detected.stack);
    }
    if command("web").is_none() && processes.iter().any(|it| it.name != "release") {
        detected.stack.settings.addresses.clear();
    }
    let port = request
        .port
        .unwrap_or_else(|| find_port(directory, &detected, command("web"), &mut setup));
    let services = services(&processes, &detected, port, &mut setup)?;
    add_build_files(directory, &detected, &mut setup);
    let (stack, findings) = (&detected.stack, &mut setup.findings);
    findings.extend(stack.notes.clone());
    let migrates = |it: &Process| it.name == "release" || it.command.contains("migrate");
    let migration = stack
        .migration
        .as_deref()
        .filter(|_| !processes.iter().any(migrates));
    let release = command("release").or(migration.filter(|_| stack.settings.has_database));
    if let Some(line) = migration.filter(|_| release.is_none()) {
        findings.push(format!("{line} is not run; to run it at each deploy, uncomment release in the fleet.yml of fleet init"));
    }
    let names = Vec::from_iter(services.iter().map(|it| it.0));
    let mut heroku = AppJson::read(directory, &names, detected.dockerfile().as_deref())?;
    heroku.add_needs_of(stack);
    if detected.language.is_some() && !directory.is_heroku_deploy && pitfalls::broadcasts(directory)
    {
        let count = heroku.counts.entry("web".into()).or_insert(1);
        findings.push(format!(
            "web has scale: {count}; a message from memory reaches only the clients of one frontend"
        ));
    }
    findings.extend(heroku.findings.clone());
    let suggested = resources::suggested(directory, &heroku.resources, findings);
    let has_commands = services.iter().any(|(_, command)| command.is_some());
    let manifest = Manifest {
        app: request.app.as_deref(),
        services,
        release,
        migration,
        stack,
        build,
        port,
        health: ruby::health_path(directory)?,
        removes_entrypoint: !processes.is_empty()
            && removes_entrypoint(directory, has_commands, findings)?,
        heroku: &heroku,
        suggested,
    };
    setup.files.push(("fleet.yml".into(), manifest.text()));
    setup.warnings.extend(heroku.warnings);
    Ok(setup)
}

/// Adds the databases and variables that the code needs.
fn configure(directory: &Directory, stack: &mut Stack) {
    let read = variables::read(directory);
    let example = variables::Names::from_iter(dotenv::example(directory).into_keys());
    if !directory.is_heroku_deploy && stack.published.is_empty() {
        let names = &read | &example;
        variables::provide(directory, &names, stack);
        database::connect(directory, &names, stack);
    }
    if let Some(path) = stack.settings.volume {
        stack
            .notes
            .push(format!("SQLite starts empty, in the volume at {path}"));
    }
    variables::pass_to_build(directory, &read, stack);
}

/// `web` is the command in the Procfile.
fn find_port(
    directory: &Directory,
    detected: &Detected,
    web: Option<&str>,
    setup: &mut Setup,
) -> u16 {
    let stack = &detected.stack;
    let command = web.or(stack.command.as_ref().ok().and_then(Option::as_deref));
    let Some(command) = command.filter(|_| detected.language.is_some()) else {
        return detected.port;
    };
    let in_code = || {
        // Heroku requires `$PORT`, so an app with a Procfile reads it.
        let extensions = stack.listener.filter(|_| !directory.has("Procfile"))?;
        port::in_code(directory, extensions)
            .map_err(|it| setup.warnings.push(it))
            .ok()?
    };
    port::in_command(command)
        .or_else(in_code)
        .unwrap_or(detected.port)
}

/// Returns the names of the services, with their commands.
fn services<'a>(
    processes: &'a [Process],
    detected: &'a Detected,
    port: u16,
    setup: &mut Setup,
) -> Result<Vec<(&'a str, Option<&'a str>)>> {
    if !processes.is_empty() {
        let names = processes.iter().map(|process| match process.name.as_str() {
            name if INTERACTIVE_PROCESSES.contains(&name) => format!("{name} (not started)"),
            name => name.to_owned(),
        });
        setup
            .findings
            .push(format!("Procfile: {}", Vec::from_iter(names).join(", ")));
    }
    let mut services = Vec::new();
    for Process { name, command } in processes.iter().filter(|it| it.name != "release") {
        if detected.language.is_none() || !command.contains("heroku-php-") {
            services.push((name.as_str(), Some(command.as_str())));
            continue;
        }
        // Such settings often deny access to files, so they cannot be left out.
        if php::heroku_server(command).is_none_or(|it| it.contains(" -")) {
            return Err(Error::failed(format!("Procfile: {name}: Apache replaces Heroku's PHP server, but not its options or other commands"))
                .hint("move the settings to .htaccess and the commands to release, and write: web: heroku-php-apache2 DIRECTORY"));
        }
        services.push((name.as_str(), web_command(&detected.stack)?));
    }
    if services.is_empty() {
        services.push(("web", web_command(&detected.stack)?));
    }
    if let Some((_, command)) = services.iter().find(|(name, _)| *name == "web") {
        let command = command.unwrap_or("the command of the image");
        setup.findings.push(format!(
            "web runs {command}, and must listen on port {port} ($PORT)"
        ));
    }
    Ok(services)
}

fn add_build_files(directory: &Directory, detected: &Detected, setup: &mut Setup) {
    let Some(dockerfile) = detected.dockerfile() else {
        return;
    };
    setup.files.push(("Dockerfile".into(), dockerfile.clone()));
    setup.warnings.extend(detected.stack.warnings.clone());
    setup
        .warnings
        .extend(pitfalls::warnings(directory, &detected.stack));
    setup.files.extend(detected.stack.file.clone());
    let arguments = Vec::from_iter(
        dockerfile
            .lines()
            .filter_map(|it| it.strip_prefix("ARG "))
            .filter(|it| !it.starts_with("PUBLIC_URL")),
    );
    if !arguments.is_empty() {
        setup.findings.push(format!(
            "the build gets {}, so set the values before you deploy",
            arguments.join(", ")
        ));
    }
    let has_own_rules = (directory.member.as_ref())
        .is_some_and(|it| directory.has(&format!("{it}Dockerfile.dockerignore")));
    if !directory.has(".dockerignore") && !has_own_rules {
        let rules = [
            DOCKERIGNORE,
            detected.stack.ignored,
            &dotenv::exceptions(directory),
        ]
        .concat();
        let is_excluded =
            |name: &&str| directory.has(name) && !rules.contains(&format!("!{name}\n"));
        if let Some(name) = [".env.production", ".env"].into_iter().find(is_excluded) {
            setup.findings.push(format!("{name}: not uploaded; use fleet env set, or edit .dockerignore if the build needs it"));
        }
        setup.files.push((".dockerignore".into(), rules));
    }
}

/// Returns how the app is built, and the key `build` for that. A Dockerfile below the root is used
/// if it is the only one, unless a `Procfile` shows that the app is built from its code.
fn find_stack(
    directory: &Directory,
    web: Option<&str>,
    findings: &mut Vec<String>,
) -> Result<(Detected, String)> {
    let detected = detect::detect(directory, web);
    let below = match directory.has("Dockerfile") || directory.member.is_some() {
        true => Vec::new(),
        false => nested::directories(directory),
    };
    let can_start = detected.as_ref().is_ok_and(|it| {
        // A project that was found below the root may have its own Dockerfile.
        let has_own = below
            .iter()
            .any(|path| it.stack.finding.starts_with(&format!("{path}/")));
        !has_own && (it.stack.command.is_ok() || directory.has("Procfile"))
    });
    if let [path] = &below[..] {
        let build = nested::build(directory, path)?;
        // An image without the code is for development, where that is mounted.
        let text = directory.text(&format!("{path}/Dockerfile"));
        let has_code = is_match(r"(?im)^\s*(add|copy) ", &text);
        if !can_start || has_code && build.starts_with('{') && !directory.has("Procfile") {
            let found = detect::detect(&Directory::open(&directory.path().join(path))?, None)?;
            findings.push(format!("{path}/{}", found.stack.finding));
            return Ok((found, build));
        }
    }
    if !below.is_empty() && !can_start {
        return Err(nested::ambiguous(&below));
    }
    let found = detected?;
    findings.push(found.stack.finding.clone());
    findings.extend(below.iter().take(5).map(|path| {
        format!("{path}/Dockerfile: not used; to build it, change build in fleet.yml")
    }));
    Ok((found, ".".to_owned()))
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
            Error::failed(format!("cannot tell how to start the app: {missing}")).hint(
                "add a Dockerfile, or a Procfile with a line such as: web: ./server --port $PORT",
            ),
        ),
    }
}
