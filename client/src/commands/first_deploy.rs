//! Offers to create what a first deploy lacks: the app, and the files that `fleet init` writes.
//!
//! The offer follows a refused deploy, which has changed nothing. A deploy that works therefore
//! makes no further call and asks no further question.

use std::path::Path;

use fleet_package::init;
use fleet_proto::v1::apps_client::AppsClient;
use fleet_proto::v1::{App, CreateAppRequest};

use super::first_steps::{default_name, write_all};
use super::receipt::print_notices;
use crate::args::SourceArgs;
use crate::connection::request_id;
use crate::exit::Exit;
use crate::failure::{Failure, Result};
use crate::grammar::is_app_name;
use crate::session::Session;

/// The only environment of a new app.
const FIRST_ENVIRONMENT: &str = "prod";

struct Target {
    app: String,
    is_new: bool,
}

/// Asks the user, and creates what is missing. Returns `refusal` if that would not remove it.
pub(super) async fn offer(session: &mut Session, build: &SourceArgs, refusal: Failure) -> Result {
    let directory = session.invocation.directory.join(&build.dir);
    let needs_files = refusal.exit == Exit::Usage
        && build.manifest.is_empty()
        && build.image.image.is_none()
        && init::is_needed(&directory);
    if !needs_files && !matches!(&*refusal.reason, "UNKNOWN_APP" | "OTHER_PROJECT") {
        return Err(refusal);
    }
    let Some(target) = target(session, &directory, needs_files).await else {
        return Err(refusal);
    };
    let request = init::Request {
        app: Some(target.app.clone()),
        ..Default::default()
    };
    let setup = match needs_files.then(|| init::plan(&directory, &request)) {
        None => init::Setup::default(),
        Some(Ok(setup)) if setup.problems.is_empty() => setup,
        // The refusal suggests `fleet init`, which explains why it cannot write the files.
        Some(_) => return Err(refusal),
    };

    session.console.end_task("paused");
    if !needs_files {
        // The name may be misspelt, or that of a renamed app.
        let reason = Failure {
            hint: None,
            ..refusal.clone()
        };
        let similar = reason.printed_hint().map(|hint| format!("; {hint}"));
        let note = reason.message + &similar.unwrap_or_default();
        session.console.notes(&[note]);
    }
    if !ask(session, &target, &setup)? {
        let hint = match needs_files {
            true => Some("to write the files without a deploy: fleet init".to_owned()),
            false => refusal.hint,
        };
        let declined = Failure::new(Exit::Failed, "NOT_CONFIRMED", "nothing was done");
        return Err(Failure { hint, ..declined });
    }
    create(session, &directory, target, &setup).await
}

/// Returns the app that the directory is for: a new one or, with `needs_files`, one without builds.
/// An app with builds has its manifest elsewhere, so generated files must not replace it.
async fn target(session: &mut Session, directory: &Path, needs_files: bool) -> Option<Target> {
    if needs_files
        && let Ok(selected) = session.app().await
        && let Ok(App { name: app, .. }) = session.get_app(selected, false).await
        && session.current_build(&app).await.ok()?.is_none()
    {
        return Some(Target { app, is_new: false });
    }
    // The deploy reports a manifest that cannot be read.
    let app = session
        .named_app()
        .ok()?
        .or_else(|| default_name(directory));
    let app = app.filter(|name| is_app_name(name))?;
    let is_new = session.get_app(app.clone(), false).await.err()?.exit == Exit::NotFound;
    let has_environment = ["", FIRST_ENVIRONMENT].contains(&&*session.environment());
    (is_new && has_environment).then_some(Target { app, is_new })
}

fn ask(session: &mut Session, target: &Target, setup: &init::Setup) -> Result<bool> {
    let console = &mut session.console;
    setup.findings.iter().for_each(|it| console.eprintln(it));
    setup.warnings.iter().for_each(|it| console.warn(it));
    let (app, files) = (&target.app, file_names(setup));
    console.eprint(&match (target.is_new, files.is_empty()) {
        (true, true) => format!("Create the app {app} and deploy? [y/N] "),
        (true, false) => format!("Create the app {app}, write {files} and deploy? [y/N] "),
        (false, _) => format!("Write {files} and deploy to the app {app}? [y/N] "),
    });
    let answer = console.read_line()?.trim().to_ascii_lowercase();
    Ok(matches!(&*answer, "y" | "yes"))
}

async fn create(
    session: &mut Session,
    directory: &Path,
    Target { app, is_new }: Target,
    setup: &init::Setup,
) -> Result {
    // First, because a user may lack the right to create apps.
    if is_new {
        let request = CreateAppRequest {
            request_id: request_id(),
            name: app.clone(),
        };
        let step = format!("Creating {app}... ");
        let response = session.write_step(&step, AppsClient::create, request);
        let receipt = response.await?.receipt.unwrap_or_default();
        print_notices(session, &receipt);
    }
    if !setup.files.is_empty() {
        write_all(directory, &setup.files)?;
        let line = format!("Wrote {}; review and commit them.", file_names(setup));
        session.console.line(&line)?;
    } else if session.named_app()?.or(session.directory_name()).as_ref() != Some(&app) {
        let note = format!("nothing here names the app; add -a {app} to later commands");
        session.console.notes(&[note]);
    }
    session.globals.app = Some(app);
    Ok(())
}

fn file_names(setup: &init::Setup) -> String {
    Vec::from_iter(setup.files.iter().map(|(name, _)| name.as_str())).join(", ")
}
