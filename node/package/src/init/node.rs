//! Detects a Node app, or a site that Node builds.

use serde_json::Value;

use super::{
    directory::Directory,
    install::{Install, copy, install_and_copy, without_paths},
    stack::{Stack, generate_dockerfile, parse_version},
};
use crate::error::{Error, Result};

/// Start scripts that begin like this run a development server for a site of static files.
const DEVELOPMENT_SERVERS: [&str; 5] = [
    "ng serve",
    "parcel",
    "react-scripts start",
    "vite",
    "vue-cli-service serve",
];

/// The directories to which common build tools write a static site.
const SITE_DIRECTORIES: &str = "dist/*/browser dist build out _site .output/public";

/// Node has no Corepack since version 25. `--force` replaces the Yarn of the image.
const COREPACK: &str =
    "(command -v corepack || npm install --global --force corepack) && corepack enable";

/// The scripts that run when the dependencies are installed.
const INSTALL_SCRIPTS: [&str; 8] = [
    "preinstall",
    "install",
    "postinstall",
    "prepublish",
    "preprepare",
    "prepare",
    "postprepare",
    "pnpm:devPreinstall",
];

/// Package managers, or the install scripts of common packages, read these paths.
const INSTALL_PATHS: [&str; 8] = [
    ".pnpmfile.cjs",
    ".yarn",
    ".yarnrc",
    ".yarnrc.yml",
    "binding.gyp",
    "patches",
    "pnpm-workspace.yaml",
    "prisma",
];

/// A `package.json`.
pub(super) struct Package {
    json: Value,
    node_major_version: String,
}

impl Package {
    pub(super) fn read(directory: &Directory) -> Result<Option<Self>> {
        let Some(text) = directory.read("package.json")? else {
            return Ok(None);
        };
        let json: Value = serde_json::from_str(&text)
            .map_err(|error| Error::failed(format!("package.json is invalid: {error}")))?;
        // A range such as `>=14` names the oldest version that works, which is not the one to run.
        let requested_version = json["engines"]["node"].as_str();
        let requested_version = requested_version.filter(|text| !text.starts_with('>'));
        let node_major_version = requested_version
            .and_then(|text| parse_version(text, 1))
            .or(directory.version(&[".nvmrc", ".node-version"], &["node", "nodejs"], 1)?);
        Ok(Some(Self {
            json,
            node_major_version: node_major_version.unwrap_or_else(|| "22".to_owned()),
        }))
    }

    /// The slim image lacks OpenSSL, Git and the compiler, which many packages need.
    pub(super) fn image(&self) -> String {
        format!("node:{}", self.node_major_version)
    }

    pub(super) fn install(&self, directory: &Directory) -> Install {
        let lock = directory.first_existing(&["pnpm-lock.yaml", "yarn.lock", "package-lock.json"]);
        let run = match lock {
            Some("pnpm-lock.yaml") => format!("RUN {COREPACK} && pnpm install --frozen-lockfile"),
            Some("yarn.lock") => format!("RUN {COREPACK} && yarn install"),
            Some(_) => "RUN npm ci".to_owned(),
            None => "RUN npm install".to_owned(),
        };
        let optional = [lock.unwrap_or_default(), "npm-shrinkwrap.json", ".npmrc"];
        let inputs = self.needs_no_source(directory);
        let inputs = inputs.map(|()| copy(directory, "package.json", &optional));
        Install { inputs, run }
    }

    /// Fails with the reason if the installation may read other files than the package files.
    fn needs_no_source(&self, directory: &Directory) -> Result<(), String> {
        if let Some(name) = INSTALL_SCRIPTS.iter().find(|n| self.script(n).is_some()) {
            return Err(format!("the script {name}"));
        }
        if !self.json["workspaces"].is_null() {
            return Err("the workspaces".to_owned());
        }
        let sections = [
            "dependencies",
            "devDependencies",
            "optionalDependencies",
            "overrides",
            "resolutions",
            "pnpm",
        ];
        if sections.iter().any(|name| names_a_path(&self.json[name])) {
            return Err("a local dependency".to_owned());
        }
        // The second copy would mix the modules of this machine with the installed ones.
        let rules = directory.read(".dockerignore").ok().flatten();
        if rules.is_some_and(|rules| !rules.contains("node_modules")) {
            return Err("a .dockerignore without node_modules".to_owned());
        }
        without_paths(directory, &INSTALL_PATHS)
    }

