//! The steps and variables that a Django project needs besides its server.

use std::collections::BTreeSet;

use super::{
    directory::{Directory, parent},
    install::is_plain_path,
    patterns::{capture, is_match, regex},
    resources::{self, Resource},
    stack::Stack,
};

/// Reads a variable without a default, also with django-environ and python-decouple.
const REQUIRED_VARIABLE: &str = r#"(?:environ\[|\b(?:env(?:\.\w+)?|config)\()\s*["']([A-Z][A-Z0-9_]*)["']\s*(?:[\])]|, *cast=[\w()]+\))"#;

const SETTINGS: &str = include_str!("templates/fleet_settings.py");

pub(super) fn extend(directory: &Directory, mut stack: Stack) -> Stack {
    let is_django = |path: &&str| is_plain_path(path) && directory.text(path).contains("DJANGO_");
    let Some(script) = directory.named("manage.py").find(is_django) else {
        return stack;
    };
    let settings: String = directory
        .code("py")
        .filter(|it| it.ends_with("settings.py") || parent(it).ends_with("settings/"))
        .map(|it| directory.text(it))
        .collect();
    let secret = capture(r#"[(\[]\s*["'](DJANGO_SECRET_KEY)["']"#, &settings)
        .map_or("SECRET_KEY", |_| "DJANGO_SECRET_KEY");
    let mut build = String::new();
    // Django 1 has another name for the list of middleware.
    let can_extend = !directory.is_heroku_deploy && is_match(r"\bMIDDLEWARE\b", &settings);
    if let Some(module) = settings_module(directory, script).filter(|_| can_extend) {
        let path = format!("{}fleet_settings.py", parent(script));
        let text = SETTINGS
            .replace("{{module}}", &module)
            .replace("{{secret}}", secret);
        stack.file = (!directory.has(&path)).then_some((path, text));
        stack.generated.push((secret, None));
        build += "ENV DJANGO_SETTINGS_MODULE=fleet_settings\nRUN pip install --no-cache-dir whitenoise\n";
        let is_configured = is_match(
            r"DATABASE_URL|dj_database_url|env\.db|_heroku|backends\.(mysql|postgres)",
            &settings,
        );
        match resources::drivers(directory).first() {
            Some(&(kind, _)) if kind != "redis" && is_configured => {
                stack.database = Some(Resource::new(kind, "DATABASE"))
            }
            _ if is_match(r"(?m)^[^#\n]*backends\.(mysql|postgres)", &settings) => {
                stack.warnings.push("Django's settings name a database server, but the dependencies have no driver; add it, and a resource in fleet.yml".into());
                stack.settings.volume = settings.contains("sqlite").then_some("/data");
            }
            _ => stack.settings.volume = settings.contains("sqlite").then_some("/data"),
        }
    }
    let mut names = BTreeSet::from_iter(
        regex(REQUIRED_VARIABLE)
            .captures_iter(&settings)
            .filter_map(|it| Some(it.get(1)?.as_str())),
    );
    // The generated settings replace these, but the app's own must load first.
    for (name, value) in [("ALLOWED_HOSTS", "*"), ("DEBUG", "0")] {
        if stack.file.is_some() && names.contains(name) {
            stack.settings.defaults.push(format!("{name}={value}"));
        }
    }
    if settings.contains("env.db(") || stack.database.is_some() {
        names.insert("DATABASE_URL");
    }
    names.extend(stack.generated.iter().map(|it| it.0));
    // The build gets no variables, but the settings must load. 1 is also a number and a boolean.
    let placeholders = String::from_iter(names.into_iter().map(|name| match name {
        "DATABASE_URL" => "DATABASE_URL=sqlite:// ".to_owned(),
        name => format!("{name}=1 "),
    }));
    stack.migration = Some(format!("python3 {script} migrate"));
    stack.with(
        "build",
        format!("{build}RUN {placeholders}python3 {script} collectstatic --noinput || echo 'warning: no static files were collected'"),
    )
}

/// Returns the module that `script` names, or the one for production beside it.
fn settings_module(directory: &Directory, script: &str) -> Option<String> {
    let text = directory.text(script);
    let module = capture(r#"DJANGO_SETTINGS_MODULE["'],\s*["']([\w.]+)"#, &text)
        .or(capture(r#"["'](\w+\.settings[\w.]*)["']"#, &text))?;
    let package = capture(r"^(.*settings)\.", module).unwrap_or(module);
    let exists =
        |it: &String| directory.has(&format!("{}{}.py", parent(script), it.replace('.', "/")));
    let candidates = ["production", "prod"].map(|it| format!("{package}.{it}"));
    // django-configurations has its settings in classes.
    (!text.contains("DJANGO_CONFIGURATION"))
        .then(|| candidates.into_iter().find(exists).unwrap_or(module.into()))
}
