//! Finds the variables that an app reads, and provides those that fleet has a value for.

use std::collections::BTreeSet;

use fleet_manifest::is_public_variable;

use super::{
    directory::Directory,
    dotenv,
    patterns::{has_word, is_comment, regex},
    stack::Stack,
};
use crate::report::join_paths;

const CODE: &str = "cjs cs ex exs go java js jsx kt mjs php prisma py rb rs ts tsx yml";
const READ: &str = r#"(?:\benv\.|(?:(?i:env(?:iron|ironmentVariable)?(?:\.\w+|::var|!)?)[(\[]|\bconfig\(|[cC]onfigService\.get[\w<>]*\()\s*["'])([A-Z][A-Z0-9_]+)\b"#;
/// Platforms and tools set these.
const BUILT_IN: &str = r"^(ANALYZE|CI|DEV|HOME|MODE|PORT|PROD|SSR|\w+_ENV|DJANGO_SETTINGS_MODULE|NEXT_RUNTIME|PIDFILE|PUBLIC_URL|REQUEST_METHOD|(BUNDLE|CARGO_|ELEVENTY_|MIX_TEST|RAILS)\w*)$";
/// Only the app itself knows these, so any random value works.
const SECRETS: &str = "AUTH_SECRET BETTER_AUTH_SECRET COOKIE_SECRET NEXTAUTH_SECRET NUXT_SESSION_PASSWORD PAYLOAD_SECRET SESSION_SECRET \
    ACCESS_TOKEN_SECRET FLASK_SECRET_KEY JWT_ACCESS_SECRET JWT_REFRESH_SECRET JWT_SECRET JWT_SECRET_KEY REFRESH_TOKEN_SECRET SECRET_KEY SECURITY_SALT";
