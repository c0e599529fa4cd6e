//! Autoscaling: properties of decisions for any input ([`decisions`], [`implausible_samples`]), and
//! the behaviour of a small simulated cluster under load ([`cluster`]).

mod by_hand;
mod cluster;
mod decisions;
mod following;
mod memory;
mod nonsense;
mod rollouts;
mod samples;
