//! Finds the commands of a build that will not run as their author probably meant.

use std::{cell::RefCell, collections::BTreeSet};

use fleet_images::ImageConfig;
use fleet_model::{
    build::Build,
    builtin::SYSTEM_VARIABLES,
    ids::ServiceName,
    manifest::{Manifest, Run, Service, Variables, ignores_arguments},
};

/// The worker sets variables with these prefixes, besides [`SYSTEM_VARIABLES`].
const WORKER_VARIABLES: [&str; 7] = [
    "FLEET_",
    "HOSTNAME",
    "INIT_CONTAINER",
    "INSTANCE_IP",
    "PATH",
    "PORT_",
    "TIMER_INDEX",
];

/// A shell or the container runtime sets these.
const SHELL_VARIABLES: [&str; 12] = [
    "EUID", "HOME", "IFS", "LINENO", "OLDPWD", "OPTARG", "OPTIND", "PPID", "PWD", "RANDOM",
    "SECONDS", "UID",
];

/// `variables` are those of the release.
pub(super) fn command_warnings(build: &Build, variables: &Variables) -> Vec<String> {
    let mut warnings = Vec::new();
    for (name, _) in build
        .manifest
        .services
        .iter()
        .filter(|(_, it)| !it.runtime.container.docker_defaults)
    {
        let image = build.image_of(name);
        let image = image.and_then(|image| ImageConfig::parse(image.config.as_bytes()).ok());
        warnings.extend(of_service(&build.manifest, name, image.as_ref(), variables));
    }
    warnings
}

fn of_service(
    manifest: &Manifest,
    name: &ServiceName,
    image: Option<&ImageConfig>,
    variables: &Variables,
) -> Vec<String> {
    let service = &manifest.services[name];
    let provided = manifest.provided_variables(name);
    let is_set = |variable: &str| {
        variables.contains_key(variable)
            || provided.contains(variable)
            || SYSTEM_VARIABLES.contains(&variable)
            || WORKER_VARIABLES.iter().any(|it| variable.starts_with(it))
            || match image {
                Some(image) => image.env.iter().any(|(set, _)| set == variable),
                None => ["HOME", "TMPDIR"].contains(&variable),
            }
    };
    let mut warnings = Vec::new();
    let entrypoint = image.and_then(|image| match &service.runtime.entrypoint {
        Some(run) => run.arguments(&[], |_| None).ok(),
        None => Some(image.entrypoint.clone()),
    });
    let own = commands(manifest, name).into_iter();
    let own = own.map(|(what, command)| (what, command, entrypoint.as_deref()));
    let without_entrypoint = [
        ("entrypoint", &service.runtime.entrypoint),
        ("postStart hook", &service.lifecycle.post_start),
        ("preStop hook", &service.lifecycle.pre_stop),
    ];
    let others = without_entrypoint.into_iter().filter_map(|(key, command)| {
        let what = format!("the {key} of service {name}");
        Some((
            what,
            command.as_ref()?,
            image.map(|_| <&[String]>::default()),
        ))
    });
    for (what, command, entrypoint) in own.chain(others) {
        let problems = shell_problems(command, entrypoint, is_set).into_iter();
        warnings.extend(problems.map(|problem| format!("{what} {problem}")));
        // The line of a plain process goes to a shell.
        if image.is_none() && matches!(command, Run::Shell(_)) {
            continue;
        }
        let unset = unset_variables(command, is_set).into_iter();
        warnings.extend(unset.map(|variable| {
            format!(
                "{what} uses {variable}, which is not set, so the program gets the name instead \
                 of a value; set it with fleet env set {variable}=VALUE"
            )
        }));
        warnings.extend(command.unexpanded_pattern().map(|pattern| {
            format!(
                "{what} runs without a shell, so the program gets {pattern} unchanged; to get \
                 the files, write sh -c '…', or else quote it"
            )
        }));
        let problem =
            image.and_then(|image| entrypoint_problem(service, image, entrypoint?, command));
        warnings.extend(problem.map(|problem| format!("{what} {problem}")));
    }
    warnings
}

/// Returns the commands that run with the entrypoint of a service, and their descriptions.
fn commands<'a>(manifest: &'a Manifest, name: &ServiceName) -> Vec<(String, &'a Run)> {
    let own = manifest.services[name].command.iter();
    let own = own.map(|command| (format!("the command of service {name}"), command));
    let release = manifest.release.iter().filter(|it| it.service == *name);
    let release = release.map(|it| ("the release command".to_owned(), &it.command));
    let timers = manifest.timers.iter();
    let timers = timers.filter(|(_, it)| it.service == *name && it.expand_variables);
    let timers = timers.map(|(timer, it)| (format!("the command of timer {timer}"), &it.command));
    own.chain(release).chain(timers).collect()
}

/// Names in lower case are left out, because they usually belong to the program's own language.
fn unset_variables(command: &Run, is_set: impl Fn(&str) -> bool) -> Vec<String> {
    let asked = RefCell::new(Vec::new());
    let _ = command.arguments(&[], |name| {
        asked.borrow_mut().push(name.to_owned());
        None
    });
    let mut names = asked.into_inner();
    names.retain(|name| !is_set(name) && !name.contains(|c: char| c.is_ascii_lowercase()));
    names.sort();
    names.dedup();
    names
}

