//! The state of one command: its flags, its console and its connection.

use std::path::Path;
use std::sync::{Arc, OnceLock};

use fleet_proto::v1::apps_client::AppsClient;
use fleet_proto::v1::builds_client::BuildsClient;
use fleet_proto::v1::{
    App, Build, CreateBuildRequest, CreateBuildResponse, GetAppRequest, GetBuildRequest,
    ListBuildsRequest, ListBuildsResponse,
};

use crate::app_name;
use crate::args::{Globals, LogTime};
use crate::connection::{Connection, Method, Target};
use crate::context;
use crate::daemon::Daemon;
use crate::exit::Exit;
use crate::failure::{Failure, Result};
use crate::grammar::is_app_name;
use crate::invocation::Invocation;
use crate::output::Console;

pub(crate) struct Session {
    pub(crate) globals: Globals,
    pub(crate) console: Console,
    pub(crate) invocation: Invocation,
    /// The connection, and the addresses and credentials from which it was created.
    connected: Option<(Arc<Connection>, Target)>,
    /// Further addresses of the cluster that this command has reached, for the context.
    pub(crate) reached_addresses: Vec<String>,
    /// The key `app` of the manifest, which is read on first use.
    manifest_app: OnceLock<Result<Option<String>>>,
}

impl Session {
    pub(crate) fn new(globals: Globals, console: Console, invocation: Invocation) -> Self {
        Self {
            globals,
            console,
            invocation,
            connected: None,
            reached_addresses: Vec::new(),
            manifest_app: OnceLock::new(),
        }
    }

    /// Resolves the value of `--since` or `--until`, and prints how an ambiguous one was read.
    pub(crate) fn instant(&mut self, time: LogTime) -> fleet_proto::v1::Instant {
        let instant = time.instant(self.invocation.now_ms);
        if let LogTime::AmbiguousAgo(_) = time {
            let at = crate::output::Time(Some(instant)).to_the_second();
            self.console.warn(format!(
                "HH:MM:SS is read as an age, which gives {at}; a time of day needs its date"
            ));
        }
        instant
    }

    /// Returns the connection to the cluster, which is created on first use.
    pub(crate) async fn connection(&mut self) -> Result<Arc<Connection>> {
        if let Some((connection, _)) = &self.connected {
            return Ok(connection.clone());
        }
        // `rack` is the name of a context: the saved addresses and credentials of a cluster.
        let target = context::resolve(&self.invocation, self.globals.rack.as_deref()).await?;
        let connection = self.connect_to(target.clone())?;
        if target.token.is_empty()
            && let Some(token) = Box::pin(crate::ci::sign_in(&self.invocation, &connection))
                .await
                .inspect_err(|_| self.connected = None)?
        {
            return self.connect_to(Target { token, ..target });
        }
        Ok(connection)
    }

    /// Ends the command. If it has used a context, brings that up to date, or adds to its `result` how
    /// to sign in again.
    pub(crate) async fn finish(&self, result: Result) -> Result {
        let Some((connection, target)) =
            self.connected.as_ref().filter(|it| it.1.context.is_some())
        else {
            return result;
        };
        match result {
            Err(failure) if failure.reason == "UNAUTHENTICATED" => {
                let hints = failure
                    .hint
                    .as_deref()
                    .into_iter()
                    .chain([context::LOGIN_OVER_SSH]);
                let hint = Vec::from_iter(hints).join("; ");
                return Err(failure.hint(hint));
            }
            // `--stale` is for a cluster without a quorum, which would not answer.
            _ if self.globals.stale => {}
            _ => {
                context::refresh(
                    &self.invocation,
                    connection,
                    target,
                    &self.reached_addresses,
                )
                .await
            }
        }
        result
    }

    /// The token of the connection.
    pub(crate) fn token(&self) -> Option<&str> {
        self.connected
            .as_ref()
            .map(|(_, target)| target.token.as_str())
    }

