//! Helpers for all tests of the model.

mod checked;
mod fleet;
mod names;
mod problems;
mod random;

pub use checked::{CheckedState, without_cache};
pub use fleet::{Fleet, agent, count, prod, report, singleton};
pub use names::{
    app, build_of, change, digest, drain, environment, manifest, registration, removal, service,
    web,
};
pub use problems::{problem_of, problems_of_prod};
pub use random::Random;
