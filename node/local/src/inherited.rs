//! The descriptors that this process inherits from the node's supervisor, which starts it: the
//! listening sockets and the readiness pipe.
//!
//! `LISTEN_FDS` has the number of sockets, `LISTEN_FDNAMES` their names, and `NOTIFY_FD` the
//! descriptor of the pipe. Taking ownership of a raw descriptor is unsafe, and only the
//! supervisor's crate may contain unsafe code. So the caller passes a function that duplicates a
//! descriptor. The original stays open, which is harmless: the supervisor keeps the socket while
//! any process serves it, and then shuts it down for all of them.

use std::fs::File;
use std::io::{self, Write as _};
use std::net::TcpListener;
use std::os::fd::{OwnedFd, RawFd};

/// Returns a copy of a descriptor of this process.
pub type DuplicateFd = fn(RawFd) -> io::Result<OwnedFd>;

/// The first passed descriptor, by the `LISTEN_FDS` convention.
const FIRST_FD: i32 = 3;

#[derive(Debug, Default)]
pub struct Inherited {
    listeners: Vec<(String, TcpListener)>,
    notify: Option<File>,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{variable} is {value:?}, which is not a number")]
    Number {
        variable: &'static str,
        value: String,
    },
    #[error("failed to take over descriptor {number} ({name})")]
    Take {
        number: i32,
        name: String,
        source: io::Error,
    },
}

impl Inherited {
    /// Takes the descriptors that the environment variables name, if any.
    pub fn take(duplicate: DuplicateFd) -> Result<Self, Error> {
        let take = |number, name: &str| {
            let name = name.to_owned();
            duplicate(number).map_err(|source| Error::Take {
                number,
                name,
                source,
            })
        };
        let count = number("LISTEN_FDS")?.unwrap_or(0);
        let names = std::env::var("LISTEN_FDNAMES").unwrap_or_default();
        let mut names = names.split(':');
        let mut inherited = Self::default();
        for number in FIRST_FD..FIRST_FD + count {
            let name = names.next().unwrap_or_default();
            let listener = take(number, name)?.into();
            inherited.listeners.push((name.to_owned(), listener));
        }
        if let Some(number) = number("NOTIFY_FD")? {
            inherited.notify = Some(take(number, "notify")?.into());
        }
        Ok(inherited)
    }

    /// Takes the sockets with this name.
    pub fn listeners(&mut self, name: &str) -> Vec<TcpListener> {
        let found = self.listeners.extract_if(.., |(it, _)| it == name);
        found.map(|(_, listener)| listener).collect()
    }

    /// Notifies the supervisor that this process accepts connections.
    pub fn ready(&mut self) -> io::Result<()> {
        match self.notify.take() {
            Some(mut notify) => notify.write_all(b"READY=1\n"),
            None => Ok(()),
        }
    }
}

fn number(variable: &'static str) -> Result<Option<i32>, Error> {
    match std::env::var(variable) {
        Err(_) => Ok(None),
        Ok(value) if value.is_empty() => Ok(None),
        Ok(value) => match value.parse() {
            Ok(number) => Ok(Some(number)),
            Err(_) => Err(Error::Number { variable, value }),
        },
    }
}