    /// Like [`Self::write`], for a call in which the cluster waits for other servers.
    pub(crate) async fn write_slowly<C, Q: Clone, A>(
        &mut self,
        method: impl Method<C, Q, A>,
        request: Q,
    ) -> Result<A> {
        let connection = self.connection().await?;
        connection.establish().await?;
        connection
            .with_extra_time(std::time::Duration::from_secs(30))
            .write(method, request)
            .await
    }

    /// The node reads the whole archive for this call, and each retry would start again. A dead
    /// connection is noticed by its keepalive.
    pub(crate) async fn create_build(
        &mut self,
        request: CreateBuildRequest,
    ) -> Result<CreateBuildResponse> {
        let connection = self.connection().await?;
        connection
            .with_slow_responses(std::time::Duration::from_mins(10))
            .await
            .write(BuildsClient::create, request)
            .await
    }

    /// Reads with the secrets if the user's role allows that, and otherwise warns and reads without.
    pub(crate) async fn read_revealing<C, Q: Clone, A>(
        &mut self,
        method: impl Method<C, Q, A> + Copy,
        request: impl Fn(Option<bool>) -> Q,
    ) -> Result<A> {
        match self.read(method, request(Some(true))).await {
            Err(refusal) if refusal.reason == "PERMISSION_DENIED" => {
                let response = self.read(method, request(Some(false))).await?;
                self.console
                    .warn(format!("the values are hidden: {refusal}"));
                Ok(response)
            }
            response => response,
        }
    }

    /// Reads a password from standard input, without an echo on a terminal.
    pub(crate) fn read_secret(&mut self, what: &str, usage: &str) -> Result<String> {
        let text = match self.console.stdin_is_terminal {
            true => self.console.read_hidden(&format!("{what}: "))?,
            false => self.console.read_all()?,
        };
        // Spaces can be part of a password.
        match text.trim_end_matches(['\r', '\n']) {
            "" => Err(
                Failure::usage(format!("no {} on standard input", what.to_lowercase())).hint(usage),
            ),
            secret => Ok(secret.to_owned()),
        }
    }

    /// Sends all further calls to `target`, whichever cluster the context selects.
    pub(crate) fn connect_to(&mut self, target: Target) -> Result<Arc<Connection>> {
        let user = crate::user::name(&self.invocation);
        let connection = Arc::new(Connection::new(&target, &user, self.globals.timeout)?);
        self.connected = Some((connection.clone(), target));
        Ok(connection)
    }

    /// Sends a query. See [`Connection::read`].
    pub(crate) async fn read<C, Q: Clone, A>(
        &mut self,
        method: impl Method<C, Q, A>,
        request: Q,
    ) -> Result<A> {
        self.connection().await?.read(method, request).await
    }

    /// Sends a mutation. See [`Connection::write`].
    pub(crate) async fn write<C, Q: Clone, A>(
        &mut self,
        method: impl Method<C, Q, A>,
        request: Q,
    ) -> Result<A> {
        self.connection().await?.write(method, request).await
    }

    /// Prints the status text `step`, sends a mutation, and appends `OK` if it succeeds.
    pub(crate) async fn write_step<C, Q: Clone, A>(
        &mut self,
        step: &str,
        method: impl Method<C, Q, A>,
        request: Q,
    ) -> Result<A> {
        self.console.begin_step(step)?;
        let result = self.write(method, request).await;
        self.console.end_step(&result)?;
        result
    }

    /// Connects to the `fleetd` of this machine, which need not be in a cluster.
    pub(crate) async fn daemon(&self) -> Result<Daemon> {
        Daemon::connect(&self.invocation, self.globals.timeout).await
    }

