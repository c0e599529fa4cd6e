//! Detects a Python app and its web framework.

use super::{
    directory::Directory,
    stack::{Stack, generate_dockerfile, parse_version},
};
use crate::failure::Result;

const DEFAULT_MINOR: u32 = 12;
const PIP: &str = "pip install --no-cache-dir";

pub(super) fn detect(directory: &Directory) -> Result<Option<Stack>> {
    let Some(file) = directory.first_existing(&["requirements.txt", "Pipfile", "pyproject.toml"])
    else {
        return Ok(None);
    };
    let dependencies = directory.read(file)?.unwrap_or_default().to_lowercase();
    let depends_on = |package: &str| {
        let lines = dependencies
            .lines()
            .filter(|line| !line.trim_start().starts_with('#'));
        let mut words = lines.flat_map(|line| line.split(|c: char| !c.is_alphanumeric()));
        words.any(|word| word == package)
    };
    let requested_version = directory
        .read(".python-version")?
        .or(directory.read("runtime.txt")?);
    let requested_version = requested_version.and_then(|text| parse_version(&text, 2));
    let python = requested_version.or_else(|| required_version(&dependencies));
    let python = python.unwrap_or_else(|| format!("3.{DEFAULT_MINOR}"));

    let has_wsgi = |name: &&String| directory.has(&format!("{name}/wsgi.py"));
    let wsgi = match (
        directory.subdirectories.iter().find(has_wsgi),
        directory.read("wsgi.py")?,
    ) {
        (Some(django), _) => Some(format!("{django}.wsgi")),
        (None, Some(text)) if text.contains("application =") => Some("wsgi".to_owned()),
        (None, text) => text.map(|_| "wsgi:app".to_owned()),
    };
    let main = directory.first_existing(&["app.py", "main.py", "server.py", "app/main.py"]);
    let module = main.map(|main| main.trim_end_matches(".py").replace('/', "."));
    // gunicorn listens on $PORT by itself.
    let (server, command) = match (wsgi, module) {
        (Some(wsgi), _) => (Some("gunicorn"), Ok(format!("gunicorn {wsgi}"))),
        (None, Some(module)) if depends_on("fastapi") => (
            Some("uvicorn"),
            Ok(format!("uvicorn {module}:app --port $PORT")),
        ),
        (None, Some(module)) if depends_on("flask") => {
            (Some("gunicorn"), Ok(format!("gunicorn {module}:app")))
        }
        (None, Some(module)) => (None, Ok(format!("python3 -m {module}"))),
        (None, None) => (
            None,
            Err("there is no app.py, main.py, server.py or wsgi.py"),
        ),
    };
    let mut install = format!("RUN {PIP} {}", install(directory, file));
    if let Some(server) = server.filter(|server| !depends_on(server)) {
        install = format!("{install} && {PIP} {server}");
    }
    Ok(Some(Stack {
        finding: format!("{file}: Python {python}"),
        dockerfile: generate_dockerfile(&[
            &format!("FROM python:{python}"),
            "ENV PYTHONUNBUFFERED=1",
            "WORKDIR /app",
            "COPY . .",
            &install,
            match directory.has("manage.py") {
                true => {
                    "RUN python3 manage.py collectstatic --noinput || echo 'warning: no static files were collected'"
                }
                false => "",
            },
        ]),
        command: command.map(Some),
        port: 8000,
    }))
}

/// Returns the rest of the line that begins with [`PIP`] and installs the dependencies in `file`.
fn install(directory: &Directory, file: &str) -> &'static str {
    match (file, directory.first_existing(&["uv.lock", "poetry.lock"])) {
        ("requirements.txt", _) => "-r requirements.txt",
        ("Pipfile", _) if directory.has("Pipfile.lock") => "pipenv && pipenv sync --system",
        ("Pipfile", _) => "pipenv && pipenv install --system --skip-lock",
        (_, Some("uv.lock")) => {
            "uv && UV_PROJECT_ENVIRONMENT=/usr/local uv sync --frozen --no-dev --inexact"
        }
        (_, Some(_)) => {
            "poetry poetry-plugin-export && poetry export --without-hashes -o /tmp/requirements.txt \
             && pip install --no-cache-dir -r /tmp/requirements.txt"
        }
        (_, None) => "uv && uv pip install --system -r pyproject.toml",
    }
}

/// Returns the lowest Python version that a `pyproject.toml` or `Pipfile` allows. Returns `None` if
/// the range includes the default version and all later versions of Python 3.
fn required_version(text: &str) -> Option<String> {
    let mut pairs = text.lines().filter_map(|line| line.split_once('='));
    let keys = ["requires-python", "python", "python_version"];
    let (_, range) = pairs.find(|(key, _)| keys.contains(&key.trim()))?;
    let lowest = parse_version(range, 2)?;
    let minor: u32 = lowest.strip_prefix("3.")?.parse().ok()?;
    let has_no_upper_bound = range.contains(['>', '^']) && !range.replace("<4", "").contains('<');
    (!has_no_upper_bound || minor > DEFAULT_MINOR).then_some(lowest)
}
