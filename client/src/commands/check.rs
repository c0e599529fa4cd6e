//! `fleet check`: runs the checks of a deploy that need neither a cluster nor a build.

use fleet_manifest::{Findings, Paths};
use fleet_package::{self as package, CRONTABS, PackOutput, Source};

use super::upload::blocking;
use crate::args::CheckArgs;
use crate::failure::{Failure, Result, fail_if_any};
use crate::local_file::read_limited;
use crate::session::Session;
use crate::view::CheckView;

/// The cluster reads no larger text file of a source.
const MAX_CRONTAB_BYTES: u64 = 1 << 20;

pub(super) async fn run(session: &mut Session, options: CheckArgs) -> Result {
    let directory = session.invocation.directory.join(&options.dir);
    if !directory.is_dir() {
        let message = format!("{} is not a directory", options.dir);
        return Err(Failure::not_found("UNKNOWN_SOURCE", message));
    }
    let (source, manifests) =
        package::locate(&Source::Directory(directory.clone()), &options.manifest);
    let directory = match (&source, package::directory_in(&manifests)) {
        (Source::Directory(root), Some(inner)) => root.join(inner),
        _ => directory,
    };
    let mut crontabs = Vec::new();
    for name in CRONTABS
        .into_iter()
        .filter(|it| directory.join(it).is_file())
    {
        let bytes = read_limited(&directory.join(name), MAX_CRONTAB_BYTES);
        crontabs.push((
            name,
            bytes.map_err(|error| Failure::unreadable(name.as_ref(), &error))?,
        ));
    }
    let packing = package::Options {
        manifests,
        ..Default::default()
    };
    let PackOutput {
        inputs,
        report,
        files,
        ..
    } = blocking(move || Ok(package::pack(&source, &packing)?)).await?;
    let mut view = CheckView::new(&files);
    let mut findings = Findings::default();
    if let Some(inputs) = inputs {
        let parsed = fleet_manifest::report(&inputs.manifest_path, &inputs.manifest);
        let paths = Paths {
            files: &inputs.dockerfiles,
            directories: &inputs.contexts,
        };
        findings = parsed.findings(&inputs.manifest_path, &paths, &crontabs);
        view.app = parsed.app.map(|app| app.to_string());
        view.manifest = Some(inputs.manifest_path);
    }
    let in_manifest = findings.problems.into_iter().map(|problem| Failure {
        hint: problem.hint,
        ..Failure::invalid(problem.message)
    });
    let in_files = report.problems.into_iter().map(Failure::from);
    let problems: Vec<_> = in_manifest.chain(in_files).collect();
    view.set_problems(&problems);
    view.set_services(findings.services);
    view.variables = findings.variables;
    view.warnings = [findings.warnings, report.warnings].concat();
    view.notes = [findings.notes, report.notes].concat();
    session.console.warnings(&view.warnings);
    session.console.notes(&view.notes);
    session.console.print(&view, |v| v.text(options.files))?;
    fail_if_any(&problems)
}
