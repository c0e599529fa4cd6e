//! Turns `.crontab-admin` and `.crontab-fe` into timers (docs/reference/jobs.md). An entry of
//! the first file runs as one process of the service `admin`. An entry of the second runs on each
//! node that has the service `fe`. See [`service`] for apps without these services.

use std::collections::BTreeMap;

use fleet_model::{
    ids::{ServiceName, TimerName},
    manifest::{Concurrency, MAX_TIMERS, Manifest, Parallelism, Run, Schedule, Timer},
};

use crate::text::decode_lossy;

/// The command with which crontabs for Anchor Fleet, fleet's predecessor, check that their release
/// is active. It is replaced by `true`, because only the timers of the active release run.
const ACTIVE_CHECKS: [&str; 2] = [
    "/usr/local/bin/is-fleet-node-active",
    "is-fleet-node-active",
];
/// The directories in which Anchor Fleet installed the code.
const CODE_PATHS: [&str; 2] = ["/home/deploy/app/public", "/home/deploy/.fleet-webroot"];
/// The size limit for all variables of a crontab. Each timer stores a copy of the assignments
/// before it.
const MAX_VARIABLE_BYTES: usize = 4096;
const MAX_WARNINGS: usize = 10;

/// Adds a timer for each entry of the crontab `file`, and returns warnings about invalid lines.
/// They are not errors, because fleet 0.1.0 deployed such sources.
#[must_use]
pub fn add_crontab(manifest: &mut Manifest, file: &str, bytes: &[u8]) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut reader = Reader {
        manifest,
        name: file.trim_start_matches('.'),
        entries: 0,
        variables: BTreeMap::new(),
    };
    // Comments may be in any encoding. Any other line with an invalid byte gets a warning.
    for (line, text) in (1..).zip(decode_lossy(bytes).lines()) {
        let Err(problem) = reader.line(text.trim()) else {
            continue;
        };
        // Stop at an invalid assignment, because later entries could run at the wrong time or on
        // the wrong data without it. Also stop after too many warnings.
        if assignment(text.trim()).is_some() || warnings.len() == MAX_WARNINGS {
            warnings.push(format!(
                "{file}: line {line} and all later lines are ignored: {problem}"
            ));
            break;
        }
        warnings.push(format!("{file}: line {line} is ignored: {problem}"));
    }
    warnings
}

struct Reader<'a> {
    manifest: &'a mut Manifest,
    /// The file name without its dot. The timers are named `<name>-1`, `<name>-2`, and so on.
    name: &'a str,
    entries: usize,
    variables: BTreeMap<String, String>,
}

impl Reader<'_> {
    fn line(&mut self, line: &str) -> Result<(), String> {
        if line.is_empty() || line.starts_with('#') {
            Ok(())
        } else if line.contains(['\0', char::REPLACEMENT_CHARACTER]) {
            Err("the line is not UTF-8 text".to_owned())
        } else if let Some((name, value)) = assignment(line) {
            self.set(name, value)
        } else {
            self.entry(line)
        }
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        if name == "CRON_TZ"
            && let Err(error) = Schedule::parse(&Schedule::text_in_zone("@daily", Some(value)))
        {
            return Err(format!("CRON_TZ {error}"));
        }
        self.variables.insert(name.to_owned(), value.to_owned());
        let sizes = self.variables.iter().map(|(k, v)| k.len() + v.len());
        if sizes.sum::<usize>() > MAX_VARIABLE_BYTES {
            return Err(format!(
                "the variables exceed {MAX_VARIABLE_BYTES} bytes; use fleet env set"
            ));
        }
        Ok(())
    }

    fn entry(&mut self, line: &str) -> Result<(), String> {
        let (schedule, rest) = schedule(line)?;
        let zone = self.variables.get("CRON_TZ").map(String::as_str);
        let schedule = Schedule::unchecked(Schedule::text_in_zone(schedule.as_str(), zone));
        // Some of Anchor Fleet's examples have the user column of /etc/cron.d.
        let command = match first_word(rest) {
            ("", _) => return Err("the entry has no command".to_owned()),
            ("deploy", command) if !command.is_empty() => command,
            _ => rest,
        };
        let (preferred, parallelism) = match self.name {
            "crontab-fe" => ("fe", Parallelism::EachNode),
            _ => ("admin", Parallelism::Count(1)),
        };
        let shell = self
            .variables
            .get("SHELL")
            .map_or("/bin/sh", String::as_str);
        let timer = Timer {
            schedule,
            command: shell_command(command, shell),
            expand_variables: false,
            service: service(self.manifest, preferred).ok_or("the manifest has no service")?,
            concurrency: Concurrency::Allow,
            parallelism,
            variables: self.variables.clone(),
        };
        self.entries += 1;
        let name = TimerName::parse(&format!("{}-{}", self.name, self.entries))
            .map_err(|error| error.to_string())?;
        if self.manifest.timers.len() == MAX_TIMERS {
            return Err(format!("an app can have at most {MAX_TIMERS} timers"));
        }
        if self.manifest.timers.contains_key(&name) {
            return Err(format!("the manifest also has a timer {name}; rename it"));
        }
        self.manifest.timers.insert(name, timer);
        Ok(())
    }
}

