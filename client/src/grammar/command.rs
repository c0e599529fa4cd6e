//! Separates fleet's words from the remote command in `exec` and `run`.

use super::flags::needs_next_word;
use super::words::is_app_name;

/// Options that belong to fleet when they end the line, as in `exec web bash -a shop`.
const TRAILING_OPTIONS: &[&str] = &["-a", "--app", "-e", "--env", "-r", "--rack"];
const TRAILING_RUN_OPTIONS: &[&str] = &[
    "--release",
    "--timeout",
    "--cpu",
    "--cpu-limit",
    "--memory",
    "--memory-limit",
    "--node-labels",
];
const TRAILING_RUN_SWITCHES: &[&str] = &[
    "--detach",
    "--entrypoint",
    "--entrypoint=true",
    "--entrypoint=false",
];

/// Inserts `--` before the remote command, unless the user did, and moves fleet's options from the
/// end of the line to before the `--`. Lines of other commands are unchanged.
pub(super) fn separate(argv: &[String]) -> Vec<String> {
    let Some((noun, start)) = find_command(argv) else {
        return argv.to_vec();
    };
    // A short option may also be one of the remote command, as in `ls -a /tmp`. It is taken as
    // fleet's only if its value has the form of an app name.
    let is_option = |flag: &str, value: &str| {
        (TRAILING_OPTIONS.contains(&flag) && (flag.starts_with("--") || is_app_name(value)))
            || (noun == "run" && TRAILING_RUN_OPTIONS.contains(&flag))
    };
    let mut end = argv.len();
    loop {
        end -= match &argv[start + 1..end] {
            [.., last] if noun == "run" && TRAILING_RUN_SWITCHES.contains(&last.as_str()) => 1,
            [.., last] if last.split_once('=').is_some_and(|(f, v)| is_option(f, v)) => 1,
            [.., flag, value] if is_option(flag, value) => 2,
            _ => break,
        };
    }
    [
        &argv[..start],
        &argv[end..],
        &["--".to_owned()],
        &argv[start..end],
    ]
    .concat()
}

/// Returns `exec` or `run`, and the index at which the remote command starts: the third positional,
/// as in `exec web bash`. Returns `None` for other commands, or if `--` comes first.
fn find_command(argv: &[String]) -> Option<(&str, usize)> {
    let mut words = argv.iter().take_while(|word| *word != "--").enumerate();
    let mut positional = || {
        loop {
            let (index, word) = words.next()?;
            if !word.starts_with('-') {
                return Some((word.as_str(), index));
            }
            if needs_next_word(word) {
                words.next();
            }
        }
    };
    let (noun, _) = positional().filter(|(noun, _)| matches!(*noun, "exec" | "run"))?;
    positional()?;
    Some((noun, positional()?.1))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_remote_command_is_separated_from_fleets_options() {
        for (typed, expected) in [
            ("exec web-3 bash", "exec web-3 -- bash"),
            ("exec web -a shop", "exec web -a shop"),
            (
                "exec web bash -a shop --env=qa",
                "exec web -a shop --env=qa -- bash",
            ),
            ("-a exec exec -t web ls -a", "-a exec exec -t web -- ls -a"),
            ("exec web ls -a /tmp", "exec web -- ls -a /tmp"),
            (
                "exec web grep -w -e a b --help",
                "exec web -- grep -w -e a b --help",
            ),
            ("exec web git log -- a", "exec web -- git log -- a"),
            ("exec web -- ls -a log", "exec web -- ls -a log"),
            ("exec web get --timeout 5", "exec web -- get --timeout 5"),
            (
                "run web job --cpu 5 --detach",
                "run web --cpu 5 --detach -- job",
            ),
            ("env run load a", "env run load a"),
        ] {
            let words: Vec<_> = typed.split(' ').map(str::to_owned).collect();
            assert_eq!(super::separate(&words).join(" "), expected);
        }
    }
}
