//! Text and JSON output.

mod bar;
mod console;
mod echo;
mod escape;
mod json;
mod partial_file;
mod shared;
mod sparkline;
mod table;
mod task;
mod time;

pub(crate) use bar::{progress_bar, spinner};
pub(crate) use console::Console;
pub(crate) use echo::EchoOff;
pub(crate) use escape::{escape, escape_lines};
#[cfg(test)]
pub(crate) use json::to_json;
pub(crate) use json::to_json_line;
pub(crate) use partial_file::PartialFile;
pub use sparkline::sparkline;
pub(crate) use table::{Block, Table};
pub(crate) use time::{Time, duration};
