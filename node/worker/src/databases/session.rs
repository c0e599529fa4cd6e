//! A connection to a server of either engine that can have a standby.

use std::path::Path;

use fleet_model::process::replication::driver::{Action, Server};

use super::{Error, mariadb, postgres};
use crate::reconcile::Database;

pub(super) enum Session {
    Postgres(postgres::Connection),
    Mariadb(mariadb::Session),
}

impl Session {
    /// `keeper` is the directory of the server's keeper, if it has a container.
    pub(super) async fn open(database: &Database, keeper: &Path) -> Result<Self, Error> {
        Ok(match database.is_mariadb {
            true => Self::Mariadb(mariadb::Session::open(keeper.to_owned()).await?),
            false => Self::Postgres(postgres::Connection::open(database).await?),
        })
    }

    pub(super) async fn observe(&mut self, database: &Database) -> Result<Server, Error> {
        match self {
            Self::Postgres(it) => postgres::observe(it, &database.duty).await,
            Self::Mariadb(it) => it.observe(database).await,
        }
    }

    /// Does not return while the server's disk hangs.
    pub(super) async fn probe(&mut self, database: &Database) -> Result<(), Error> {
        match self {
            Self::Postgres(it) => postgres::probe(it).await,
            Self::Mariadb(it) => it.probe(&database.duty).await,
        }
    }

    /// Returns the position after [`Action::Mark`].
    pub(super) async fn perform(
        &mut self,
        database: &Database,
        action: &Action,
    ) -> Result<Option<u64>, Error> {
        match self {
            Self::Postgres(it) => postgres::perform(it, &database.duty, action).await,
            Self::Mariadb(it) => it.perform(database, action).await,
        }
    }
}
