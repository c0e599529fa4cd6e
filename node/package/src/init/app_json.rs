//! Heroku's `app.json` (devcenter.heroku.com/articles/app-json-schema).

use std::collections::BTreeMap;

use serde_json::Value;

use super::{directory::Directory, resources::Resource};
use crate::error::{Error, Result};

/// These only describe the app, or apply to Heroku's own machines.
const DESCRIPTIVE: [&str; 13] = [
    "$schema",
    "name",
    "description",
    "keywords",
    "logo",
    "repository",
    "website",
    "success_url",
    "stack",
    "image",
    "environments",
    "buildpacks",
    "scripts",
];
const LANGUAGES: [&str; 6] = ["nodejs", "python", "ruby", "go", "procfile", "metrics"];

#[derive(Default)]
pub(super) struct AppJson {
    /// Entries of the manifest's `environment`.
    pub(super) environment: Vec<String>,
    pub(super) generated: Vec<String>,
    pub(super) resources: Vec<Resource>,
    /// Frontends, by process.
    pub(super) counts: BTreeMap<String, u64>,
    pub(super) findings: Vec<String>,
    pub(super) warnings: Vec<String>,
}

impl AppJson {
    pub(super) fn read(directory: &Directory) -> Result<Self> {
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
                ("addons", Value::Array(all)) => all.iter().for_each(|it| app.add_on(it)),
                ("formation", Value::Object(all)) => {
                    all.iter().for_each(|(name, it)| app.count(name, it))
                }
                ("formation", Value::Array(all)) => all
                    .iter()
                    .for_each(|it| app.count(it["process"].as_str().unwrap_or_default(), it)),
                ("buildpacks", Value::Array(all)) => all.iter().for_each(|it| app.buildpack(it)),
                ("scripts", Value::Object(all)) => app.postdeploy(all.get("postdeploy")),
                ("env" | "addons" | "formation", value) if !value.is_null() => {
                    return Err(invalid(format!("{key} has the wrong type")));
                }
                (key, _) if DESCRIPTIVE.contains(&key) => {}
                _ => app.warnings.push(format!("app.json: {key} is ignored")),
            }
        }
        if !app.generated.is_empty() {
            app.findings.push(format!(
                "app.json: {} will be generated if not set",
                app.generated.join(", ")
            ));
        }
        Ok(app)
    }

    fn variable(&mut self, name: &str, spec: &Value) {
        match spec.get("value").unwrap_or(spec) {
            _ if name.starts_with("LD_") => self.warnings.push(format!(
                "app.json: {name} is ignored; set it in the Procfile"
            )),
            _ if spec["generator"] == "secret" => self.generated.push(name.to_owned()),
            Value::String(text) if !text.is_empty() || spec.is_string() => {
                self.environment.push(format!("{name}={text}"))
            }
            value @ (Value::Number(_) | Value::Bool(_)) => {
                self.environment.push(format!("{name}={value}"))
            }
            _ if spec["required"] == false => {}
            _ => self.environment.push(name.to_owned()),
        }
    }

    fn add_on(&mut self, spec: &Value) {
        let plan = spec
            .get("plan")
            .unwrap_or(spec)
            .as_str()
            .unwrap_or_default();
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
        let version = &spec["options"]["version"];
        let resource = Resource {
            kind,
            prefix: spec["as"].as_str().unwrap_or(prefix).to_ascii_uppercase(),
            version: version
                .as_str()
                .map(str::to_owned)
                .or(version.as_number().map(ToString::to_string)),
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

    fn count(&mut self, process: &str, spec: &Value) {
        self.counts.extend(
            spec["quantity"]
                .as_u64()
                .map(|it| (process.to_ascii_lowercase().replace('_', "-"), it)),
        );
    }

    fn buildpack(&mut self, spec: &Value) {
        let url = spec["url"].as_str().unwrap_or_default();
        if !LANGUAGES.contains(
            &url.trim_end_matches(".git")
                .rsplit(['/', '-'])
                .next()
                .unwrap_or_default(),
        ) {
            self.warnings.push(format!("app.json: the buildpack {url} is not run; add its steps to the Dockerfile of fleet init"));
        }
    }

    /// Heroku runs it once, when it creates the app. It often loads a schema, which erases the data
    /// that a team has just imported.
    fn postdeploy(&mut self, script: Option<&Value>) {
        if let Some(command) = script.and_then(|it| it.get("command").unwrap_or(it).as_str()) {
            let command = command.replace('\'', r"'\''");
            self.warnings.push(format!("app.json: postdeploy is not run; only for a new, empty database: fleet run web -- sh -c '{command}'"));
        }
    }
}
