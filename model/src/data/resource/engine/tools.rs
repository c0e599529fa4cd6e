//! The commands that run beside a server.

use std::collections::BTreeMap;

use super::Engine;

/// A command that runs beside the server, through `exec`. It exits with a non-zero status at the
/// first error, which it writes to stderr.
///
/// With an SQL engine, all tools but `Dump` and `Restore` take the name of a database as an
/// optional last argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tool {
    /// The interactive client. Without a terminal it executes stdin. The clients of Redis and
    /// Memcached continue after an error.
    Console,
    /// Executes the SQL on stdin.
    Sql,
    /// Writes one database to stdout, without owners and privileges.
    Export,
    /// Loads a dump from stdin, which can be compressed and from another server. With `--replace`
    /// as the first argument, it replaces the content of the database, unless the dump is unusable.
    Import,
    /// Writes all databases to stdout, without the generated credentials.
    Dump,
    /// Replaces all databases with the dump on stdin. It can be repeated after an interruption.
    Restore,
}

/// A command of `mariadb-standby.sh`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StandbyTool<'a> {
    /// Executes the worker's statements.
    Session,
    /// Succeeds once for a standby that waits for its data.
    BeginCopy,
    /// Writes the files of the primary to stdout. It has the account of the standby.
    SendCopy(&'a str),
    ReceiveCopy,
    /// It has the reason if the copy has failed, and is empty otherwise.
    EndCopy(&'a str),
}

impl Engine {
    /// Returns the arguments of a tool, or `None` if the engine lacks it.
    #[must_use]
    pub fn tool(self, tool: Tool) -> Option<Vec<String>> {
        let (action, available) = match tool {
            Tool::Console => ("console", true),
            Tool::Sql => ("sql", self.is_sql()),
            Tool::Export => ("export", self.keeps_data()),
            Tool::Import => ("import", self.keeps_data()),
            Tool::Dump => ("dump", self.keeps_data()),
            Tool::Restore => ("restore", self.keeps_data()),
        };
        available.then(|| self.call(action))
    }

    /// Returns the arguments that run the query of an external metric and print one number per line.
    #[must_use]
    pub fn metric_query(self, query: &str) -> Option<Vec<String>> {
        let run = match self {
            Self::Postgres | Self::Postgis => {
                r#"PGOPTIONS='-c default_transaction_read_only=on -c statement_timeout=5s' PGDATABASE=${FLEET_DATABASE:-app} batch --quiet --tuples-only --no-align --command="$1""#
            }
            Self::Mysql | Self::Mariadb => {
                r#"connect "$client" --batch --binary-mode --skip-column-names --database=app --execute="/*M! SET max_statement_time = 5 */; /*!50708 SET max_execution_time = 5000 */; START TRANSACTION READ ONLY; $1""#
            }
            Self::Redis | Self::Valkey => r#"printf '%s\n' "$1" | cli"#,
            Self::Memcached => return None,
        };
        let mut argv = self.call("");
        argv[2] = format!(r#"eval "$FLEET_SCRIPT"; {run}"#);
        argv.push(query.to_owned());
        Some(argv)
    }

    /// Returns the arguments that print `login` and `settings` for the fields of [`super::super::Damage`].
    #[must_use]
    pub fn inspection(self) -> Option<Vec<String>> {
        self.is_sql().then(|| self.call("inspect"))
    }

    /// Returns the arguments that delete all keys of Redis or Valkey.
    #[must_use]
    pub fn flush(self) -> Vec<String> {
        let mut argv = self.call("");
        argv[2] = r#"eval "$FLEET_SCRIPT"; expect OK FLUSHALL ASYNC"#.to_owned();
        argv
    }

    #[must_use]
    pub fn standby_tool(tool: StandbyTool<'_>) -> Vec<String> {
        let (action, argument) = match tool {
            StandbyTool::Session => ("session", None),
            StandbyTool::BeginCopy => ("begin_copy", None),
            StandbyTool::SendCopy(account) => ("send_copy", Some(account)),
            StandbyTool::ReceiveCopy => ("receive_copy", None),
            StandbyTool::EndCopy(failure) => ("end_copy", Some(failure)),
        };
        let mut argv = Self::Mariadb.call(action);
        argv.extend(argument.map(str::to_owned));
        argv
    }

    /// Returns the arguments that run the function `do_ACTION` of the script.
    pub(super) fn call(self, action: &str) -> Vec<String> {
        // The Alpine images of Redis and Memcached have no bash.
        let shell = if self.is_sql() { "bash" } else { "sh" };

        // A server that fleet 0.2.0 has started can still be running. Its own tools have no adapter, and can
        // delete data for an unusable input.
        let guard = if action == "import" && self.is_sql() {
            r#"set -u; : "$FLEET_ADAPTER"; "#
        } else {
            ""
        };
        let line = format!(r#"{guard}eval "$FLEET_SCRIPT"; do_{action} "$@""#);
        vec![shell.into(), "-c".into(), line, self.name().into()]
    }
}

/// If `argv` calls a tool, returns the variables with which it runs the code of this version. The
/// server's own are from the version that started it.
#[must_use]
pub fn current_tools(argv: &[String]) -> Option<BTreeMap<String, String>> {
    let engine = Engine::named(argv.get(3)?)?;
    argv[2].contains("$FLEET_SCRIPT").then(|| engine.code())
}

/// Returns the arguments that run the function `do_ACTION` of `postgres-archive.sh`.
#[must_use]
pub fn archive_tool(action: &str, arguments: &[&str]) -> Vec<String> {
    let script = include_str!("postgres-archive.sh");
    let line = format!("eval \"$FLEET_SCRIPT\"\n{script}do_{action} \"$@\"");
    ["bash", "-c", &line, "postgres"]
        .iter()
        .chain(arguments)
        .map(ToString::to_string)
        .collect()
}
