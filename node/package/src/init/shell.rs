//! Turns a shell line into the `command` of a manifest.

/// Shell keywords and builtins, which cannot follow `exec`, and the empty command.
const SHELL_WORDS: [&str; 12] = [
    "", "!", ".", "}", "cd", "done", "esac", "eval", "exec", "exit", "fi", "source",
];

/// Returns the YAML list that runs a line in a shell.
pub(super) fn command(line: &str) -> String {
    format!("[sh, -c, {}]", serde_json::Value::from(with_exec(line)))
}

/// Inserts `exec` before the last command. It is then the main process, which gets all signals and
/// whose exit status is reported.
fn with_exec(line: &str) -> String {
    let Some(start) = last_command(line) else {
        return line.to_owned();
    };
    let last = line[start..].trim_start();
    let before = &line[..line.len() - last.len()];
    let prefix = match last.split_whitespace().next().unwrap_or_default() {
        word if SHELL_WORDS.contains(&word) => "",
        word if word.contains('=') => "exec env ",
        _ => "exec ",
    };
    format!("{before}{prefix}{last}")
}

/// Returns where the last command of a list with `;` and `&&` starts. Returns `None` for a line with
/// other operators, such as a pipe.
fn last_command(line: &str) -> Option<usize> {
    let (mut start, mut quote, mut previous) = (0, None, ' ');
    let mut characters = line.char_indices().peekable();
    while let Some((index, character)) = characters.next() {
        match (quote, character) {
            (None | Some('"'), '\\') => _ = characters.next(),
            (Some(open), _) if open == character => quote = None,
            (Some(_), _) => {}
            (None, '\'' | '"' | '`') => quote = Some(character),
            (None, ';') => start = index + 1,
            (None, '&') if matches!(previous, '<' | '>') => {}
            (None, '&') => start = characters.next_if(|(_, next)| *next == '&')?.0 + 1,
            (None, '|' | '(' | '\n') => return None,
            (None, _) => {}
        }
        previous = character;
    }
    Some(start)
}

#[cfg(test)]
mod tests {
    use super::with_exec;

    #[test]
    fn the_last_command_replaces_the_shell() {
        for expected in [
            "exec gunicorn \"app:create_app()\" --name 'a; b | c'",
            "exec sidekiq 2>&1",
            "cd src && migrate; exec serve a\\;b",
            "cd src && exec env A=1 serve",
        ] {
            let line = expected.replace("exec env ", "").replace("exec ", "");
            assert_eq!(with_exec(&line), expected);
        }
        for line in [
            "a | b",
            "a & b",
            "a || b",
            "a;",
            "(a; b)",
            "a && exec b",
            "while a; do b; done",
            "{ a; b; }",
        ] {
            assert_eq!(with_exec(line), line);
        }
    }
}
