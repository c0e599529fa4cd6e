//! Text and JSON output.

mod bar;
mod console;
mod escape;
mod json;
mod partial_file;
mod shared;
mod sparkline;
mod table;
mod task;
mod terminal_mode;
mod time;

pub(crate) use bar::{progress_bar, spinner};
pub(crate) use console::Console;
pub(crate) use escape::{escape, escape_lines};
#[cfg(test)]
pub(crate) use json::to_json;
pub(crate) use json::to_json_line;
pub(crate) use partial_file::PartialFile;
pub use sparkline::sparkline;
pub(crate) use table::{Block, Table};
pub(crate) use terminal_mode::TerminalMode;
pub(crate) use time::{Time, duration};
