//! Detects a Python app and its web framework.

use super::{
    directory::Directory,
    stack::{Stack, generated, version},
};
use crate::failure::Result;

pub(super) fn detect(directory: &Directory) -> Result<Option<Stack>> {
    let Some(file) = directory.first(&["requirements.txt", "pyproject.toml"]) else {
        return Ok(None);
    };
    let dependencies = directory.read(file)?.unwrap_or_default().to_lowercase();
    let needs = |package: &str| {
        let lines = dependencies
            .lines()
            .filter(|line| !line.trim_start().starts_with('#'));
        let mut words = lines.flat_map(|line| line.split(|c: char| !c.is_alphanumeric()));
        words.any(|word| word == package)
    };
    let wanted = directory
        .read(".python-version")?
        .or(directory.read("runtime.txt")?);
    let wanted = wanted.and_then(|text| version(&text, 2));
    let python = wanted.as_deref().unwrap_or("3.12");

    let has_wsgi = |name: &&String| directory.has(&format!("{name}/wsgi.py"));
    let django = directory.children.iter().find(has_wsgi);
    let main = directory.first(&["app.py", "main.py", "server.py"]);
    let module = main.map(|main| main.trim_end_matches(".py"));
    // gunicorn listens on $PORT by itself.
    let (server, command) = match (django, module) {
        (Some(project), _) => (Some("gunicorn"), Ok(format!("gunicorn {project}.wsgi"))),
        (None, Some(module)) if needs("fastapi") => (
            Some("uvicorn"),
            Ok(format!("uvicorn {module}:app --port $PORT")),
        ),
        (None, Some(module)) if needs("flask") => {
            (Some("gunicorn"), Ok(format!("gunicorn {module}:app")))
        }
        (None, Some(module)) => (None, Ok(format!("python3 {module}.py"))),
        (None, None) => (None, Err("there is no app.py, main.py or server.py")),
    };
    let mut install = match file {
        "requirements.txt" => "RUN pip install --no-cache-dir -r requirements.txt".to_owned(),
        _ => "RUN pip install --no-cache-dir uv && uv pip install --system -r pyproject.toml"
            .to_owned(),
    };
    if let Some(server) = server.filter(|server| !needs(server)) {
        install = format!("{install} {server}");
    }
    Ok(Some(Stack {
        finding: format!("{file}: Python {python}"),
        dockerfile: generated(&[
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
