//! Packs directories with Compose files or a `Procfile`, and reads the manifest that results.
#![allow(clippy::unwrap_used)]

mod coolify;
mod encodings;
mod heroku;
mod monorepo;
mod oracle;
mod project;
mod resources;
mod rules;
mod without_files;
