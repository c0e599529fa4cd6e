//! Prometheus metrics of a process.
//!
//! A [`Family`] defines a metric. A [`Page`] renders the text format, version 0.0.4, and [`serve`]
//! serves it.
//!
//! There is no registry and there are no counter types, on purpose. Each component counts in the
//! way that is cheapest for it, and this crate runs only when a collector scrapes.

mod endpoint;
mod family;
mod page;
mod process;
mod read;
mod reference;

pub use endpoint::{CONTENT_TYPE, PATH, serve};
pub use family::{Family, Kind};
pub use page::{Number, Page, Samples};
pub use process::{PROCESS, Process};
pub use read::{ParsedFamily, ReadError, Sample, read};
pub use reference::replace_docs_table;
