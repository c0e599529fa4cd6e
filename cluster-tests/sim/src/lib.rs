//! Simulates autoscalers under seeded load, and compares their cost and how often they miss a
//! latency goal.
//!
//! [`load`] generates request rates from a seed, and [`frontend`] models a frontend as a queue.
//! [`world`] routes requests through ingresses to frontends, whose number a [`scaler`] sets.
//! [`score`] counts instance-hours (the summed running times of all frontends) and the minutes in
//! which the goal was missed. A [`campaign`] runs every [`contender`] (an autoscaler with its
//! settings) on every load, and [`report`] formats the results.
//!
//! The results depend only on the seed, on every machine: the simulator uses no clock, no hash
//! order, and only arithmetic that IEEE 754 defines exactly.

pub mod campaign;
pub mod contender;
pub mod frontend;
pub mod load;
pub mod metrics;
pub mod random;
pub mod report;
pub mod scaler;
pub mod score;
pub mod world;
