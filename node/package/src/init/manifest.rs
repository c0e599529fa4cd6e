//! Writes the `fleet.yml` of an app that has none.

use std::fmt::Write as _;

use fleet_manifest::compose::quoted;

use super::{app_json::AppJson, resources::Resource, shell, stack::Stack};

/// Heroku defines these for `heroku run`. They need a terminal.
pub(super) const INTERACTIVE_PROCESSES: [&str; 2] = ["console", "rake"];

pub(super) struct Manifest<'a> {
    pub(super) app: Option<&'a str>,
    /// Names, with commands.
    pub(super) services: Vec<(&'a str, Option<&'a str>)>,
    pub(super) release: Option<&'a str>,
    /// Proposed as a comment if there is no `release`.
    pub(super) migration: Option<&'a str>,
    pub(super) stack: &'a Stack,
    /// The value of the key `build`.
    pub(super) build: String,
    pub(super) port: u16,
    pub(super) health: Option<String>,
    pub(super) removes_entrypoint: bool,
    pub(super) heroku: &'a AppJson,
    /// Written as comments.
    pub(super) suggested: Vec<Resource>,
}

impl Manifest<'_> {
    pub(super) fn text(&self) -> String {
        let mut text = "# `man fleet.yml` lists all keys.\n".to_owned();
        if let Some(app) = self.app {
            let _ = writeln!(text, "app: {}", quoted(app));
        }
        let environment = self.heroku.environment.iter().map(|it| quoted(it));
        let generated = self
            .heroku
            .generated
            .iter()
            .map(|(name, length)| match length {
                Some(length) => {
                    format!("{{name: {name}, length: {length}, alphabet: alphanumeric}}")
                }
                None => quoted(name),
            });
        for (key, entries) in [
            ("environment", Vec::from_iter(environment)),
            ("generate", Vec::from_iter(generated)),
        ] {
            if !entries.is_empty() {
                let _ = writeln!(text, "{key}:");
                text.extend(entries.iter().map(|it| format!("  - {it}\n")));
            }
        }
        let addresses = self.stack.settings.addresses.iter();
        text += &mapping(
            "addresses",
            addresses.map(|(name, it)| format!("{name}: {it}")),
        );
        text += &self.resources("", |it| vec![it.definition()]);
        text += "services:\n";
        for (name, command) in &self.services {
            self.service(name, *command, &mut text);
        }
        let main = self.services.iter().min_by_key(|(name, _)| *name != "web");
        if let Some((command, (service, _))) = self.release.or(self.migration).zip(main) {
            let mark = if self.release.is_some() { "" } else { "# " };
            let _ = writeln!(
                text,
                "{mark}release:\n{mark}  service: {service}\n{mark}  command: {}",
                shell::command(command)
            );
        }
        text
    }

    fn service(&self, name: &str, command: Option<&str>, text: &mut String) {
        let settings = &self.stack.settings;
        let build = match settings.build_secrets.join(", ").as_str() {
            "" => self.build.clone(),
            names => format!("{{secrets: [{names}]}}"),
        };
        let _ = writeln!(text, "  {name}:\n    build: {build}");
        if self.removes_entrypoint {
            *text += "    entrypoint: []\n";
        }
        if let Some(command) = command {
            let _ = writeln!(text, "    command: {}", shell::command(command));
        }
        if name == "web" {
            let _ = writeln!(text, "    port: {}", self.port);
            if self.stack.published.is_empty() {
                *text += "    sticky: true # remove it if the frontends share their sessions\n";
            }
            text.extend(
                self.health
                    .iter()
                    .map(|path| format!("    health: {path}\n")),
            );
        }
        let default = (name != "web").then(|| u64::from(!INTERACTIVE_PROCESSES.contains(&name)));
        if let Some(count) = self.heroku.counts.get(name).copied().or(default) {
            let _ = writeln!(text, "    scale: {count}");
        }
        let addresses = settings.addresses.keys();
        *text += &mapping("    variables", addresses.map(|it| format!("{it}: ${it}")));
        if let Some(path) = settings.volume {
            let _ = writeln!(text, "    volumes: [\"data:{path}\"]\n    singleton: true");
        }
        *text += &self.resources("    ", Resource::bindings);
    }

    fn resources(&self, indent: &str, entries: impl Fn(&Resource) -> Vec<String>) -> String {
        let mut text = String::new();
        for (mark, resources) in [("", &self.heroku.resources), ("# ", &self.suggested)] {
            for entry in resources.iter().flat_map(&entries) {
                if text.is_empty() {
                    let _ = writeln!(text, "{indent}{mark}resources:");
                }
                let _ = writeln!(text, "{indent}{mark}  {entry}");
            }
        }
        text
    }
}

/// Returns nothing if there are no entries.
fn mapping(key: &str, entries: impl Iterator<Item = String>) -> String {
    match Vec::from_iter(entries).join(", ").as_str() {
        "" => String::new(),
        entries => format!("{key}: {{{entries}}}\n"),
    }
}
