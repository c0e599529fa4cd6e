//! Keeps a deploy that names no app from replacing an app of another project.

use std::path::Path;

use fleet_manifest::Report;
use fleet_package::{Inputs, Source};

use crate::exit::Exit;
use crate::failure::{Failure, Result};
use crate::session::Session;

/// Compares the source in `directory` with what `app` runs, if the app was only guessed. An empty
/// `app` is the only app. Returns a warning if the source may be another project.
pub(super) async fn check(
    session: &mut Session,
    app: &str,
    directory: &Path,
    inputs: &Inputs,
) -> Result<Option<String>> {
    if !is_guess(session, app, directory) {
        return Ok(None);
    }
    // Until a deploy has succeeded, its author may still change anything.
    let current = session.current_build(app).await?;
    let Some(running) = current.filter(|build| !build.loaded_in.is_empty()) else {
        return Ok(None);
    };
    let app = session.get_app(app.to_owned(), false).await?.name;
    let old = fleet_manifest::report("fleet.yml", &running.manifest);
    let new = fleet_manifest::report(&inputs.manifest_path, &inputs.manifest);
    let has_commit = matches!(
        Source::find(&running.name, directory),
        Ok(Source::Commit(_))
    );
    let remedy = format!(
        "for a new app: fleet apps create NAME, then add -a NAME; to replace {app}: add -a {app}"
    );
    if let Some(difference) = difference(&old, &new, has_commit) {
        let message = format!("this directory seems not to be the app {app}, {difference}");
        return Err(Failure::new(Exit::Refused, "OTHER_PROJECT", message).hint(remedy));
    }
    if has_commit || running.manifest == inputs.manifest {
        return Ok(None);
    }
    let doubt = format!("nothing in this directory names an app, so the build is for {app}");
    if session.may_ask() {
        session.console.end_task("paused");
        let prompt = format!("{doubt}. Type its name to continue");
        let confirmed = session.confirm(&app, &prompt);
        return confirmed.map(|()| None).map_err(|error| error.hint(remedy));
    }
    let warning = format!("{doubt}; name it with -a {app}, or with \"app: {app}\" in fleet.yml");
    Ok(Some(warning))
}

/// Whether the app is the only one, or is named like the working directory although the source is
/// elsewhere.
fn is_guess(session: &Session, app: &str, directory: &Path) -> bool {
    let is_elsewhere = |source: std::path::PathBuf| {
        let working = session.invocation.directory.canonicalize();
        !source.ends_with(app) && working.is_ok_and(|working| !source.starts_with(working))
    };
    app.is_empty()
        || !matches!(session.named_app(), Ok(Some(_)))
            && session.context_app() != app
            && directory.canonicalize().is_ok_and(is_elsewhere)
}

/// Returns the evidence that two manifests belong to different projects. `has_commit` is whether
/// the repository of the new one has the commit of the old one.
fn difference(old: &Report, new: &Report, has_commit: bool) -> Option<String> {
    let (before, after) = (&old.manifest.services, &new.manifest.services);
    if !before.is_empty() && !before.keys().any(|name| after.contains_key(name)) {
        let names = Vec::from_iter(before.keys().map(ToString::to_string)).join(", ");
        return Some(format!("whose services it does not have: {names}"));
    }
    (old.app.is_some() && !has_commit).then(|| "whose manifest has the key app".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_services_or_a_missing_name_show_another_project() {
        let differs = |old, new, has_commit| {
            let [old, new] = [old, new].map(|text| fleet_manifest::report("fleet.yml", text));
            difference(&old, &new, has_commit).is_some()
        };
        let (web, named) = ("services: {web: {}}", "{app: a, services: {web: {}}}");
        assert!(differs(web, "services: {mail: {}}", true));
        assert!(differs(named, web, false));
        // An older commit of the same project.
        assert!(!differs(named, web, true));
        assert!(!differs(web, "services: {web: {}, mail: {}}", false));
    }
}
