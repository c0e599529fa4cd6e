//! Finds the port of a server that does not take it from `$PORT`.

use std::collections::BTreeMap;

use super::{
    directory::Directory,
    patterns::{capture, regex},
};

const IN_COMMAND: &str =
    r"(?:\s(?:-[lp]|--port|--server\.port)[ =]|\bPORT=|\s(?:-b|--bind)[ =][\w.]*:)([0-9]{2,5})\b";
/// Gin reads the variable if `Run` has no argument.
const READS_VARIABLE: &str = r#"env\.PORT\b|["'`]\$?PORT["'`,]|\bPORT\b[^;]{0,200}\} *= *process\.env|gin-gonic/gin"(?s:.*)\.Run\(\)"#;
/// The ways to listen on a number, which is the only group of each.
const IN_CODE: [&str; 6] = [
    r"\.(?:listen|start)\(\s*([0-9]{2,5})\s*[,)]",
    r#"(?:(?:ListenAndServe|Listen|Run|Start|UseUrls|bind)\((?:"tcp",)?|\bAddr:)\s*"[\w.:/*+\[\]]*:([0-9]{2,5})""#,
    r#"(?:bind|from|run|Server)\(\((?:"[\w.]*"|'[\w.]*'|\[[0-9, ]+\]), *([0-9]{2,5})\)"#,
    r#""(?:0\.0\.0\.0|127\.0\.0\.1):([0-9]{2,5})"\s*\.parse"#,
    r"\b(?:embeddedServer|launch|listen|run|run_app|run_server|serve)\([^)]*port\s*[=:]\s*([0-9]{2,5})\b",
    r#"(?i)\bport(?: *: *\w+)? *:?= *["']?:?([0-9]{2,5})\b(?s:.*)listen\w*\([^)]*\bport\b"#,
];
/// The key or its section must name the server, because databases have ports too.
const IN_SETTINGS: &str = r#"(?mi-u)^(?:[ \t"]*(?:app|http|server)[._]?|\[?(?:app|http|server)[\]:]\s*\n(?:[ \t]*\w+ *[:=] *[!-~][ -~]*\r?\n){0,4}?[ \t]*)port"? *[:=] *"?:?([0-9]{2,5})\b"#;

pub(super) fn in_command(command: &str) -> Option<u16> {
    parse(capture(IN_COMMAND, command)?)
}

/// Returns the port in the files with these extensions, or `None` if they read `$PORT`. The error
/// is a warning.
pub(super) fn in_code(
    directory: &Directory,
    extensions: &'static str,
) -> Result<Option<u16>, String> {
    let (reads_variable, listens) = (regex(READS_VARIABLE), IN_CODE.map(regex));
    let mut ports = BTreeMap::new();
    for path in directory.code(extensions) {
        let text = directory.text(path);
        if reads_variable.is_match(&text) {
            return Ok(None);
        }
        let found = listens.iter().flat_map(|it| it.captures_iter(&text));
        ports.extend(found.filter_map(|it| Some((parse(&it[1])?, path))));
    }
    if ports.is_empty() {
        let setting = regex(IN_SETTINGS);
        let files = directory.code("conf ini json toml yaml yml");
        for path in files.filter(|it| it.contains("conf")) {
            let text = directory.text(path);
            let port = setting.captures(&text).and_then(|it| parse(&it[1]));
            ports.extend(port.map(|it| (it, path)));
        }
    }
    let problem = match Vec::from_iter(ports)[..] {
        [(port, _)] => return Ok(Some(port)),
        [] => "the code does not seem to read $PORT".to_owned(),
        [(first, a), (second, b), ..] => format!("{a} listens on {first}, and {b} on {second}"),
    };
    Err(format!(
        "{problem}; check that port in the fleet.yml of fleet init is that of the web server"
    ))
}

fn parse(number: &str) -> Option<u16> {
    number.parse().ok().filter(|port| *port > 0)
}
