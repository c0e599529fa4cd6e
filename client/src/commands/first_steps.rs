//! `init`, and `fleet` without arguments.

use std::fs;
use std::io::Write as _;
use std::path::Path;

use fleet_package::init;
use fleet_proto::v1::GetOverviewRequest;
use fleet_proto::v1::overview_client::OverviewClient;
use serde_json::json;

use crate::app_name;
use crate::args::InitArgs;
use crate::failure::{Failure, Result};
use crate::grammar::is_app_name;
use crate::output::escape;
use crate::session::Session;
use crate::view::OverviewView;

pub(super) fn init(session: &mut Session, options: InitArgs) -> Result {
    let directory = options.directory;
    let path = session
        .invocation
        .directory
        .join(directory.clone().unwrap_or_default());
    let app = match session.explicit_app() {
        Some(app) if !is_app_name(&app) => {
            let message = format!("{app:?} is not a valid app name");
            return Err(Failure::invalid(message).hint(app_name::RULE));
        }
        Some(app) => Some(app),
        None => default_name(&path),
    };
    let request = init::Request {
        app: app.clone(),
        port: options.port,
        manifests: options.manifest,
        public: options.public,
        ignores_compose: options.no_compose,
    };
    let setup = init::plan(&path, &request)?;
    let written = apply(session, &path, &setup)?;
    let view = json!({"found": setup.findings, "written": written, "warnings": setup.warnings, "manifest": setup.equivalent});
    let app = app.as_deref().unwrap_or("NAME");
    let mut text: String = setup
        .findings
        .iter()
        .map(|line| format!("{}\n", escape(line)))
        .collect();
    if !written.is_empty() {
        text += &format!("Wrote {}.\n", written.join(", "));
    }
    let mut flags: String = request
        .manifests
        .iter()
        .map(|it| format!(" -m {}", escape(it)))
        .collect();
    // No file has the name of the app, so only the directory can give it.
    if setup.equivalent.is_some() && !path.canonicalize().is_ok_and(|it| it.ends_with(app)) {
        flags += &format!(" -a {app}");
    }
    let place = if directory.is_some() {
        ", in that directory"
    } else {
        ""
    };
    let next = format!("Next{place}: {}{flags}\n", first_deploy(session, app));
    session.console.print(&view, |_| match &setup.equivalent {
        Some(manifest) => {
            text.lines()
                .map(|line| format!("# {line}\n"))
                .collect::<String>()
                + manifest
                + "# "
                + &next
        }
        None => format!("{text}{next}"),
    })
}

/// Writes the files and reports the problems. Returns the names of the files.
fn apply<'a>(session: &mut Session, path: &Path, setup: &'a init::Setup) -> Result<Vec<&'a str>> {
    session.console.warnings(&setup.warnings);
    write_all(path, &setup.files)?;
    if let Some((name, text)) = &setup.changed {
        replace(&path.join(name), text)?;
    }
    let written = Vec::from_iter(
        setup
            .files
            .iter()
            .chain(&setup.changed)
            .map(|it| it.0.as_str()),
    );
    if !setup.problems.is_empty() {
        if !written.is_empty() && !session.console.is_json() {
            session
                .console
                .eprintln(&format!("Wrote {}.", written.join(", ")));
        }
        return Err(Failure::combine(&Vec::from_iter(
            setup.problems.iter().cloned().map(Failure::from),
        )));
    }
    Ok(written)
}

/// Writes all files or none, and never overwrites an existing file.
pub(super) fn write_all(directory: &Path, files: &[(String, String)]) -> Result {
    let mut created = Vec::new();
    for (name, text) in files {
        let path = directory.join(name);
        let written = fs::File::create_new(&path).and_then(|mut file| {
            created.push(path.clone());
            file.write_all(text.as_bytes())
        });
        if let Err(error) = written {
            created.iter().for_each(|path| drop(fs::remove_file(path)));
            return Err(Failure::unwritable(&path, &error));
        }
    }
    Ok(())
}

/// Keeps the old content if the new one cannot be written.
pub(super) fn replace(path: &Path, text: &str) -> Result {
    let write = || -> std::io::Result<()> {
        let mut file = tempfile::NamedTempFile::new_in(path.with_file_name(""))?;
        file.as_file()
            .set_permissions(path.metadata()?.permissions())?;
        file.write_all(text.as_bytes())?;
        Ok(file.into_temp_path().persist(path)?)
    };
    write().map_err(|error| Failure::unwritable(path, &error))
}

/// Prints the status of the cluster and the command that most likely comes next.
pub(crate) async fn status_and_next_step(session: &mut Session) -> Result {
    const HELP: &str = "fleet help lists all commands.\n";
    if let Err(failure) = session.connection().await {
        return session.console.write(&format!(
            "No cluster: {}\n\n\
             Try fleet on this machine:  fleetd --dev\n\
             Create a cluster:           fleet cluster create HOST... --domain DOMAIN\n\
             Use an existing one:        fleet login INVITATION, or with SSH access: fleet login root@HOST\n{HELP}",
            escape(&failure.message)
        ));
    }
    let overview = session.read(OverviewClient::get_overview, GetOverviewRequest::default());
    let overview = overview.await?;
    let app = session.explicit_app();
    let app = app.or_else(|| default_name(&session.invocation.directory));
    let app = app.unwrap_or_else(|| "NAME".to_owned());
    let has_file = |name: &&str| session.invocation.directory.join(name).is_file();
    let has_manifest = ["fleet.yml", "convox.yml", "Procfile"]
        .iter()
        .chain(&fleet_manifest::compose::NAMES)
        .any(has_file);
    let next = match overview.environments.iter().any(|row| row.app == app) {
        _ if !has_manifest && session.can_prompt() => {
            "in the directory of an app, fleet deploy".to_owned()
        }
        _ if !has_manifest => "in the directory of an app, fleet init".to_owned(),
        true => "fleet deploy".to_owned(),
        false => first_deploy(session, &app),
    };
    let status = match overview.environments.is_empty() && overview.problems.is_empty() {
        true => "The cluster is running and has no apps.\n".to_owned(),
        false => OverviewView::new(overview).text(session.invocation.now_ms),
    };
    session
        .console
        .write(&format!("{status}\nNext: {next}\n{HELP}"))
}

/// Returns the commands that deploy a new app. On a terminal, `fleet deploy` offers to create it.
fn first_deploy(session: &Session, app: &str) -> String {
    match session.can_prompt() {
        true => "fleet deploy".to_owned(),
        false => format!("fleet apps create {app} && fleet deploy"),
    }
}

/// Returns the name in the directory's manifest, or else one that resembles the directory's name.
pub(super) fn default_name(directory: &Path) -> Option<String> {
    let proposed = || app_name::proposed(&directory.canonicalize().ok()?);
    app_name::in_directory(directory).ok()?.or_else(proposed)
}
