//! Detects a Python app and its web framework.

mod server;
mod version;

use super::{
    directory::{Directory, parent},
    django,
    install::{Install, copy, install_and_copy, is_plain_path, without_match},
    package_json::with_built_assets,
    stack::Stack,
};
use crate::error::Result;

/// The limit for files that include each other with `-r` and `-c`.
const MAX_REQUIREMENT_FILES: usize = 20;
const UV_SYNC: &str = "UV_PROJECT_ENVIRONMENT=/usr/local uv sync --frozen --no-dev --inexact";
const PIP: &str = "pip install --no-cache-dir";

pub(super) fn examine(directory: &Directory, file: &str) -> Result<Option<Stack>> {
    let mut dependencies = directory.read(file)?.unwrap_or_default();
    let included = directory
        .code("txt")
        .filter(|it| it.starts_with("requirements/"));
    dependencies.extend(included.map(|it| format!("\n{}", directory.text(it))));
    let dependencies = dependencies.to_lowercase();
    let depends_on = |package: &str| {
        let lines = dependencies
            .lines()
            .filter(|line| !line.trim_start().starts_with('#'));
        let mut words = lines.flat_map(|line| line.split(|c: char| !c.is_alphanumeric()));
        words.any(|word| word == package)
    };
    let locked = directory.text("poetry.lock").to_lowercase();
    let python = version::choose(directory, &format!("{dependencies}\n{locked}"))?;

    let command = server::command(directory, depends_on);
    let program = command.as_ref().ok().and_then(|it| it.split(' ').next());
    let is_script = program == Some("python3");
    let server = match program.filter(|_| !is_script) {
        // Without the extra, uvicorn has no WebSockets.
        Some("uvicorn") if depends_on("channels") => Some("'uvicorn[standard]'"),
        // A pyproject.toml may list it only for development.
        server => server.filter(|it| !file.ends_with(".txt") || !depends_on(it)),
    };
    let install = install_lines(directory, file, server, &version::bounds(&dependencies));
    let mut stack = Stack::new(format!("{file}: Python {python}"), command.map(Some));
    stack.listener = is_script.then_some("py");
    if let Some(path) = directory
        .search("py", r"__main__(?s:.*)(create_all|create_db\w*|init_db)\(")
        .filter(|_| !is_script)
    {
        stack.warnings.push(format!(
            "{path}: a server skips the block for __main__; create the tables outside of it"
        ));
    }
    if directory.has("alembic.ini") {
        stack.migration = Some("alembic upgrade head".into());
    } else if directory.has("migrations/alembic.ini") {
        stack.migration = Some("flask db upgrade".into());
    }
    let stack = stack.with("version", python).with("install", install);
    with_built_assets(django::extend(directory, stack), directory).map(Some)
}

/// Returns the lines that install the dependencies in `file` and `server`, and copy the source.
fn install_lines(directory: &Directory, file: &str, server: Option<&str>, bounds: &str) -> String {
    let inputs = inputs(directory, file);
    let mut project = String::new();
    let rest = match (file, directory.first_existing(&["uv.lock", "poetry.lock"])) {
        _ if file.ends_with(".txt") => &format!("-r {file}{bounds}"),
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
    if file.ends_with(".txt") {
        return requirement_inputs(directory, file);
    }
    let text = directory.text(file);
    let names_files = r"\b(path|file|dynamic|find-links)\s*=|file:|\bworkspace\b|\{root:";
    without_match(file, &text, names_files)?;
    let optional = match file {
        "Pipfile" => &["Pipfile.lock"][..],
        _ => &["uv.lock", "uv.toml", "poetry.lock", "poetry.toml"],
    };
    Ok(copy(directory, file, optional))
}

/// Returns the `COPY` lines for a requirements file and the files that it includes.
fn requirement_inputs(directory: &Directory, first: &str) -> Result<String, String> {
    let names_files = r"^(-e|--editable)[ =]*[\w./-]+(\[|\s|$)|^(-f|--find-links)|^[./]|^\w[\w.-]*/|file:|@ *[./]|^[\w.+-]+\.(whl|zip|tar\.gz)";
    let (mut files, mut lines) = (vec![first.to_owned()], Vec::new());
    while let Some(file) = files.get(lines.len()).cloned() {
        let text = is_plain_path(&file)
            .then(|| directory.has(&file).then(|| directory.text(&file)))
            .flatten();
        let text = text.filter(|_| files.len() <= MAX_REQUIREMENT_FILES);
        let text = text.ok_or_else(|| format!("the included file {file:?}"))?;
        without_match(&file, &text, names_files)?;
        let parent = parent(&file);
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
