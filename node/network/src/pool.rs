//! The idle connections to the gateway of one node. A handshake costs about as much as ten requests.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex},
    time::Duration,
};

use rustix::net::sockopt;
use tokio::time::{Instant, sleep};

use crate::{connection::Connection, lock};

const MAX_IDLE: usize = 256;
/// A connection is closed after one to two of these periods without use.
const IDLE_PERIOD: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(crate) struct Pool {
    /// Oldest first.
    idle: Mutex<VecDeque<(Connection, Instant)>>,
    keepalive_idle: Duration,
}

impl Pool {
    pub(crate) fn start(keepalive_idle: Duration) -> Arc<Self> {
        let idle = Mutex::default();
        let pool = Arc::new(Self {
            idle,
            keepalive_idle,
        });
        let weak = Arc::downgrade(&pool);
        tokio::spawn(async move {
            loop {
                sleep(IDLE_PERIOD).await;
                let Some(pool) = weak.upgrade() else { return };
                lock(&pool.idle).retain(|(_, since)| since.elapsed() < IDLE_PERIOD);
            }
        });
        pool
    }

    pub(crate) fn take(&self) -> Option<Connection> {
        let mut idle = lock(&self.idle);
        let mut newest_first = std::iter::from_fn(|| Some(idle.pop_back()?.0));
        newest_first.find(|connection| connection.is_idle(false))
    }

    pub(crate) fn put(&self, connection: Connection) {
        // The last user may have changed these options.
        let _ = sockopt::set_tcp_user_timeout(&connection.tcp, 0);
        let _ = sockopt::set_tcp_keepidle(&connection.tcp, self.keepalive_idle);
        let mut idle = lock(&self.idle);
        if idle.len() == MAX_IDLE {
            idle.pop_front();
        }
        idle.push_back((connection, Instant::now()));
    }
}
