//! The state of one command: its flags, its console and its connection.

use std::future::Future;
use std::sync::Arc;

use fleet_proto::v1::GetAppRequest;
use fleet_proto::v1::apps_client::AppsClient;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use crate::args::Globals;
use crate::connection::{Connection, Target};
use crate::context;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::grammar::is_app_name;
use crate::output::Console;
use crate::surroundings::Surroundings;

pub(crate) struct Session {
    pub(crate) globals: Globals,
    pub(crate) console: Console,
    pub(crate) surroundings: Surroundings,
    connected: Option<(Arc<Connection>, Target)>,
}

impl Session {
    pub(crate) fn new(globals: Globals, console: Console, surroundings: Surroundings) -> Self {
        Self {
            globals,
            console,
            surroundings,
            connected: None,
        }
    }

    /// Returns the connection to the cluster, which is created on first use.
    pub(crate) async fn connection(&mut self) -> Result<Arc<Connection>, Failure> {
        if let Some((connection, _)) = &self.connected {
            return Ok(connection.clone());
        }
        let target = context::resolve(&self.surroundings, self.globals.rack.as_deref()).await?;
        let user = crate::user::name(&self.surroundings);
        let connection = Arc::new(Connection::new(&target, &user, self.globals.timeout)?);
        self.connected = Some((connection.clone(), target));
        Ok(connection)
    }

    /// Sends a query. See [`Connection::read`].
    pub(crate) async fn read<Q, A, F, R>(&mut self, question: Q, send: F) -> Result<A, Failure>
    where
        Q: Clone,
        F: Fn(Channel, Request<Q>) -> R,
        R: Future<Output = Result<Response<A>, Status>>,
    {
        self.connection().await?.read(question, send).await
    }

    /// Sends a mutation. See [`Connection::write`].
    pub(crate) async fn write<Q, A, F, R>(&mut self, command: Q, send: F) -> Result<A, Failure>
    where
        Q: Clone,
        F: Fn(Channel, Request<Q>) -> R,
        R: Future<Output = Result<Response<A>, Status>>,
    {
        self.connection().await?.write(command, send).await
    }

    /// Reads a list page by page, up to `limit` rows.
    ///
    /// `request` receives the page size (0: the server's default) and the page token. `split`
    /// returns the rows of a response and the token of the next page.
    pub(crate) async fn pages<Q, A, T, F, R>(
        &mut self,
        most: Option<u32>,
        question: impl Fn(u32, String) -> Q,
        send: F,
        open: impl Fn(A) -> (Vec<T>, String),
    ) -> Result<Vec<T>, Failure>
    where
        Q: Clone,
        F: Fn(Channel, Request<Q>) -> R,
        R: Future<Output = Result<Response<A>, Status>>,
    {
        let connection = self.connection().await?;
        let mut rows: Vec<T> = Vec::new();
        let mut token = String::new();
        loop {
            let there = u32::try_from(rows.len()).unwrap_or(u32::MAX);
            let wanted = most.map_or(0, |most| most - there.min(most));
            let answer = connection.read(question(wanted, token.clone()), &send);
            let (page, next) = open(answer.await?);
            rows.extend(page);
            let full = most.is_some_and(|most| rows.len() >= most as usize);
            // The last page has no token. A repeated token would cause an endless loop.
            if full || next.is_empty() || next == token {
                rows.truncate(most.map_or(usize::MAX, |most| most as usize));
                return Ok(rows);
            }
            token = next;
        }
    }

    /// Returns the app of this command: `-a`, FLEET_APP, the app with the name of the working
    /// directory, or the app of the context. If the result is empty, the cluster uses its only app.
    pub(crate) async fn app(&mut self) -> Result<String, Failure> {
        if let Some(app) = self.explicit_app() {
            return Ok(app);
        }
        let connection = self.connection().await?;
        if let Some(name) = self.directory_name() {
            let question = GetAppRequest {
                app: name.clone(),
                stale: self.globals.stale,
            };
            let known = connection
                .read(question, |channel, request| async move {
                    AppsClient::new(channel).get(request).await
                })
                .await;
            match known {
                Ok(_) => return Ok(name),
                Err(failure) if failure.exit == Exit::NotFound => {}
                Err(failure) => return Err(failure),
            }
        }
        Ok(self.context_app())
    }

    /// Returns the app of the connected context, or an empty string.
    pub(crate) fn context_app(&self) -> String {
        let target = self.connected.as_ref();
        let app = target.and_then(|(_, target)| target.app.clone());
        app.unwrap_or_default()
    }

    /// Returns the app from `-a` or FLEET_APP.
    pub(crate) fn explicit_app(&self) -> Option<String> {
        let variable = || self.surroundings.variable("FLEET_APP").map(str::to_owned);
        self.globals.app.clone().or_else(variable)
    }

    /// Returns the name of the working directory if it is a valid app name.
    pub(crate) fn directory_name(&self) -> Option<String> {
        let name = self.surroundings.directory.file_name()?.to_str()?;
        is_app_name(name).then(|| name.to_owned())
    }

    /// Returns the value of `-e`. An empty name selects the default environment, where the API
    /// allows that.
    pub(crate) fn environment(&self) -> String {
        self.globals.env.clone().unwrap_or_default()
    }

    /// Prompts the user to type `name`, and fails on any other input.
    pub(crate) fn confirm(&mut self, name: &str, question: &str) -> Result<(), Failure> {
        if self.console.is_json() {
            return Err(Failure::usage("-o json cannot ask").hint("add --no-confirm"));
        }
        self.console.remark_part(&format!("{question}: "));
        if self.console.read_line()?.trim() == name {
            return Ok(());
        }
        Err(Failure::new(
            Exit::Failed,
            "NOT_CONFIRMED",
            "not confirmed: nothing was done",
        )
        .hint("in scripts: --no-confirm"))
    }
}
