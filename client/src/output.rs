//! Text and JSON output.

mod console;
mod echo;
mod escape;
mod json;
mod sparkline;
mod table;
mod task;
mod time;

pub(crate) use console::{Console, decode};
pub(crate) use echo::EchoOff;
pub(crate) use escape::{escape, escape_lines};
pub(crate) use json::{to_json, to_json_line};
pub use sparkline::sparkline;
pub(crate) use table::{Align, Block, Columns, Plain};
pub(crate) use time::{ago, elapsed, rfc3339, stamp, to_the_second};
