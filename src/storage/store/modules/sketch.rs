//! What count-min sketches, top-k sketches and t-digests share: a limit of work, rows of cells, and a logarithm.

use std::cell::Cell;
use std::f64::consts::{LN_2, SQRT_2};

use crate::pulse;
use crate::store::murmur::hash32;
use crate::wire::reply::Reply;

/// The steps of one command. Replicas count them too, so the limit may only rise.
const STEPS_MAX: usize = 1 << 24;
/// The steps for one cell of a row, and the bytes of an item that are hashed in one step.
const CELL_STEPS: usize = 2;
const STEP_BYTES: usize = 64;
/// The most rows of a sketch.
const DEPTH_MAX: u64 = 10_000;

/// The error of a stored value that is no sketch. A unit that has read a placeholder gets it too, and runs again.
pub(super) const MALFORMED: &str = "ERR the sketch is malformed";

/// A result, or the error reply.
pub(super) type Checked<T> = Result<T, &'static str>;

/// The work of a command. A step takes tens of nanoseconds.
#[derive(Default)]
pub(super) struct Steps(Cell<usize>);

impl Steps {
    /// Counts steps before they are made. Fails at the limit.
    pub(super) fn spend(&self, steps: usize) -> Checked<()> {
        self.0.update(|spent| spent.saturating_add(steps));
        pulse::tick(steps);
        match self.0.get() {
            ..=STEPS_MAX => Ok(()),
            _ => Err(
                "ERR the command needs too much work on a sketch: send fewer items or sources at once",
            ),
        }
    }
}

/// Rows of cells. An item has one cell in each row.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Grid {
    pub(super) width: u32,
    pub(super) depth: u32,
}

impl Grid {
    /// Checks the dimensions, but not the size of the value.
    pub(super) fn new(width: u64, depth: u64) -> Checked<Grid> {
        match (width, depth) {
            (0, _) | (_, 0) => Err(MALFORMED),
            // A width beyond 32 bits exceeds the limit of the size too.
            (_, ..=DEPTH_MAX) => Ok(Grid {
                width: width.try_into().unwrap_or(u32::MAX),
                depth: depth as u32,
            }),
            _ => Err("ERR the depth of a sketch is at most 10000"),
        }
    }

    /// The number of cells.
    pub(super) fn size(self) -> usize {
        self.width as usize * self.depth as usize
    }

    /// The positions of the cells of an item.
    pub(super) fn cells<'i>(
        self,
        steps: &Steps,
        item: &'i [u8],
    ) -> Checked<impl Iterator<Item = usize> + use<'i>> {
        steps.spend(self.depth as usize * (CELL_STEPS + item.len() / STEP_BYTES))?;
        Ok((0..self.depth).map(move |row| {
            row as usize * self.width as usize + (hash32(item, row) % self.width) as usize
        }))
    }
}

/// The little-endian 32-bit word with an index; 0 beyond the end.
pub(super) fn word(bytes: &[u8], index: usize) -> u32 {
    bytes
        .as_chunks()
        .0
        .get(index)
        .map_or(0, |it| u32::from_le_bytes(*it))
}

/// The little-endian 64-bit word with an index; 0 beyond the end.
pub(super) fn long_word(bytes: &[u8], index: usize) -> u64 {
    bytes
        .as_chunks()
        .0
        .get(index)
        .map_or(0, |it| u64::from_le_bytes(*it))
}

/// Writes pairs of a map.
pub(super) fn write_fields(fields: &[(&str, u64)], reply: &mut Reply<'_>) {
    for &(name, value) in fields {
        reply.simple(name);
        reply.int(value as i64);
    }
}

/// The natural logarithm of a positive normal number. Unlike [`f64::ln`], it has the same bits on every platform: it
/// uses only exactly rounded operations. Logged writes depend on these bits.
pub(super) fn ln(value: f64) -> f64 {
    let mut exponent = (value.to_bits() >> 52) as i32 - 1023;
    let mut mantissa = f64::from_bits(value.to_bits() & ((1 << 52) - 1) | 1023 << 52);
    if mantissa > SQRT_2 {
        (exponent, mantissa) = (exponent + 1, mantissa / 2.0);
    }
    // ln(m) = 2 (s + s^3/3 + s^5/5 + …)
    let s = (mantissa - 1.0) / (mantissa + 1.0);
    let series = (0..11).rfold(0.0, |sum, term| {
        sum * (s * s) + 1.0 / f64::from(2 * term + 1)
    });
    f64::from(exponent) * LN_2 + 2.0 * s * series
}
