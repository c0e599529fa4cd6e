//! Runs complete commands against fake nodes in the same process. The tests use gRPC over real
//! sockets, so that they cover lost connections, unresponsive nodes and retries.

#![allow(clippy::unwrap_used)]

mod access;
mod autoscaling;
mod backups;
mod certificate_files;
mod certificates;
mod completion;
mod contexts;
mod environments;
mod failover;
mod fake;
mod first_deploy;
mod first_steps;
mod forms;
mod gitignore;
mod help;
mod hints;
mod images;
mod logs;
mod manual;
mod packing;
mod pending;
mod project;
mod promotions;
mod reference;
mod registries;
mod releases;
mod repository;
mod resources;
mod run;
mod sql;
mod transcript;
mod upgrade;
mod uploads;
mod verbs;
mod waiting;
