//! Geohashes: positions on the Earth as integers, so that the members of a sorted set are indexed by position.
//!
//! ```text
//! longitude -180 to 180, latitude -85.05112878 to 85.05112878: each range is halved 26 times
//! hash = 52 bits: lon25 lat25 lon24 lat24 ... lon0 lat0         a score holds them without loss
//! cell = the first 2 * n bits of a hash: all positions within a rectangle, a range of scores
//! ```
//!
//! Latitudes end where the square Web Mercator map does. Results are those of Redis, digit by digit: the formulas are
//! evaluated in the same order.

/// Mean radius of the Earth in metres, as Redis defines it.
pub const EARTH_RADIUS_M: f64 = 6_372_797.560_856;
/// Halvings of each range in a hash.
pub const STEPS_MAX: u32 = 26;

const LONGITUDES: Range = Range {
    min: -180.0,
    max: 180.0,
};
const LATITUDES: Range = Range {
    min: -85.051_128_78,
    max: 85.051_128_78,
};
/// Latitudes of the textual form, which other programs use as well.
const ALL_LATITUDES: Range = Range {
    min: -90.0,
    max: 90.0,
};
const DIGITS: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";
const BITS_PER_DIGIT: u32 = 5;

/// A range of degrees.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Range {
    /// Lower end.
    pub min: f64,
    /// Upper end.
    pub max: f64,
}

impl Range {
    fn len(self) -> f64 {
        self.max - self.min
    }

    fn clamp(self, degrees: f64) -> f64 {
        degrees.clamp(self.min, self.max)
    }

    /// In which of `2^steps` equal parts `degrees` is. The upper end belongs to none: its number is `2^steps`.
    fn part_of(self, degrees: f64, steps: u32) -> u32 {
        ((degrees - self.min) / self.len() * (1u64 << steps) as f64) as u32
    }

    fn part(self, number: u32, steps: u32) -> Range {
        let end = |number: u64| self.min + number as f64 / (1u64 << steps) as f64 * self.len();
        Range {
            min: end(number.into()),
            max: end(u64::from(number) + 1),
        }
    }
}

/// A position, in degrees.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Position {
    /// East of Greenwich, or west if it is negative.
    pub longitude: f64,
    /// North of the equator, or south if it is negative.
    pub latitude: f64,
}

impl Position {
    /// Whether the position has a hash.
    pub fn is_valid(self) -> bool {
        let contains = |range: Range, degrees| range.min <= degrees && degrees <= range.max;
        contains(LONGITUDES, self.longitude) && contains(LATITUDES, self.latitude)
    }

    /// The hash, which is the score of a member.
    pub fn hash(self) -> u64 {
        Cell::of(self, STEPS_MAX).bits()
    }

    /// The centre of the cell that a score identifies. Any number has one, because any sorted set may be searched.
    pub fn of_score(score: f64) -> Position {
        // As processors convert numbers: negative ones wrap, too large ones become 0.
        let bits = match score {
            _ if score < 2f64.powi(63) => (score as i64).cast_unsigned(),
            _ if score < 2f64.powi(64) => score as u64,
            _ => 0,
        };
        let (longitudes, latitudes) = Cell::from_bits(bits, STEPS_MAX).ranges();
        let centre = |range: Range| f64::midpoint(range.min, range.max);
        Position {
            longitude: LONGITUDES.clamp(centre(longitudes)),
            latitude: LATITUDES.clamp(centre(latitudes)),
        }
    }

    /// The geohash that other programs use: 11 digits. The last one is always 0, because 52 bits have no more.
    pub fn text(self) -> [u8; 11] {
        let cell = Cell {
            x: LONGITUDES.part_of(self.longitude, STEPS_MAX),
            y: ALL_LATITUDES.part_of(self.latitude, STEPS_MAX),
            steps: STEPS_MAX,
        };
        let mut text = [DIGITS[0]; 11];
        for (nth, digit) in text[..10].iter_mut().enumerate() {
            let shift = 2 * STEPS_MAX - (nth as u32 + 1) * BITS_PER_DIGIT;
            *digit = DIGITS[(cell.bits() >> shift) as usize % DIGITS.len()];
        }
        text
    }

    /// The position in the direction of the sum of the unit vectors of `positions`.
    pub fn centroid(positions: &[Position]) -> Position {
        let (mut x, mut y, mut z) = (0.0, 0.0, 0.0);
        for position in positions {
            let (east, north) = (
                position.longitude.to_radians(),
                position.latitude.to_radians(),
            );
            x += north.cos() * east.cos();
            y += north.cos() * east.sin();
            z += north.sin();
        }
        Position {
            longitude: f64::atan2(y, x).to_degrees(),
            latitude: f64::atan2(z, x.hypot(y)).to_degrees(),
        }
    }

    /// The distance along the surface in metres, by the haversine formula.
    pub fn distance_m(self, other: Position) -> f64 {
        let (from, to) = (self.latitude.to_radians(), other.latitude.to_radians());
        let u = ((to - from) / 2.0).sin();
        let v = ((other.longitude.to_radians() - self.longitude.to_radians()) / 2.0).sin();
        // On one meridian this is more exact, and has the same last digit as in Redis.
        if v == 0.0 {
            return EARTH_RADIUS_M * (to - from).abs();
        }
        2.0 * EARTH_RADIUS_M * (u * u + from.cos() * to.cos() * v * v).sqrt().asin()
    }
}

