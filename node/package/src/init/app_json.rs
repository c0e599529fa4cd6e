//! Heroku's `app.json` (devcenter.heroku.com/articles/app-json-schema). Each value is mapped, or gets a
//! warning with its path.

use std::{collections::BTreeMap, str::FromStr};

use fleet_manifest::is_public_variable;
use serde_json::Value;

use super::{directory::Directory, patterns::has_word, resources::Resource, stack::Stack};
use crate::error::{Error, Result};

/// These only describe the app.
const DESCRIPTIVE: &str = "$schema name description keywords logo repository website success_url";
const NO_EQUIVALENT: &str = "fleet does not read it";
/// The last word of a buildpack, and text that a Dockerfile has if it does that job.
const BUILDPACKS: [(&str, &str); 12] = [
    ("nodejs", "node:"),
    ("bun", "bun@"),
    ("python", "python:"),
    ("ruby", "ruby:"),
    ("go", "golang:"),
    ("rust", "rust:"),
    ("php", "php:"),
    ("java", "maven:"),
    ("gradle", "gradle:"),
    ("dotnet", "dotnet/"),
    ("elixir", "elixir:"),
    ("procfile", ""),
];

#[derive(Default)]
pub(super) struct AppJson {
    /// Entries of the manifest's `environment`.
    pub(super) environment: Vec<String>,
    /// Names, each with its length if that is fixed.
    pub(super) generated: BTreeMap<String, Option<u8>>,
    pub(super) resources: Vec<Resource>,
    /// Frontends, by process.
    pub(super) counts: BTreeMap<String, u64>,
    pub(super) findings: Vec<String>,
    pub(super) warnings: Vec<String>,
}

impl AppJson {
    /// `dockerfile` is the generated one.
    pub(super) fn read(
        directory: &Directory,
        services: &[&str],
        dockerfile: Option<&str>,
    ) -> Result<Self> {
        let mut app = Self::default();
        let Some(text) = directory.read("app.json")? else {
            return Ok(app);
        };
        let invalid = |problem: String| Error::invalid(format!("app.json is invalid: {problem}"));
        let json: BTreeMap<String, Value> =
            serde_json::from_str(&text).map_err(|it| invalid(it.to_string()))?;
        // Expo and React Native use the same file name.
        if json.contains_key("expo") || json.contains_key("displayName") {
            return Ok(app);
        }
        // Apps test this variable to choose their production settings.
        app.environment
            .extend(["*".to_owned(), "DYNO=web.1".to_owned()]);
        for (key, value) in &json {
            match (key.as_str(), value) {
                ("env", Value::Object(all)) => {
                    all.iter().for_each(|(name, it)| app.variable(name, it))
                }
                ("scripts", Value::Object(all)) => all
                    .iter()
                    .for_each(|(name, it)| app.script(&format!("scripts.{name}"), it)),
                ("formation", Value::Object(all)) => all.iter().for_each(|(name, it)| {
                    app.count(&format!("formation.{name}"), name, it, services)
                }),
                ("addons" | "buildpacks" | "formation", Value::Array(all)) => {
                    for (index, it) in all.iter().enumerate() {
                        let path = format!("{key}[{index}]");
                        match key.as_str() {
                            "addons" => app.add_on(&path, it),
                            "buildpacks" => app.buildpack(&path, it, dockerfile),
                            _ => app.count(
                                &path,
                                it["process"].as_str().unwrap_or_default(),
                                it,
                                services,
                            ),
                        }
                    }
                }
                (_, Value::Null) => {}
                ("env" | "addons" | "formation", _) => {
                    return Err(invalid(format!("{key} has the wrong type")));
                }
                ("buildpacks" | "scripts", _) => app.ignore(key, "it has the wrong type"),
                ("image" | "stack", _) => app.ignore(key, "the Dockerfile selects the image"),
                (key, _) if has_word(DESCRIPTIVE, key) => {}
                _ => app.ignore(key, NO_EQUIVALENT),
            }
        }
        if !app.generated.is_empty() {
            app.findings.push(format!(
                "app.json: {} will be generated if not set",
                Vec::from_iter(app.generated.keys().cloned()).join(", ")
            ));
        }
        Ok(app)
    }

