//! Tells the operator why a query was slow, if lost engines or leaders have made it begin again.

use std::time::{Duration, Instant};

use datafusion::common::DataFusionError;

use crate::errors;

/// A query that ends sooner is not logged.
const LOGGED_TIME: Duration = Duration::from_secs(5);
/// Attempts in one line of the log, and the characters of each cause.
const CAUSES_MAX: usize = 8;
const CAUSE_CHARS_MAX: usize = 160;

/// The failed attempts of one query. They are logged when this is dropped, so also after a timeout.
pub struct Repeats {
    started: Instant,
    /// The last causes, each with the time at which it has last ended an attempt.
    causes: Vec<(String, Duration)>,
}

impl Repeats {
    /// The query begins now.
    pub fn new() -> Repeats {
        Repeats {
            started: Instant::now(),
            causes: Vec::new(),
        }
    }

    /// Notes the error of an attempt. Errors of the query itself may contain data, and are left out.
    pub fn add(&mut self, error: &DataFusionError) {
        if !errors::is_temporary(error) {
            return;
        }
        let cause: String = errors::message(error)
            .chars()
            .take(CAUSE_CHARS_MAX)
            .collect();
        self.causes.pop_if(|(last, _)| *last == cause);
        if self.causes.len() == CAUSES_MAX {
            self.causes.remove(0);
        }
        self.causes.push((cause, self.started.elapsed()));
    }
}

impl Drop for Repeats {
    fn drop(&mut self) {
        let elapsed = self.started.elapsed();
        if elapsed >= LOGGED_TIME && !self.causes.is_empty() {
            let describe = |(cause, at): &(String, Duration)| format!("until {at:.1?}: {cause}");
            let causes = Vec::from_iter(self.causes.iter().map(describe)).join("; ");
            eprintln!("marline-sql: a query of {elapsed:.1?} was repeated; {causes}");
        }
    }
}
