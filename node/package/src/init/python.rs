//! Detects a Python app and its web framework.

use super::{
    directory::Directory,
    install::{Install, copy, install_and_copy, is_plain_path, without_match},
    stack::{Stack, generate_dockerfile, parse_version},
};
use crate::error::Result;

const DEFAULT_MINOR: u32 = 12;
/// The limit for files that include each other with `-r` and `-c`.
const MAX_REQUIREMENT_FILES: usize = 20;
const UV_SYNC: &str = "UV_PROJECT_ENVIRONMENT=/usr/local uv sync --frozen --no-dev --inexact";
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
    let requested_version =
        directory.version(&[".python-version", "runtime.txt"], &["python"], 2)?;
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
    let server = server.filter(|server| !depends_on(server));
    Ok(Some(Stack {
        finding: format!("{file}: Python {python}"),
        dockerfile: generate_dockerfile(&[
            &format!("FROM python:{python}"),
            "ENV PYTHONUNBUFFERED=1",
            "WORKDIR /app",
            &install_lines(directory, file, server),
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

/// Returns the lines that install the dependencies in `file` and `server`, and copy the source.
fn install_lines(directory: &Directory, file: &str, server: Option<&str>) -> String {
    let inputs = inputs(directory, file);
    let mut project = String::new();
    let rest = match (file, directory.first_existing(&["uv.lock", "poetry.lock"])) {
        ("requirements.txt", _) => "-r requirements.txt",
        ("Pipfile", _) if directory.has("Pipfile.lock") => "pipenv && pipenv sync --system",
        ("Pipfile", _) => "pipenv && pipenv install --system --skip-lock",
        (_, Some("uv.lock")) if inputs.is_ok() => {
            project = format!("\nRUN {UV_SYNC}");
            &format!("uv && {UV_SYNC} --no-install-project")
        }
        (_, Some("uv.lock")) => &format!("uv && {UV_SYNC}"),
        (_, Some(_)) => {
            "poetry poetry-plugin-export && poetry export --without-hashes -o /tmp/requirements.txt \
             && pip install --no-cache-dir -r /tmp/requirements.txt"
        }
        (_, None) => "uv && uv pip install --system -r pyproject.toml",
    };
    let server = server.map(|server| format!(" && {PIP} {server}"));
    let run = format!("RUN {PIP} {rest}{}", server.unwrap_or_default());
    install_and_copy(&[Install { inputs, run }]) + &project
}

fn inputs(directory: &Directory, file: &str) -> Result<String, String> {
    if file == "requirements.txt" {
        return requirement_inputs(directory);
    }
    let text = directory.read(file).ok().flatten().unwrap_or_default();
    let names_files = r"\b(path|file|dynamic|find-links)\s*=|file:|\bworkspace\b|\{root:";
    without_match(file, &text, names_files)?;
    let optional = match file {
        "Pipfile" => &["Pipfile.lock"][..],
        _ => &["uv.lock", "uv.toml", "poetry.lock", "poetry.toml"],
    };
    Ok(copy(directory, file, optional))
}

/// Returns the `COPY` lines for `requirements.txt` and the files that it includes.
fn requirement_inputs(directory: &Directory) -> Result<String, String> {
    let names_files = r"^(-e|--editable)[ =]*[\w./-]+(\[|\s|$)|^(-f|--find-links)|^[./]|^\w[\w.-]*/|file:|@ *[./]|^[\w.+-]+\.(whl|zip|tar\.gz)";
    let (mut files, mut lines) = (vec!["requirements.txt".to_owned()], Vec::new());
    while let Some(file) = files.get(lines.len()).cloned() {
        let text = is_plain_path(&file)
            .then(|| directory.read(&file).ok()?)
            .flatten();
        let text = text.filter(|_| files.len() <= MAX_REQUIREMENT_FILES);
        let text = text.ok_or_else(|| format!("the included file {file:?}"))?;
        without_match(&file, &text, names_files)?;
        let parent = &file[..file.rfind('/').map_or(0, |slash| slash + 1)];
        for line in text.lines().map(str::trim) {
            let mut options = ["--requirement", "--constraint", "-r", "-c"].iter();
            let rest = options.find_map(|option| line.strip_prefix(option));
            let name = rest.and_then(|rest| rest.trim_start_matches('=').split_whitespace().next());
            let path = name.map(|name| format!("{parent}{}", name.trim_start_matches("./")));
            files.extend(path.filter(|path| !files.contains(path)));
        }
        lines.push(format!("COPY {file} ./{parent}"));
    }
    Ok(lines.join("\n"))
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
