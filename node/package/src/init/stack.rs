//! The result of detecting the language of an app.

/// How an app is built and started.
pub(super) struct Stack {
    /// Tells the user what was detected from which file, such as `Gemfile: Ruby 3`.
    pub(super) finding: String,
    /// The generated Dockerfile, or `None` if the app has its own.
    pub(super) dockerfile: Option<String>,
    /// The shell line that starts the web server, or `None` for the command of the image. The error
    /// names what is missing to determine the command.
    pub(super) command: std::result::Result<Option<String>, &'static str>,
    pub(super) port: u16,
}

/// Returns a Dockerfile with a note about its origin.
pub(super) fn generate_dockerfile(lines: &[&str]) -> Option<String> {
    let lines = lines.iter().filter(|line| !line.is_empty());
    let text: String = lines.map(|line| format!("{line}\n")).collect();
    Some(format!(
        "# Written by `fleet init`. Change it as needed.\n{text}"
    ))
}

/// Returns the first `parts` numbers of the version in a text such as `python-3.12.4` or `>=20.1`.
pub(super) fn parse_version(text: &str, parts: usize) -> Option<String> {
    let rest = &text[text.find(|c: char| c.is_ascii_digit())?..];
    let version = rest
        .split(|c: char| !c.is_ascii_digit() && c != '.')
        .next()?;
    let numbers = version.split('.').take_while(|number| !number.is_empty());
    Some(Vec::from_iter(numbers.take(parts)).join("."))
}