    /// Reads a list page by page, up to `limit` rows. Prints a note if there are more.
    ///
    /// `request` receives the page size (0: the server's default) and the page token. `split`
    /// returns the rows of a response and the token of the next page.
    pub(crate) async fn pages<C, Q: Clone, A, T>(
        &mut self,
        method: impl Method<C, Q, A> + Copy,
        request: impl Fn(u32, String) -> Q,
        split: impl Fn(A) -> (Vec<T>, String),
        limit: Option<u32>,
    ) -> Result<Vec<T>> {
        let mut rows: Vec<T> = Vec::new();
        let mut token = String::new();
        loop {
            let received = u32::try_from(rows.len()).unwrap_or(u32::MAX);
            let page_size = limit.map_or(0, |limit| limit.saturating_sub(received));
            let (page, next) = split(self.read(method, request(page_size, token.clone())).await?);
            rows.extend(page);
            let is_full = limit.is_some_and(|limit| rows.len() >= limit as usize);
            // The last page has no token. A repeated token would cause an endless loop.
            if is_full || next.is_empty() || next == token {
                if let Some(limit) = limit.filter(|n| !next.is_empty() || rows.len() > *n as usize)
                {
                    self.console.note_limit(limit);
                }
                rows.truncate(limit.map_or(usize::MAX, |limit| limit as usize));
                return Ok(rows);
            }
            token = next;
        }
    }

    /// Returns the app of this command. The first of these applies: `-a`, FLEET_APP, `app` in the
    /// manifest, the app with the name of the working directory, the default app of the context. If
    /// the result is empty, the cluster uses its only app.
    pub(crate) async fn app(&mut self) -> Result<String> {
        if let Some(app) = self.explicit_app() {
            return Ok(app);
        }
        let named = self.manifest_app()?;
        self.connection().await?;
        if let Some(name) = named.clone().or_else(|| self.directory_name()) {
            match self.get_app(name.clone(), self.globals.stale).await {
                Ok(_) => return Ok(name),
                Err(failure) if failure.exit != Exit::NotFound => return Err(failure),
                Err(failure) if named.is_some() => {
                    let hint = format!(
                        "the manifest names it; run fleet apps create {name}, or change its key app"
                    );
                    return self
                        .only_app_for(&name)
                        .await
                        .ok_or_else(|| failure.hint(hint));
                }
                Err(_) => {}
            }
        }
        Ok(self.context_app())
    }

    /// Reads an app from the cluster. An empty name selects the only one.
    pub(crate) async fn get_app(&mut self, app: String, stale: bool) -> Result<App> {
        let response = self.read(AppsClient::get, GetAppRequest { app, stale });
        Ok(response.await?.app.unwrap_or_default())
    }

    /// Returns the only app, if it has no build or runs a manifest whose key `app` is `name`. That
    /// is the result of `fleet init` followed by `fleet apps create` with another name.
    async fn only_app_for(&mut self, name: &str) -> Option<String> {
        let only = self.get_app(String::new(), self.globals.stale);
        let app = only.await.ok()?.name;
        let current = self.current_build(&app).await.ok()?;
        let named = current.map(|build| app_name::in_manifest("fleet.yml", &build.manifest));
        named
            .is_none_or(|it| it.as_deref() == Some(name))
            .then_some(app)
    }

    /// Returns the newest build that an environment has loaded, or else the newest one, with its
    /// manifest.
    pub(crate) async fn current_build(&mut self, app: &str) -> Result<Option<Build>> {
        let request = |page_size, page_token| ListBuildsRequest {
            app: app.to_owned(),
            stale: false,
            page_size,
            page_token,
        };
        let split = |page: ListBuildsResponse| (page.builds, page.next_page_token);
        let builds = self.pages(BuildsClient::list, request, split, None);
        let rank = |it: &Build| (!it.loaded_in.is_empty(), it.created.map(|at| at.unix_ms));
        let Some(build) = builds.await?.into_iter().max_by_key(rank) else {
            return Ok(None);
        };
        let request = GetBuildRequest {
            app: app.to_owned(),
            build: build.id,
            stale: false,
        };
        Ok(self.read(BuildsClient::get, request).await?.build)
    }