/// A rectangle: one of `2^steps` parts in each direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cell {
    x: u32,
    y: u32,
    steps: u32,
}

impl Cell {
    /// The cell of a position, which must be valid.
    pub fn of(position: Position, steps: u32) -> Cell {
        Cell {
            x: LONGITUDES.part_of(position.longitude, steps),
            y: LATITUDES.part_of(position.latitude, steps),
            steps,
        }
    }

    fn from_bits(bits: u64, steps: u32) -> Cell {
        Cell {
            x: every_other_bit(bits >> 1),
            y: every_other_bit(bits),
            steps,
        }
    }

    fn bits(self) -> u64 {
        with_gaps(self.x) << 1 | with_gaps(self.y)
    }

    /// The cell so many cells to the east and to the north. Beyond the last one follows the first.
    pub fn neighbour(self, east: i32, north: i32) -> Cell {
        let moved = |at: u32, by: i32| match by {
            0 => at,
            by => at.wrapping_add_signed(by) & ((1 << self.steps) - 1),
        };
        Cell {
            x: moved(self.x, east),
            y: moved(self.y, north),
            ..self
        }
    }

    /// Its longitudes and latitudes.
    pub fn ranges(self) -> (Range, Range) {
        (
            LONGITUDES.part(self.x, self.steps),
            LATITUDES.part(self.y, self.steps),
        )
    }

    /// The scores of the positions in the cell: from the first one up to the second, which is not included.
    pub fn scores(self) -> (f64, f64) {
        let shift = 2 * (STEPS_MAX - self.steps);
        let score = |bits: u64| (bits << shift) as f64;
        (score(self.bits()), score(self.bits() + 1))
    }
}

/// The bits with a zero before each.
fn with_gaps(bits: u32) -> u64 {
    let mut bits = u64::from(bits);
    for (shift, mask) in [
        (16, 0x0000_FFFF_0000_FFFF),
        (8, 0x00FF_00FF_00FF_00FF),
        (4, 0x0F0F_0F0F_0F0F_0F0F),
        (2, 0x3333_3333_3333_3333),
        (1, 0x5555_5555_5555_5555),
    ] {
        bits = (bits | bits << shift) & mask;
    }
    bits
}

/// The reverse of [`with_gaps`]; ignores the bits in the gaps.
fn every_other_bit(bits: u64) -> u32 {
    let mut bits = bits & 0x5555_5555_5555_5555;
    for (shift, mask) in [
        (1, 0x3333_3333_3333_3333),
        (2, 0x0F0F_0F0F_0F0F_0F0F),
        (4, 0x00FF_00FF_00FF_00FF),
        (8, 0x0000_FFFF_0000_FFFF),
        (16, 0x0000_0000_FFFF_FFFF),
    ] {
        bits = (bits | bits >> shift) & mask;
    }
    bits as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    const PALERMO: Position = Position {
        longitude: 13.361389,
        latitude: 38.115556,
    };

    #[test]
    fn a_position_is_hashed_as_in_redis() {
        assert_eq!(PALERMO.hash(), 3_479_099_956_230_698);
        let decoded = Position::of_score(PALERMO.hash() as f64);
        assert_eq!(format!("{:.17}", decoded.longitude), "13.36138933897018433");
        assert_eq!(format!("{:.17}", decoded.latitude), "38.11555639549629859");
        assert_eq!(decoded.text(), *b"sqc8b49rny0");
    }

    #[test]
    fn distances_are_measured_along_the_surface() {
        let catania = Position {
            longitude: 15.087269,
            latitude: 37.502669,
        };
        let [from, to] = [PALERMO, catania].map(|place| Position::of_score(place.hash() as f64));
        assert_eq!(format!("{:.4}", from.distance_m(to)), "166274.1516");
    }

    #[test]
    fn a_cell_contains_its_positions_and_only_these() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..10_000 {
            let position = Position {
                longitude: random.f64() * 360.0 - 180.0,
                latitude: random.f64() * 170.0 - 85.0,
            };
            let steps = random.u32(1..=STEPS_MAX);
            let cell = Cell::of(position, steps);
            let (longitudes, latitudes) = cell.ranges();
            assert!(longitudes.min <= position.longitude && position.longitude <= longitudes.max);
            assert!(latitudes.min <= position.latitude && position.latitude <= latitudes.max);
            let score = position.hash() as f64;
            let contains = |cell: Cell| cell.scores().0 <= score && score < cell.scores().1;
            assert!(contains(cell));
            assert!(!contains(cell.neighbour(1, 0)) && !contains(cell.neighbour(0, -1)));
            assert_eq!(cell.neighbour(-1, 1).neighbour(1, -1), cell);
        }
    }

    #[test]
    fn bits_are_interleaved_and_separated() {
        for bits in [0, 1, 0b101, 0x8000_0001, u32::MAX] {
            assert_eq!(every_other_bit(with_gaps(bits)), bits);
            assert_eq!(every_other_bit(with_gaps(bits) << 1), 0);
        }
    }
}
