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

const CODE: &str = "cjs ex exs go js jsx mjs php prisma py rb rs ts tsx yml";
const READ: &str = r#"(?:\benv\.|(?:(?i:env(?:iron)?(?:\.\w+|::var|!)?)[(\[]|\bconfig\(|[cC]onfigService\.get[\w<>]*\()\s*["'])([A-Z][A-Z0-9_]+)\b"#;
/// Platforms and tools set these.
const BUILT_IN: &str = r"^(ANALYZE|CI|DEV|HOME|MODE|PORT|PROD|SSR|\w+_ENV|DJANGO_SETTINGS_MODULE|NEXT_RUNTIME|PIDFILE|PUBLIC_URL|(BUNDLE|MIX_TEST|RAILS)\w*)$";
/// Only the app itself knows these, so any random value works.
const SECRETS: &str = "AUTH_SECRET BETTER_AUTH_SECRET COOKIE_SECRET NEXTAUTH_SECRET NUXT_SESSION_PASSWORD PAYLOAD_SECRET SESSION_SECRET";
const OWN_URLS: &str = "APP_URL BETTER_AUTH_URL NEXTAUTH_URL";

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
    names.retain(|it| !built_in.is_match(it));
    names
}

pub(super) fn provide(directory: &Directory, names: &Names, stack: &mut Stack) {
    let used = |list: &'static str| list.split(' ').filter(|it| names.contains(*it));
    stack.generated.extend(used(SECRETS).map(|it| (it, None)));
    let addresses = &mut stack.settings.addresses;
    addresses.extend(used(OWN_URLS).map(|it| (it, "web.url")));
    if directory.text("package.json").contains("\"next-auth\"") {
        addresses.insert("NEXTAUTH_URL", "web.url");
        stack.settings.defaults.push("AUTH_TRUST_HOST=true".into());
    }
    if names.contains("PHX_HOST") {
        addresses.insert("PHX_HOST", "web.host");
    }
    if directory.has("spark") {
        addresses.insert("app_baseURL", "web.url");
    }
}

/// Returns a finding with the names that are left to the user.
pub(super) fn unset(names: &Names, stack: &Stack) -> Option<String> {
    let is_unset = |it: &&String| !has_word("NODE_ENV PORT", it) && !stack.provides(it);
    let names = join_paths(names.iter().filter(is_unset))?;
    Some(format!(
        "set the variables that the app needs with fleet env set: {names}"
    ))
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
    if let Some(build) = stack.values.get_mut("build") {
        *build = build.replace("RUN npm run", &format!("RUN {mounts}{values}npm run"));
    }
    stack.warnings.extend(join_paths(missing).map(|names| format!(
        "Next.js renders static pages in the build, which does not get {names}; for each that they need, add an ARG to the Dockerfile of fleet init"
    )));
}

fn placeholder(name: &str, stack: &Stack) -> String {
    match stack.settings.resources.last() {
        _ if has_word(SECRETS, name) => "0".repeat(32),
        _ if has_word(OWN_URLS, name) => "http://localhost".into(),
        _ if !name.contains("_UR") => "1".into(),
        _ if name == "REDIS_URL" => "redis://localhost".into(),
        Some(resource) => format!("{}://localhost/unused", resource.kind),
        None => "file:/tmp/unused".into(),
    }
}
