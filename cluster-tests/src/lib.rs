//! The harness for tests and benchmarks that run a cluster of real processes on one machine.
//!
//! [`cluster::Cluster`] starts daemons with their own directories and ports, and kills all their
//! processes at the end. [`workload`] sends requests at a constant rate and records the responses,
//! [`faults`] kills and freezes processes, and [`wait`] polls for conditions. The crate uses fleet
//! as a user does, through the two binaries, the gRPC API `fleet.v1` and HTTP. It depends neither
//! on the crates under `node/` nor on `fleet_model`, except through the two simulators.

pub mod api;
pub mod app;
pub mod attack;
pub mod binaries;
pub mod browser;
mod callgrind;
pub mod cli;
pub mod clocks;
pub mod cluster;
pub mod commits_bench;
pub mod costs;
pub mod dashboard_bench;
pub mod data_bench;
pub mod disk;
pub mod durable;
pub mod etcd;
pub mod failover;
pub mod faults;
pub mod history;
pub mod idle_bench;
pub mod images;
pub mod images_bench;
pub mod ingress_bench;
pub mod ledger;
pub mod lifetimes;
pub mod live_output;
pub mod load_chart;
pub mod logs_bench;
pub mod mirror_bench;
pub mod netns;
pub mod node;
pub mod peers;
pub mod planning;
pub mod ports;
pub mod process;
pub mod process_tracker;
pub mod programs;
pub mod python;
mod relays;
pub mod releases;
pub mod repository;
pub mod s3;
pub mod sampler;
pub mod scale;
pub mod scale_bench;
pub mod scaling;
pub mod scheduler_bench;
pub mod ssh;
pub mod switches;
pub mod team_bench;
pub mod terminal;
pub mod version_app;
pub mod wait;
pub mod websocket;
pub mod websocket_load;
pub mod workload;
pub mod writes;

pub use fleet_testing::long_run;