fn shell_problems(
    command: &Run,
    entrypoint: Option<&[String]>,
    is_set: impl Fn(&str) -> bool,
) -> Vec<String> {
    let Some(hazards) = command.shell_hazards(entrypoint) else {
        return Vec::new();
    };
    let mut names = BTreeSet::from_iter(hazards.required_names);
    names.retain(|name| !is_set(name) && !SHELL_VARIABLES.contains(&name.as_str()));
    let unset = names.iter().map(|name| {
        format!(
            "uses {name}, which is not set, so the shell replaces it with nothing; set it with \
             fleet env set {name}=VALUE, or write ${{{name}:-}} if it is optional"
        )
    });
    let continued = hazards.continuation.map(|word| {
        format!(
            "runs in a shell, so the line that starts with {word} is a separate command; to \
             continue the previous line, end that with a backslash"
        )
    });
    let cut = hazards.cut_parameter.map(|name| {
        format!(
            "runs in a shell, which ends the command at &{name}; put that word in double quotes"
        )
    });
    unset.chain(continued).chain(cut).collect()
}

fn entrypoint_problem(
    service: &Service,
    image: &ImageConfig,
    entrypoint: &[String],
    command: &Run,
) -> Option<String> {
    let written = service.runtime.entrypoint.as_ref();
    let shown = entrypoint.join(" ");
    if ignores_arguments(entrypoint) {
        return Some(format!(
            "will not run, because the entrypoint ({shown}) ignores its arguments; to run the \
             command instead, set entrypoint: [] for the service"
        ));
    }
    // An entrypoint that runs a command is nearly always paired with a CMD that names one.
    let is_option = |word: &str| word.starts_with('-');
    let is_wrapper = image.cmd.first().is_some_and(|word| !is_option(word));
    let is_expected = written.is_some() || is_wrapper || is_option(&command.to_string());
    (!entrypoint.is_empty() && !is_expected).then(|| {
        format!(
            "becomes arguments of the image's ENTRYPOINT ({shown}); to run it alone, set \
             entrypoint: [] for the service, or else set entrypoint: {entrypoint:?}"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `config` is the part of an image's configuration, or empty for a plain process.
    fn warnings(service: &str, config: &str) -> String {
        let text = format!("environment: [LEVEL=1]\nservices:\n  web: {{{service}}}");
        let manifest = crate::parse(&text).unwrap();
        let json = format!(
            r#"{{"architecture": "amd64", "os": "linux", "config": {{{config}}},
                "rootfs": {{"type": "layers", "diff_ids": []}}}}"#
        );
        let image = (!config.is_empty()).then(|| ImageConfig::parse(json.as_bytes()).unwrap());
        let variables = Variables::unit("SET".into(), "1".into());
        let name = manifest.services.keys().next().unwrap();
        of_service(&manifest, name, image.as_ref(), &variables).join("\n")
    }

    #[test]
    fn a_command_that_will_not_run_as_written_is_reported() {
        let (bare, program) = (r#""Env": ["OWN=1"]"#, r#""Entrypoint": ["/serve"]"#);
        let wrapper = r#""Entrypoint": ["/wrap"], "Cmd": ["node"]"#;
        let shell_form = r#""Entrypoint": ["/bin/sh", "-c", "serve"], "Cmd": ["node"]"#;
        for (service, config, expected) in [
            ("command: a $SET $LEVEL $OWN $PORT $lower", bare, ""),
            ("command: a $TYPO", bare, "uses TYPO, which is not set"),
            ("command: a $TYPO", "", "with nothing"),
            ("command: a && b $TYPO", bare, "with nothing"),
            ("command: a && b $EXPORTED", wrapper, ""),
            ("command: 'A=1; b $A $PWD ${B:-}'", "", ""),
            ("command: . ./env; a $A", "", ""),
            ("command: test -z $A || a $A", "", ""),
            ("entrypoint: a $TYPO", bare, "entrypoint of service"),
            ("lifecycle: {preStop: a $TYPO}", program, "preStop hook"),
            (r#"command: "a\n  b""#, "", "separate command"),
            (r#"command: "a && b\n-c""#, bare, "separate command"),
            (r#"command: "a\n  b""#, bare, ""),
            (r#"command: "a &&\n  b \\\n  -c\nd""#, "", ""),
            (r#"command: "if a; then\n  b\nfi""#, "", ""),
            (r#"command: "a <<E\n- b\nE""#, "", ""),
            ("command: 'a --dsn=db?a=1&b=2'", "", "at &b;"),
            ("command: 'a --dsn=db?a=1&b=2'", bare, ""),
            (r#"command: 'a "x=1&b=2" 2>&1 & c'"#, "", ""),
            ("command: [a, '${TYPO}', '${HOME}']", "", "uses TYPO"),
            ("command: [sh, -c, 'a ${LOCAL}']", bare, ""),
            ("command: rm tmp/*.pid", bare, "gets tmp/*.pid unchanged"),
            ("command: work", wrapper, ""),
            ("command: work", shell_form, "will not run"),
            ("command: work", program, "becomes arguments"),
            ("command: --quiet", program, ""),
            ("command: work, entrypoint: []", shell_form, ""),
            ("command: work, entrypoint: /serve", program, ""),
            ("command: work, entrypoint: a && b", bare, "will not run"),
        ] {
            let found = warnings(service, config);
            assert_eq!(found.lines().count(), expected.lines().count(), "{found}");
            assert!(found.contains(expected), "{service}: {found}");
        }
    }
}
