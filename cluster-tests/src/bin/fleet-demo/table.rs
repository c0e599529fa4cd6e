//! The table that the demo prints.

use std::time::Instant;

/// Prints each finished step with its duration.
pub(super) struct Table {
    began: Instant,
    last: Instant,
}

impl Table {
    pub(super) fn start() -> Table {
        println!("{:<42} {:>8}  seen", "step", "took");
        println!("{} {}  {}", "-".repeat(42), "-".repeat(8), "-".repeat(60));
        Table {
            began: Instant::now(),
            last: Instant::now(),
        }
    }

    pub(super) fn row(&mut self, step: &str, seen: &str) {
        println!(
            "{step:<42} {:>6.1} s  {seen}",
            self.last.elapsed().as_secs_f64()
        );
        self.last = Instant::now();
    }

    pub(super) fn end(&self) {
        println!("{} {}  {}", "-".repeat(42), "-".repeat(8), "-".repeat(60));
        println!(
            "{:<42} {:>6.1} s\n",
            "all of it",
            self.began.elapsed().as_secs_f64()
        );
    }
}