    /// Adds what the app's code needs, unless the file provides it.
    pub(super) fn add_needs_of(&mut self, stack: &Stack) {
        let name_of = |entry: &str| entry.split('=').next().map(str::to_owned);
        let declared = Vec::from_iter(self.environment.iter().map(|it| name_of(it)));
        let is_new = |entry: &str| !declared.contains(&name_of(entry));
        for &(name, length) in stack.generated.iter().filter(|it| is_new(it.0)) {
            if self.generated.insert(name.to_owned(), length).is_none() {
                self.findings.push(format!(
"{name} will be generated if not set; an app with existing data needs its old value"
));
            }
        }
        let settings = &stack.settings;
        if declared.is_empty() && settings.defaults.len() + settings.addresses.len() > 0 {
            self.environment.push("*".to_owned());
        }
        let defaults = settings.defaults.iter().filter(|it| is_new(it));
        self.environment.extend(defaults.cloned());
        for new in &settings.resources {
            match self.resources.iter_mut().find(|it| it.replaces(new)) {
                Some(own) if own.kind == new.kind && own.prefix == new.prefix => {
                    own.variables = new.bound()
                }
                Some(_) => {}
                None => {
                    let Resource { kind, prefix, .. } = new;
                    self.findings.push(format!("the app gets an empty {kind} resource; to use an existing server, set {prefix}_URL"));
                    self.resources.push(new.clone());
                }
            }
        }
    }

    fn ignore(&mut self, path: &str, reason: &str) {
        self.warnings
            .push(format!("app.json: {path} is ignored, because {reason}"));
    }