fn assignment(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.split_once('=')?;
    let (name, value) = (name.trim_end(), value.trim_start());
    let valid = name.starts_with(|c: char| !c.is_ascii_digit())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    let unquoted = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
    valid.then(|| (name, unquoted('"').or(unquoted('\'')).unwrap_or(value)))
}

fn first_word(text: &str) -> (&str, &str) {
    let (word, rest) = text.split_once([' ', '\t']).unwrap_or((text, ""));
    (word, rest.trim_start())
}

/// Returns the schedule of an entry and the rest of the line.
fn schedule(mut line: &str) -> Result<(Schedule, &str), String> {
    let mut fields = Vec::new();
    for _ in 0..if line.starts_with('@') { 1 } else { 5 } {
        let (field, rest) = first_word(line);
        fields.push(field.to_owned());
        line = rest;
    }
    // cron requires both day fields to match if one starts with `*`. fleet's schedules, like those
    // of Kubernetes, do not, so request that behaviour with a `+` before the weekday.
    if let [_, _, day, _, weekday] = &mut fields[..]
        && (day != "*" && weekday != "*")
        && (day.starts_with('*') || weekday.starts_with('*'))
    {
        weekday.insert(0, '+');
    }
    match Schedule::parse(&fields.join(" ")) {
        Ok(schedule) => Ok((schedule, line)),
        Err(error) => Err(format!("schedule {error}")),
    }
}

/// Chooses the service that runs the timers: `preferred`, else `www`, else `web`, else the first
/// one with a port, else the first one.
fn service(manifest: &Manifest, preferred: &str) -> Option<ServiceName> {
    let best = manifest.services.iter().min_by_key(|(name, service)| {
        let differs = [preferred, "www", "web"].map(|known| name.as_str() != known);
        (differs, service.port.is_none())
    });
    best.map(|(name, _)| name.clone())
}

/// Returns a shell command that treats `%` as cron does, with [`ACTIVE_CHECKS`] and [`CODE_PATHS`]
/// replaced.
fn shell_command(command: &str, shell: &str) -> Run {
    // `%` separates the command and the lines of its input. NUL stands in for an escaped `%`, which
    // is safe because an entry cannot contain NUL.
    let command = command.replace("\\%", "\0");
    let mut parts = command.split('%').map(|part| part.replace('\0', "%"));
    let mut line = parts.next().unwrap_or_default();
    let input: Vec<String> = parts.collect();

    for check in ACTIVE_CHECKS {
        line = replace_path(&line, check, "true");
    }
    let with_code_dir = CODE_PATHS.iter().fold(line.clone(), |line, path| {
        replace_path(&line, path, "$CODE_DIR")
    });
    if with_code_dir != line {
        // Exported for nested shells, as in `flock -c '...'`.
        line = format!("export CODE_DIR=\"$PWD\"; {with_code_dir}");
    }
    if !input.is_empty() {
        let input = input.join("\n");
        let input = quote(input.strip_suffix('\n').unwrap_or(&input));
        line = format!("printf '%s\\n' {input} | eval {}", quote(&line));
    }
    Run::Argv(vec![shell.to_owned(), "-c".to_owned(), line])
}

/// Replaces `path` where it is a whole path or its leading directories.
fn replace_path(line: &str, path: &str, replacement: &str) -> String {
    let in_name = |c: char| c.is_alphanumeric() || "._-".contains(c);
    let mut result = line.to_owned();
    for (start, _) in line.rmatch_indices(path) {
        let end = start + path.len();
        if !line[..start].ends_with(|c| in_name(c) || c == '/') && !line[end..].starts_with(in_name)
        {
            result.replace_range(start..end, replacement);
        }
    }
    result
}

fn quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}
