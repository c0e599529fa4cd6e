//! Autoscaling: properties of decisions for any input ([`decisions`], [`implausible_samples`]), and
//! the behaviour of a small simulated cluster under load ([`cluster`]).

mod cluster;
mod decisions;
mod external;
mod following;
mod implausible_samples;
mod manual;
mod memory;
mod rollouts;
mod samples;
