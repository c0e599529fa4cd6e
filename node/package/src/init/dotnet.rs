//! ASP.NET Core.

use super::{
    directory::{Directory, parent},
    install::is_plain_path,
    package_json::with_assets,
    patterns::{capture, parse_version},
    resources::Resource,
    stack::{Stack, only_server},
};
use crate::error::{Error, Result};

const FRAMEWORK: &str = r"<TargetFrameworks?>[^<]*\b(net(?:coreapp)?[0-9]+\.[0-9])\s*[;<]";

pub(super) fn examine(directory: &Directory, marker: &str) -> Result<Option<Stack>> {
    let projects = directory
        .code("csproj fsproj")
        .filter(|it| directory.text(it).contains("Microsoft.NET.Sdk.Web"));
    let server = only_server(projects, |_| true, "no project uses Microsoft.NET.Sdk.Web");
    // A tool in a subdirectory must not take over the Procfile of another language.
    if server.is_err() && !parent(marker).is_empty() && directory.has("Procfile") {
        return Ok(None);
    }
    let project = server.clone().unwrap_or(marker);
    if !is_plain_path(project) {
        return Err(
            Error::failed(format!("the path {project:?} has special characters"))
                .hint("rename it, or add a Dockerfile"),
        );
    }
    let (mut text, base) = (directory.text(project), parent(project));
    let inherited = directory
        .named("Directory.Build.props")
        .filter(|it| base.starts_with(parent(it)));
    text.extend(
        Vec::from_iter(inherited)
            .iter()
            .rev()
            .map(|it| directory.text(it)),
    );
    let framework = capture(FRAMEWORK, &text);
    let version = framework
        .and_then(|it| parse_version(it, 2))
        .unwrap_or_default();
    let name = capture(r"<AssemblyName>([\w.-]+)<", &text).or(capture(r"([^/]+)\.\w+$", project));
    // Heroku has the same directory, so the lines of a Procfile work.
    let output = format!("{base}bin/publish");
    let command = server.and(
        framework
            .and(name)
            .ok_or_else(|| format!("{project} has no TargetFramework such as net8.0")),
    );
    let command = command.map(|name| {
        Some(format!(
            "cd {output} && ASPNETCORE_URLS=http://+:$PORT dotnet {name}.dll"
        ))
    });
    let stack = Stack::new(format!("{project}: .NET {version}"), command)
        .with(
            "sdk",
            sdk(&directory.text("global.json")).unwrap_or(&version),
        )
        .with("version", version)
        .with("framework", framework.unwrap_or_default())
        .with("project", project)
        .with("output", output);
    let mut stack = Stack {
        // An address in the code overrides the variable.
        listener: directory
            .search(
                "cs",
                r#"(Run|UseUrls|Urls\.Add)\(\$?"http|\.Listen(AnyIP|Localhost)\("#,
            )
            .map(|_| "cs"),
        ignored: "**/bin/Debug\n**/bin/Release\n**/obj\n",
        ..stack
    };
    if !directory.is_heroku_deploy {
        connect(directory, base, &mut stack);
    }
    let package = directory
        .named("package.json")
        .find(|it| it.starts_with(base) && !it.contains("wwwroot/"));
    with_assets(stack, directory, package.map_or("", parent)).map(Some)
}

/// Overrides the only connection string, if it is for SQLite or a local PostgreSQL.
fn connect(directory: &Directory, base: &str, stack: &mut Stack) {
    let text = directory.text(&format!("{base}appsettings.json"));
    let name = |value| {
        capture(
            &format!(r#""ConnectionStrings": *\{{\s*"(\w+)": *"{value}[^"]*"\s*\}}"#),
            &text,
        )
    };
    if let Some(name) = name(r"Data ?Source=[\w./]+\.(?:db|sqlite)") {
        let entry = format!("ConnectionStrings__{name}=Data Source=/data/db.sqlite3");
        stack.settings.defaults.push(entry);
        stack.settings.volume = Some("/data");
    } else if let Some(name) = name("Host=localhost") {
        let form =
            "Host={host};Port={port};Database={database};Username={user};Password={password}";
        let resource = stack.database.insert(Resource::new("postgres", "DATABASE"));
        resource.variables = vec![format!("ConnectionStrings__{name}={form}")];
    }
}

/// Returns the tag of the SDK that a `global.json` demands. The file may have comments.
fn sdk(global: &str) -> Option<&str> {
    let policy = capture(r#""rollForward"\s*:\s*"(?:latest)?(\w+)"#, global).unwrap_or_default();
    match policy.to_ascii_lowercase().as_str() {
        "major" => None,
        "minor" | "feature" => capture(r#""version"\s*:\s*"([0-9]+\.[0-9]+)"#, global),
        _ => capture(r#""version"\s*:\s*"([0-9.]+)""#, global),
    }
}