const OWN_URLS: &str = "APP_URL BETTER_AUTH_URL NEXTAUTH_URL RENDER_EXTERNAL_URL";
const OWN_HOSTS: &str = "PHX_HOST RENDER_EXTERNAL_HOSTNAME";
/// The example's value of such a variable also suits production, unlike a mode, address or secret.
const NEUTRAL: &str = r"EXPIR|(ALGORITHM|LIFETIME|LOCALE|MAX_?AGE|TIMEZONE|_TTL|^(APP|COOKIE|PROJECT|SITE)_NAME|^API_(PREFIX|VERSION))$";
/// Extensions, a sign that a file declares variables instead of reading them, and a declaration.
#[rustfmt::skip]
const DECLARED: [(&str, &str, &str); 4] = [
    ("py", r"\(BaseSettings\)", r"(?m)^    (\w+): [\w.]+\s*$"),
    ("js mjs ts", r"process\.env|ConfigModule|fastify/env", r"\b([A-Z][A-Z0-9_]+): *(?:z\.|Joi\.|str\(|\{\s*type:)"),
    ("go", "", r#"(?:env|envconfig|mapstructure):"([A-Z][A-Z0-9_]+)"#),
    ("properties yaml yml", "spring|quarkus", r"\$\{([A-Z][A-Z0-9_]+)[:}]"),
];

pub(super) type Names = BTreeSet<String>;

/// Returns the names in the code.
pub(super) fn read(directory: &Directory) -> Names {
    let (read, built_in, mut names) = (regex(READ), regex(BUILT_IN), Names::new());
    let destructured = regex(r"\{([A-Z0-9_,\s]+)\} *= *process\.env");
    for text in directory.code(CODE).map(|it| directory.text(it)) {
        let text = String::from_iter(text.split_inclusive('\n').filter(|it| !is_comment(it)));
        for list in destructured.captures_iter(&text) {
            names.extend(
                list[1]
                    .replace(',', " ")
                    .split_whitespace()
                    .map(str::to_owned),
            );
        }
        names.extend(read.captures_iter(&text).map(|it| it[1].to_owned()));
    }
    for (extensions, sign, declaration) in DECLARED {
        let (sign, declaration) = (regex(sign), regex(declaration));
        let texts = directory.code(extensions).map(|it| directory.text(it));
        for text in texts.filter(|it| sign.is_match(it) && !it.contains("env_prefix")) {
            names.extend(
                declaration
                    .captures_iter(&text)
                    .map(|it| it[1].to_uppercase()),
            );
        }
    }
    names.retain(|it| !built_in.is_match(it));
    names
}

pub(super) fn provide(directory: &Directory, names: &Names, stack: &mut Stack) {
    let used = |list: &'static str| list.split(' ').filter(|it| names.contains(*it));
    stack.generated.extend(used(SECRETS).map(|it| (it, None)));
    let (neutral, plain) = (regex(NEUTRAL), regex(r"^[\w ./-]+$"));
    for (name, value) in dotenv::example(directory) {
        if neutral.is_match(&name) && plain.is_match(&value) && !is_public_variable(&name) {
            stack.settings.defaults.push(format!("{name}={value}"));
        }
    }
    let addresses = &mut stack.settings.addresses;
    addresses.extend(used(OWN_URLS).map(|it| (it, "web.url")));
    if directory.text("package.json").contains("\"next-auth\"") {
        addresses.insert("NEXTAUTH_URL", "web.url");
        stack.settings.defaults.push("AUTH_TRUST_HOST=true".into());
        // The library reads it, so the app's code need not name it.
        if !names.contains("AUTH_SECRET") {
            stack.generated.push(("NEXTAUTH_SECRET", None));
        }
    }
    addresses.extend(used(OWN_HOSTS).map(|it| (it, "web.host")));
    if directory.has("spark") {
        addresses.insert("app_baseURL", "web.url");
    }
}

/// Next.js loads the server's code in the build. That gets the variables of the example file as
/// secrets, and placeholders for those that have no value before the release.
pub(super) fn pass_to_build(directory: &Directory, read: &Names, stack: &mut Stack) {
    if !directory.text("package.json").contains("next build") {
        return;
    }
    let example = dotenv::example(directory);
    let (mut mounts, mut values, mut missing) = (String::new(), String::new(), Vec::new());
    for name in read.iter().filter(|it| !is_public_variable(it)) {
        if stack.provides(name) {
            values += &format!("{name}={} ", placeholder(name, stack));
        } else if example.contains_key(name) && !directory.is_heroku_deploy {
            mounts += &format!("--mount=type=secret,id={name} \\\n    ");
            values += &format!("{name}=\"$(cat /run/secrets/{name})\" \\\n    ");
            stack.settings.build_secrets.push(name.clone());
        } else {
            missing.push(name);
        }
    }
    if let Some(names) = join_paths(&stack.settings.build_secrets) {
        let note = format!("a deploy requires {names} for the build; unused ones may be empty");
        stack.notes.push(note);
    }
    if let Some(build) = stack.values.get_mut("build") {
        *build = build.replace("RUN npm run", &format!("RUN {mounts}{values}npm run"));
    }
    stack.warnings.extend(join_paths(missing).map(|names| format!(
        "Next.js renders static pages in the build, which does not get {names}; for each that they need, add an ARG to the Dockerfile of fleet init"
    )));
}

fn placeholder(name: &str, stack: &Stack) -> String {
    // Static pages would keep a placeholder.
    let entries = stack.settings.defaults.iter();
    let mut defaults = entries.filter_map(|it| it.split_once('='));
    if let Some((_, value)) = defaults.find(|it| it.0 == name && !it.1.contains("/data/")) {
        return format!("'{value}'");
    }
    match stack.settings.resources.last() {
        _ if has_word(SECRETS, name) => "0".repeat(32),
        _ if has_word(OWN_URLS, name) => "http://localhost".into(),
        _ if !name.contains("_UR") => "1".into(),
        _ if name == "REDIS_URL" => "redis://localhost".into(),
        Some(resource) => format!("{}://localhost/unused", resource.kind),
        None => "file:/tmp/unused".into(),
    }
}
