//! The limit of a command's work. A short path such as `$..*..*..*` could otherwise run for hours.

use std::cell::Cell;

use super::error::{Error, Result};

/// Bytes that are copied or compared in one unit.
pub const UNIT_BYTES: usize = 16;

/// The units that a command has left. A unit visits one value, or copies a few bytes.
pub struct Budget(Cell<usize>);

impl Budget {
    /// A budget of so many units.
    pub fn new(units: usize) -> Budget {
        Budget(Cell::new(units))
    }

    /// The units that are not spent.
    pub fn left(&self) -> usize {
        self.0.get()
    }

    #[inline]
    pub(super) fn spend(&self, units: usize) -> Result<()> {
        match self.0.get().checked_sub(units) {
            Some(left) => self.0.set(left),
            None => return Err(Error::Budget),
        }
        Ok(())
    }

    /// Spends the units for one value of so many bytes.
    #[inline]
    pub(super) fn spend_bytes(&self, bytes: usize) -> Result<()> {
        self.spend(1 + bytes / UNIT_BYTES)
    }
}
