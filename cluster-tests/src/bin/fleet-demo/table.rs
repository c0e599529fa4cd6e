//! The table that the demo prints.

use std::time::Instant;

/// Prints each finished step with its duration.
pub(super) struct Table {
    began: Instant,
    last: Instant,
}

impl Table {
    pub(super) fn start() -> Table {
        println!("{:<42} {:>8}  result", "step", "time");
        println!("{} {}  {}", "-".repeat(42), "-".repeat(8), "-".repeat(60));
        Table {
            began: Instant::now(),
            last: Instant::now(),
        }
    }

    pub(super) fn row(&mut self, step: &str, result: &str) {
        println!(
            "{step:<42} {:>6.1} s  {result}",
            self.last.elapsed().as_secs_f64()
        );
        self.last = Instant::now();
    }

    pub(super) fn end(&self) {
        println!("{} {}  {}", "-".repeat(42), "-".repeat(8), "-".repeat(60));
        println!(
            "{:<42} {:>6.1} s\n",
            "total",
            self.began.elapsed().as_secs_f64()
        );
    }
}