    /// Warns unless `spec` is an object with only `known` keys, and returns it.
    fn object<'a>(&mut self, path: &str, spec: &'a Value, known: &str) -> &'a Value {
        if !spec.is_object() && !spec.is_null() {
            self.ignore(path, "it is not an object");
        }
        for (key, _) in spec
            .as_object()
            .into_iter()
            .flatten()
            .filter(|it| !has_word(known, it.0))
        {
            self.ignore(&format!("{path}.{key}"), NO_EQUIVALENT);
        }
        spec
    }

    /// Reads a value with or without quotes. `kind` names the type in the warning.
    fn scalar<T: FromStr>(&mut self, path: &str, value: &Value, kind: &str) -> Option<T> {
        let parsed = match value {
            Value::Null => return None,
            Value::String(text) => text.parse().ok(),
            Value::Number(_) | Value::Bool(_) => value.to_string().parse().ok(),
            _ => None,
        };
        if parsed.is_none() {
            self.ignore(path, &format!("it is not {kind}"));
        }
        parsed
    }

    /// Reads text that stands alone, or under `key` in an object that may also have `others`.
    fn text(&mut self, path: &str, spec: &Value, key: &str, others: &str) -> Option<String> {
        if !spec.is_object() {
            return self.scalar(path, spec, "text");
        }
        let spec = self.object(path, spec, &format!("{key} {others}"));
        self.scalar(&format!("{path}.{key}"), &spec[key], "text")
    }

    fn variable(&mut self, name: &str, spec: &Value) {
        let path = format!("env.{name}");
        if name.starts_with("LD_") {
            return self.ignore(&path, "it can only be set in the Procfile");
        }
        let value = self.text(&path, spec, "value", "description generator required");
        let value = value.filter(|it| !it.is_empty() || spec.is_string());
        let is_required = self.scalar(
            &format!("{path}.required"),
            &spec["required"],
            "true or false",
        );
        if spec["generator"] == "secret" {
            if value.is_some() {
                self.ignore(&format!("{path}.value"), "the variable is generated");
            }
            self.generated.insert(name.to_owned(), None);
            return;
        }
        if !spec["generator"].is_null() {
            self.ignore(&format!("{path}.generator"), "the only generator is secret");
        }
        if value.is_some() && is_public_variable(name) {
            self.warnings.push(format!(
                "app.json: {path} does not reach the build; set it with fleet env set"
            ));
        }
        match value {
            Some(value) => self.environment.push(format!("{name}={value}")),
            None if is_required == Some(false) => {}
            None => self.environment.push(name.to_owned()),
        }
    }

    fn add_on(&mut self, path: &str, spec: &Value) {
        let Some(plan) = self.text(path, spec, "plan", "as options") else {
            return self.ignore(path, "it has no plan");
        };
        let name = plan.split(':').next().unwrap_or_default();
        let (kind, prefix) = match name {
            "heroku-postgresql" => ("postgres", "DATABASE"),
            "heroku-redis" => ("redis", "REDIS"),
            "rediscloud" => ("redis", "REDISCLOUD"),
            "jawsdb" => ("mysql", "JAWSDB"),
            "jawsdb-maria" => ("mariadb", "JAWSDB_MARIA"),
            "scheduler" => return self.warnings.push("app.json: the jobs of the scheduler are not in the source; add timers to fleet.yml".into()),
            _ => return self.warnings.push(format!("app.json: the add-on {name:?} is left out; set its variables with fleet env set")),
        };
        let options = self.object(&format!("{path}.options"), &spec["options"], "version");
        let alias: Option<String> = self.scalar(&format!("{path}.as"), &spec["as"], "text");
        let resource = Resource {
            kind,
            variables: Vec::new(),
            prefix: alias.as_deref().unwrap_or(prefix).to_ascii_uppercase(),
            version: self.scalar(
                &format!("{path}.options.version"),
                &options["version"],
                "text",
            ),
        };
        if self.resources.iter().any(|it| it.prefix == resource.prefix) {
            return self.warnings.push(format!(
                "app.json: a second {name} is left out; name it with \"as\""
            ));
        }
        self.findings.push(format!(
            "app.json: {name} becomes the {kind} resource {}, in {}_URL",
            resource.name(),
            resource.prefix
        ));
        self.resources.push(resource);
    }

    fn count(&mut self, path: &str, process: &str, spec: &Value, services: &[&str]) {
        let name = process.to_ascii_lowercase().replace('_', "-");
        if !services.contains(&name.as_str()) {
            return self.ignore(path, "the Procfile has no such process");
        }
        let spec = self.object(path, spec, "process quantity");
        let count = self.scalar(
            &format!("{path}.quantity"),
            &spec["quantity"],
            "a whole number",
        );
        match count {
            Some(10_001u64..) => self.ignore(path, "its quantity is above the limit of 10000"),
            _ => self.counts.extend(count.map(|it| (name, it))),
        }
    }

    fn buildpack(&mut self, path: &str, spec: &Value, dockerfile: Option<&str>) {
        let Some(url) = self.text(path, spec, "url", "") else {
            return;
        };
        let name = url.trim_end_matches(".git").rsplit(['/', '-']).next();
        let mut all = BUILDPACKS.into_iter();
        if !all
            .any(|(word, sign)| name == Some(word) && dockerfile.is_none_or(|it| it.contains(sign)))
        {
            self.warnings.push(format!("app.json: the buildpack {url} is not run; add its steps to the Dockerfile of fleet init"));
        }
    }

    fn script(&mut self, path: &str, spec: &Value) {
        if let ("scripts.dokku", Value::Object(all)) = (path, spec) {
            return all
                .iter()
                .for_each(|(name, it)| self.script(&format!("{path}.{name}"), it));
        }
        let Some(command) = self.text(path, spec, "command", "") else {
            return;
        };
        let remedy = match path {
            // Heroku runs it once, when it creates the app. It often loads a schema, which erases
            // the data that a team has just imported.
            "scripts.postdeploy" => format!(
                "only for a new, empty database: fleet run web -- sh -c '{}'",
                command.replace('\'', r"'\''")
            ),
            "scripts.dokku.predeploy" | "scripts.dokku.postdeploy" => format!(
                "to run it before each rollout, make it the release command, as in a Procfile: release: {command}"
            ),
            _ => return self.ignore(path, NO_EQUIVALENT),
        };
        self.warnings
            .push(format!("app.json: {path} is not run; {remedy}"));
    }
}