    /// Returns the app from `-a`, FLEET_APP or the manifest.
    pub(crate) fn named_app(&self) -> Result<Option<String>> {
        self.explicit_app()
            .map_or_else(|| self.manifest_app(), |it| Ok(Some(it)))
    }

    /// Returns the key `app` of the source that this command uploads, or else of the `fleet.yml` in
    /// the working directory.
    pub(crate) fn manifest_app(&self) -> Result<Option<String>> {
        let read = || app_name::in_directory(&self.invocation.directory);
        self.manifest_app.get_or_init(read).clone()
    }

    /// Uses the key `app` of an uploaded manifest. Without that key, the `fleet.yml` of the working
    /// directory applies, unless the source is another `directory`.
    pub(crate) fn use_manifest(&mut self, path: &str, text: &str, directory: Option<&Path>) {
        let app = app_name::in_manifest(path, text);
        let working = self.invocation.directory.canonicalize().ok();
        if app.is_some() || directory.is_some_and(|path| path.canonicalize().ok() != working) {
            self.manifest_app = Ok(app).into();
        }
    }

    /// Returns the app of the connected context, or an empty string.
    pub(crate) fn context_app(&self) -> String {
        let target = self.connected.as_ref();
        let app = target.and_then(|(_, target)| target.app.clone());
        app.unwrap_or_default()
    }

    /// Returns the app from `-a` or FLEET_APP.
    pub(crate) fn explicit_app(&self) -> Option<String> {
        let variable = || self.invocation.variable("FLEET_APP").map(str::to_owned);
        self.globals.app.clone().or_else(variable)
    }

    /// Returns the name of the working directory if it is a valid app name.
    pub(crate) fn directory_name(&self) -> Option<String> {
        let name = self.invocation.directory.file_name()?.to_str()?;
        is_app_name(name).then(|| name.to_owned())
    }

    /// Returns the value of `-e`. An empty name selects the default environment, where the API
    /// allows that.
    pub(crate) fn environment(&self) -> String {
        self.globals.env.clone().unwrap_or_default()
    }

    /// Whether a person can answer a prompt.
    pub(crate) fn can_prompt(&self) -> bool {
        self.console.stdin_is_terminal && self.console.is_interactive()
    }

    /// Whether to ask a question that scripts do not get. With `--yes`, the command continues as it
    /// does in a script.
    pub(crate) fn may_ask(&self) -> bool {
        self.can_prompt() && !self.globals.no_confirm
    }

    /// Whether a person watches the output. Some CI systems give their jobs a terminal, but they set
    /// the variable `CI`.
    pub(crate) fn is_watched(&self) -> bool {
        let is_terminal = self.console.stdout_is_terminal && self.console.is_interactive();
        is_terminal && self.invocation.variable("CI").is_none()
    }

    /// Whether the command waits until its change is complete.
    pub(crate) fn waits(&self) -> bool {
        self.globals.wait || self.waits_unasked()
    }

    /// Whether the command waits only because a person watches it.
    pub(crate) fn waits_unasked(&self) -> bool {
        !self.globals.wait && !self.globals.no_wait && self.is_watched()
    }

    /// Makes the command wait in a script too, unless it has `--no-wait`.
    pub(crate) fn wait_by_default(&mut self) {
        self.globals.wait |= !self.globals.no_wait;
    }

    /// Prompts the user to type `name`, and fails on any other input.
    pub(crate) fn confirm(&mut self, name: &str, prompt: &str) -> Result {
        if self.console.is_json() {
            return Err(Failure::usage("-o json cannot prompt for confirmation").hint("add --yes"));
        }
        self.console.eprint(&format!("{prompt}: "));
        if self.console.read_line()?.trim() == name {
            return Ok(());
        }
        Err(Failure::new(
            Exit::Failed,
            "NOT_CONFIRMED",
            "not confirmed: nothing was done",
        )
        .hint("in scripts: --yes"))
    }
}
