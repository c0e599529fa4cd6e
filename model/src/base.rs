//! The values that all other modules use. The crate root exports them.

pub mod builtin;
pub mod cause;
pub mod ids;
pub mod maps;
pub mod network;
pub(crate) mod outcome;
pub mod port;
pub(crate) mod rejection;
pub(crate) mod text;
pub mod time;
pub mod written;