    fn script(&self, name: &str) -> Option<&str> {
        self.json["scripts"][name].as_str()
    }

    /// Returns the Dockerfile line that builds the app. As on Heroku, the script `heroku-postbuild`
    /// takes precedence over `build`.
    fn build(&self) -> Option<String> {
        let mut names = ["heroku-postbuild", "build"].into_iter();
        let name = names.find(|name| self.script(name).is_some())?;
        Some(format!("RUN npm run {name}"))
    }

    /// Returns the command of the app's own server, if it has one.
    fn server(&self, directory: &Directory) -> Option<String> {
        let is_for_development = |start: &&str| {
            let mut suffixes = DEVELOPMENT_SERVERS
                .iter()
                .filter_map(|s| start.strip_prefix(s));
            self.build().is_some() && suffixes.any(|rest| rest.is_empty() || rest.starts_with(' '))
        };
        if let Some(name) = ["start:prod", "start"]
            .into_iter()
            .find(|n| self.script(n).is_some())
        {
            let start = self
                .script(name)
                .filter(|start| !is_for_development(start))?;
            // Run the script without npm, so that the app receives the stop signal. Only a `pre`
            // script needs npm.
            return Some(match self.script(&format!("pre{name}")) {
                Some(_) => format!("npm run {name}"),
                None => start.to_owned(),
            });
        }
        // Next to an index.html and without dependencies, index.js and app.js are scripts for the
        // browser.
        let is_site = directory.has("index.html") && self.json["dependencies"].is_null();
        let main = if self.script("build") == Some("nuxt build") {
            ".output/server/index.mjs"
        } else if self.json["devDependencies"]["@sveltejs/adapter-node"].is_string() {
            "build"
        } else if is_site {
            directory.first_existing(&["server.js"])?
        } else {
            directory.first_existing(&["server.js", "index.js", "app.js"])?
        };
        Some(format!("node {main}"))
    }
}

fn names_a_path(value: &Value) -> bool {
    let prefixes = [
        ".",
        "/",
        "file:",
        "link:",
        "patch:",
        "portal:",
        "workspace:",
    ];
    match value {
        Value::String(text) if text.ends_with(".patch") => true,
        Value::String(text) if text.ends_with(".tgz") && !text.contains("://") => true,
        Value::String(text) => prefixes.iter().any(|prefix| text.starts_with(prefix)),
        Value::Object(entries) => entries.values().any(names_a_path),
        _ => false,
    }
}

pub(super) fn detect(directory: &Directory) -> Result<Option<Stack>> {
    let Some(package) = Package::read(directory)? else {
        return Ok(None);
    };
    let (server, build) = (package.server(directory), package.build());
    let install = install_and_copy(&[package.install(directory)]);
    if let (None, Some(build), false) = (&server, &build, directory.has("Procfile")) {
        return Ok(Some(static_site(&package, &install, build)));
    }
    Ok(Some(Stack {
        finding: format!("package.json: Node {}", package.node_major_version),
        dockerfile: generate_dockerfile(&[
            &format!("FROM {}", package.image()),
            "WORKDIR /app",
            &install,
            &build.unwrap_or_default(),
            "ENV NODE_ENV=production PATH=/app/node_modules/.bin:$PATH",
        ]),
        command: server.map(Some).ok_or("package.json has no start script"),
        port: 3000,
    }))
}

fn static_site(package: &Package, install: &str, build: &str) -> Stack {
    Stack {
        finding: "package.json: no server, so nginx serves the files that it builds".to_owned(),
        dockerfile: generate_dockerfile(&[
            &format!("FROM {} AS build", package.image()),
            "WORKDIR /app",
            install,
            build,
            &format!("RUN for d in {SITE_DIRECTORIES}; do \\"),
            r#"        [ ! -f "$d/index.html" ] || exec mv "$d" /site; \"#,
            "    done; \\",
            "    echo 'The build wrote no index.html. Add its directory to the Dockerfile, or a start script.'; exit 1",
            "FROM nginx:stable",
            "COPY --from=build /site /usr/share/nginx/html",
            "# Unknown paths get index.html, for routing in the browser.",
            "RUN echo 'server { listen 80; root /usr/share/nginx/html; absolute_redirect off;' \\",
            "    'try_files $uri $uri.html $uri/ /index.html; }' >/etc/nginx/conf.d/default.conf",
        ]),
        command: Ok(None),
        port: 80,
    }
}
