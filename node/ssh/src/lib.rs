//! The SSH server, and the file transfer protocols that run inside a frontend.
//!
//! This crate implements the protocols. A [`Backend`] decides who may log in and runs the commands.

mod key;
pub mod scp;
mod server;
pub mod sftp;

pub use key::{KeyError, KeyPair, PublicKey};
pub use server::{Backend, Event, Login, MAX_CONNECTIONS, Program, Server, Session, Size, Stdio};
