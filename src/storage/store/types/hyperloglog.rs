//! HyperLogLog: estimates the number of different elements from 16,384 small registers.
//!
//! ```text
//! hash of an element   50 bits ........ 14 bits      the last 14 bits choose a register, which keeps the largest
//!                      ....000100       register     number of zeros at the end of the others, plus one: here 3 + 1
//!
//! value    "HYLL", encoding, 3 unused bytes, 8 bytes with the last estimate, registers
//!          the highest bit of the estimate is set if the registers have changed since
//!
//! dense    encoding 0: 6 bits for each register, the lowest bits of a byte first; 12,288 bytes
//! sparse   encoding 1: runs of equal registers
//!          00LLLLLL              L + 1 registers are 0
//!          01LLLLLL LLLLLLLL     L + 1 registers are 0
//!          1VVVVVLL              L + 1 registers are V + 1
//! ```
//!
//! The format is Redis's, and so are the runs that a sequence of changes leaves: a value from here and one from Redis
//! are the same bytes, except for the estimate, which is never stored here because reads change nothing.
//!
//! The algorithm is by Flajolet et al., *HyperLogLog: the analysis of a near-optimal cardinality estimation algorithm*
//! (2007); the estimate by Ertl, *New cardinality estimation algorithms for HyperLogLog sketches* (2017),
//! arXiv:1702.01284, section 3.

use crate::store::murmur;
use std::cell::RefCell;

/// Error for a string that is no HyperLogLog.
pub(in crate::store) const NOT_VALID: &str =
    "WRONGTYPE Key is not a valid HyperLogLog string value.";
/// Error for one whose registers are malformed.
const CORRUPTED: &str = "INVALIDOBJ Corrupted HLL object detected";

const REGISTER_BITS: u32 = 14;
/// Number of registers.
const REGISTERS: usize = 1 << REGISTER_BITS;
/// Bits of a hash that do not choose the register.
const RANK_BITS: usize = 64 - REGISTER_BITS as usize;
const HASH_SEED: u64 = 0xADC8_3B19;
/// 1 / (2 ln 2).
const ALPHA: f64 = 0.721_347_520_444_481_7;

const MAGIC: &[u8] = b"HYLL";
const ENCODING_AT: usize = 4;
const ESTIMATE_AT: usize = 8;
const HEADER_BYTES: usize = 16;
const DENSE: u8 = 0;
const SPARSE: u8 = 1;
const DENSE_BITS: usize = 6;
const DENSE_BYTES: usize = HEADER_BYTES + REGISTERS * DENSE_BITS / 8;
/// Redis's `hll-sparse-max-bytes`: a value that would become longer becomes dense.
const SPARSE_BYTES_MAX: usize = 3000;
/// The largest register in a run.
const RUN_VALUE_MAX: u8 = 32;
/// The longest run of registers that are not 0.
const RUN_LEN_MAX: usize = 4;
/// The longest run of zeros in one byte.
const SHORT_ZEROS_MAX: usize = 64;
/// Number of runs that are examined for merging after a change.
const MERGED_RUNS: usize = 5;
/// Values that are kept with their estimates: 400 KB if all are dense.
const COUNTED_VALUES: usize = 32;

/// The registers of a HyperLogLog, one byte each.
pub(in crate::store) type Registers = [u8; REGISTERS];

/// The registers without elements.
pub(in crate::store) fn no_elements() -> Box<Registers> {
    Box::new([0; REGISTERS])
}

/// The register of an element, and the value that it has at least.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::store) struct Rank {
    register: usize,
    value: u8,
}

impl Rank {
    /// The rank of an element.
    pub(in crate::store) fn of(element: &[u8]) -> Rank {
        let hash = murmur::hash64(element, HASH_SEED);
        // The bit after the last one ends the count if all others are zero.
        let others = hash >> REGISTER_BITS | 1 << RANK_BITS;
        Rank {
            register: hash as usize % REGISTERS,
            value: others.trailing_zeros() as u8 + 1,
        }
    }
}

/// A value without elements.
pub(in crate::store) fn empty() -> Vec<u8> {
    let mut value = vec![0; HEADER_BYTES];
    value[..MAGIC.len()].copy_from_slice(MAGIC);
    value[ENCODING_AT] = SPARSE;
    push_zeros(REGISTERS, &mut value);
    value
}

/// Checks the header and the length of a value.
///
/// # Errors
/// The string is no HyperLogLog.
pub(in crate::store) fn check(value: &[u8]) -> Result<(), &'static str> {
    let is_valid = value.len() >= HEADER_BYTES
        && value.starts_with(MAGIC)
        && match value[ENCODING_AT] {
            DENSE => value.len() == DENSE_BYTES,
            encoding => encoding == SPARSE,
        };
    if is_valid { Ok(()) } else { Err(NOT_VALID) }
}

/// Whether a valid value has the dense encoding.
pub(in crate::store) fn is_dense(value: &[u8]) -> bool {
    value[ENCODING_AT] == DENSE
}

/// Marks the stored estimate as outdated.
pub(in crate::store) fn invalidate_estimate(value: &mut [u8]) {
    value[HEADER_BYTES - 1] |= 0x80;
}

/// A run of equal registers in the sparse encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Run {
    value: u8,
    len: usize,
    /// Length of its encoding.
    bytes: usize,
}

impl Run {
    /// The run that begins at `at`, unless the value ends there or within the run.
    fn read(value: &[u8], at: usize) -> Option<Run> {
        let (value, len, bytes) = match *value.get(at)? {
            first @ 0..0x40 => (0, first.into(), 1),
            first @ 0x40..0x80 => {
                let low = *value.get(at + 1)?;
                (0, usize::from(first & 0x3F) << 8 | usize::from(low), 2)
            }
            first => ((first >> 2 & 0x1F) + 1, (first & 0b11).into(), 1),
        };
        Some(Run {
            value,
            len: len + 1,
            bytes,
        })
    }
}

fn push_zeros(len: usize, out: &mut Vec<u8>) {
    match len {
        0 => {}
        1..=SHORT_ZEROS_MAX => out.push((len - 1) as u8),
        _ => out.extend([0x40 | ((len - 1) >> 8) as u8, (len - 1) as u8]),
    }
}

/// Appends a run of up to four registers.
fn push_run(value: u8, len: usize, out: &mut Vec<u8>) {
    match value {
        0 => push_zeros(len, out),
        _ if len == 0 => {}
        _ => out.push(0x80 | (value - 1) << 2 | (len - 1) as u8),
    }
}

/// The runs of a sparse value.
fn runs(value: &[u8]) -> impl Iterator<Item = Run> {
    let mut at = HEADER_BYTES;
    std::iter::from_fn(move || {
        let run = Run::read(value, at)?;
        at += run.bytes;
        Some(run)
    })
}

/// The byte and the position in it at which a register begins in a dense value.
fn place(register: usize) -> (usize, usize) {
    let bit = register * DENSE_BITS;
    (HEADER_BYTES + bit / 8, bit % 8)
}

fn dense_register(value: &[u8], register: usize) -> u8 {
    let (at, shift) = place(register);
    let next = value.get(at + 1).copied().unwrap_or(0);
    (u16::from_le_bytes([value[at], next]) >> shift) as u8 & 0x3F
}

/// The steps from eight registers in 48 bits to a byte for each. Each step halves the groups of registers: how far the
/// upper halves move, and the mask of the lower ones.
const SPREADING: [(u32, u64); 3] = [
    (8, 0x0000_0000_00FF_FFFF),
    (4, 0x0000_0FFF_0000_0FFF),
    (2, 0x003F_003F_003F_003F),
];

/// The registers of a dense value, eight at a time.
fn dense_registers(value: &[u8]) -> impl Iterator<Item = [u8; 8]> {
    let (groups, _) = value[HEADER_BYTES..].as_chunks();
    groups.iter().map(|&[a, b, c, d, e, f]| {
        let bits = u64::from_le_bytes([a, b, c, d, e, f, 0, 0]);
        let spread =
            |bits: u64, (shift, lower): (u32, u64)| bits & lower | (bits & !lower) << shift;
        SPREADING.into_iter().fold(bits, spread).to_le_bytes()
    })
}

/// Gives a value the dense encoding, and these registers.
fn write_dense(value: &mut Vec<u8>, registers: &Registers) {
    value[ENCODING_AT] = DENSE;
    value.resize(DENSE_BYTES, 0);
    let (groups, _) = value[HEADER_BYTES..].as_chunks_mut::<DENSE_BITS>();
    for (group, eight) in groups.iter_mut().zip(registers.as_chunks().0) {
        let gather =
            |bits: u64, (shift, lower): (u32, u64)| bits & lower | (bits & !lower) >> shift;
        let bits = SPREADING
            .into_iter()
            .rfold(u64::from_le_bytes(*eight), gather);
        group.copy_from_slice(&bits.to_le_bytes()[..DENSE_BITS]);
    }
}

/// As [`histogram`], for a dense value. It counts pairs of registers as they are packed, in half as many steps.
fn dense_histogram(value: &[u8]) -> [u32; 1 << DENSE_BITS] {
    const PAIRS: usize = 1 << (2 * DENSE_BITS);
    let mut pairs = [0_u16; PAIRS];
    for &[a, b, c, d, e, f] in value[HEADER_BYTES..].as_chunks().0 {
        match u64::from_le_bytes([a, b, c, d, e, f, 0, 0]) {
            0 => pairs[0] += 4,
            bits => {
                (0..4).for_each(|at| pairs[(bits >> (2 * DENSE_BITS * at)) as usize % PAIRS] += 1);
            }
        }
    }
    let (rows, _) = pairs.as_chunks::<{ 1 << DENSE_BITS }>();
    let mut counts = std::array::from_fn(|at| rows[at].iter().sum::<u16>());
    for row in rows {
        counts
            .iter_mut()
            .zip(row)
            .for_each(|(count, more)| *count += more);
    }
    counts.map(u32::from)
}

/// How many registers have each value. Separate counts let the processor count equal neighbours at the same time.
fn histogram(registers: impl Iterator<Item = [u8; 8]>) -> [u32; 1 << DENSE_BITS] {
    let mut lanes = [[0; 1 << DENSE_BITS]; 8];
    for eight in registers {
        if eight == [0; 8] {
            lanes[0][0] += 8;
            continue;
        }
        for (counts, register) in lanes.iter_mut().zip(eight) {
            counts[usize::from(register & 0x3F)] += 1;
        }
    }
    std::array::from_fn(|value| lanes.iter().map(|counts| counts[value]).sum())
}

/// Raises a register of a dense value. Returns whether it was lower.
pub(in crate::store) fn raise_dense(value: &mut [u8], rank: Rank) -> bool {
    if !is_lower(value, rank) {
        return false;
    }
    let (at, shift) = place(rank.register);
    let [mask, bits] = [0x3F, rank.value].map(|bits| (u16::from(bits) << shift).to_le_bytes());
    for (nth, byte) in value[at..].iter_mut().take(2).enumerate() {
        *byte = *byte & !mask[nth] | bits[nth];
    }
    true
}

/// Whether the register of a dense value is lower than this rank.
pub(in crate::store) fn is_lower(value: &[u8], rank: Rank) -> bool {
    dense_register(value, rank.register) < rank.value
}

/// Raises a register of any valid value. Returns whether it was lower.
///
/// # Errors
/// The registers are malformed.
pub(in crate::store) fn raise(value: &mut Vec<u8>, rank: Rank) -> Result<bool, &'static str> {
    if is_dense(value) {
        return Ok(raise_dense(value, rank));
    }
    if rank.value <= RUN_VALUE_MAX
        && let Some(is_changed) = raise_sparse(value, rank)?
    {
        return Ok(is_changed);
    }
    make_dense(value)?;
    Ok(raise_dense(value, rank))
}

/// Raises a register of a sparse value. Returns whether it was lower, or `None` if the value would become too long.
fn raise_sparse(value: &mut Vec<u8>, rank: Rank) -> Result<Option<bool>, &'static str> {
    let (mut at, mut first, mut previous) = (HEADER_BYTES, 0, None);
    let run = loop {
        let run = Run::read(value, at).ok_or(CORRUPTED)?;
        if rank.register < first + run.len {
            break run;
        }
        previous = Some(at);
        at += run.bytes;
        first += run.len;
    };
    if run.value >= rank.value {
        return Ok(Some(false));
    }
    let before = rank.register - first;
    let mut new = Vec::with_capacity(5);
    push_run(run.value, before, &mut new);
    push_run(rank.value, 1, &mut new);
    push_run(run.value, run.len - before - 1, &mut new);
    if new.len() > run.bytes && value.len() + new.len() - run.bytes > SPARSE_BYTES_MAX {
        return Ok(None);
    }
    value.splice(at..at + run.bytes, new);
    merge_runs(value, previous.unwrap_or(HEADER_BYTES));
    Ok(Some(true))
}

/// Merges neighbouring runs with the same value, beginning with the run before a change.
fn merge_runs(value: &mut Vec<u8>, mut at: usize) {
    for _ in 0..MERGED_RUNS {
        let Some(run) = Run::read(value, at) else {
            return;
        };
        match Run::read(value, at + run.bytes) {
            Some(next)
                if run.value > 0
                    && next.value == run.value
                    && run.len + next.len <= RUN_LEN_MAX =>
            {
                let mut merged = Vec::with_capacity(1);
                push_run(run.value, run.len + next.len, &mut merged);
                value.splice(at..at + 2, merged);
            }
            _ => at += run.bytes,
        }
    }
}

/// Gives a value the dense encoding.
///
/// # Errors
/// The registers are malformed.
fn make_dense(value: &mut Vec<u8>) -> Result<(), &'static str> {
    if is_dense(value) {
        return Ok(());
    }
    let mut registers = [0; REGISTERS];
    merge(value, &mut registers)?;
    write_dense(value, &registers);
    Ok(())
}

/// The registers that are not 0.
pub(in crate::store) fn ranks(registers: &Registers) -> impl Iterator<Item = Rank> {
    let groups = registers.as_chunks::<8>().0.iter().enumerate();
    let groups = groups.filter(|(_, eight)| **eight != [0; 8]);
    let all = groups.flat_map(|(group, eight)| (8 * group..).zip(eight));
    let all = all.map(|(register, &value)| Rank { register, value });
    all.filter(|rank| rank.value > 0)
}

/// Raises each of `registers` to that of a valid value, as if its elements had been added.
///
/// # Errors
/// The registers of the value are malformed.
pub(in crate::store) fn merge(value: &[u8], registers: &mut Registers) -> Result<(), &'static str> {
    if is_dense(value) {
        for (highest, register) in registers.iter_mut().zip(dense_registers(value).flatten()) {
            *highest = register.max(*highest);
        }
        return Ok(());
    }
    let (mut first, mut end) = (0, HEADER_BYTES);
    for run in runs(value) {
        let of_run = registers.get_mut(first..first + run.len).ok_or(CORRUPTED)?;
        if run.value > 0 {
            of_run
                .iter_mut()
                .for_each(|highest| *highest = run.value.max(*highest));
        }
        first += run.len;
        end += run.bytes;
    }
    let is_complete = first == REGISTERS && end == value.len();
    is_complete.then_some(()).ok_or(CORRUPTED)
}

/// Raises each register of a dense value to that of another one. The 32 registers of three words are compared at a
/// time, as they are packed (Warren, Hacker's Delight, 2-18).
pub(in crate::store) fn merge_dense(value: &mut [u8], other: &[u8]) {
    use std::array::from_fn;
    /// The highest bit of each register.
    const HIGH: [u64; 3] = [
        0x0820_8208_2082_0820,
        0x2082_0820_8208_2082,
        0x8208_2082_0820_8208,
    ];
    const SHIFT: usize = DENSE_BITS - 1;
    let subtract = |one: [u64; 3], other: [u64; 3]| {
        let (low, borrow) = one[0].overflowing_sub(other[0]);
        let (middle, borrow) = one[1].borrowing_sub(other[1], borrow);
        [low, middle, one[2].borrowing_sub(other[2], borrow).0]
    };
    let groups = value[HEADER_BYTES..]
        .as_chunks_mut()
        .0
        .as_chunks_mut::<3>()
        .0;
    let others = other[HEADER_BYTES..].as_chunks().0.as_chunks::<3>().0;
    for (group, other) in groups.iter_mut().zip(others) {
        let (own, other) = (group.map(u64::from_le_bytes), other.map(u64::from_le_bytes));
        let different: [u64; 3] = from_fn(|at| own[at] ^ other[at]);
        let by_low_bits = subtract(
            from_fn(|at| own[at] | HIGH[at]),
            from_fn(|at| other[at] & !HIGH[at]),
        );
        // The highest bit of each register is set if the own one is not lower.
        let kept: [u64; 3] =
            from_fn(|at| (own[at] & different[at] | by_low_bits[at] & !different[at]) & HIGH[at]);
        let lowest =
            from_fn(|at| kept[at] >> SHIFT | kept.get(at + 1).map_or(0, |it| it << (64 - SHIFT)));
        let mask = subtract(kept, lowest);
        *group = from_fn(|at| (other[at] ^ different[at] & (mask[at] | kept[at])).to_le_bytes());
    }
}

/// Gives a dense value the header of another one, except for the encoding.
pub(in crate::store) fn copy_header(value: &mut [u8], other: &[u8]) {
    value[ENCODING_AT + 1..HEADER_BYTES].copy_from_slice(&other[ENCODING_AT + 1..HEADER_BYTES]);
}

/// The number of different elements of a valid value.
///
/// # Errors
/// The registers are malformed.
pub(in crate::store) fn count(value: &[u8]) -> Result<u64, &'static str> {
    let stored = value[ESTIMATE_AT..HEADER_BYTES].first_chunk();
    let stored = stored.map_or(u64::MAX, |bytes| u64::from_le_bytes(*bytes));
    if stored >> 63 == 0 {
        return Ok(stored);
    }
    if is_dense(value) {
        return Ok(estimate_from(&dense_histogram(value)));
    }
    let mut counts = [0; 1 << DENSE_BITS];
    let (mut registers, mut end) = (0, HEADER_BYTES);
    for run in runs(value) {
        (registers, end) = (registers + run.len, end + run.bytes);
        if registers > REGISTERS {
            return Err(CORRUPTED);
        }
        counts[usize::from(run.value)] += run.len as u32;
    }
    let is_complete = registers == REGISTERS && end == value.len();
    is_complete.then(|| estimate_from(&counts)).ok_or(CORRUPTED)
}

/// As [`count`], and fast if the value of this key was the same at its last count.
///
/// Redis stores the estimate in the value, but reads change nothing here. Recent values are therefore kept with their
/// estimates; comparing one is much faster than counting it, and no write has to invalidate it.
pub(in crate::store) fn count_of_key(key: &[u8], value: &[u8]) -> Result<u64, &'static str> {
    thread_local! {
        static COUNTED: RefCell<[(Vec<u8>, u64); COUNTED_VALUES]> = RefCell::default();
    }
    if value.len() > DENSE_BYTES {
        return count(value);
    }
    COUNTED.with_borrow_mut(|all| {
        let (counted, estimate) =
            &mut all[murmur::hash64(key, HASH_SEED) as usize % COUNTED_VALUES];
        if counted != value {
            *estimate = count(value)?;
            value.clone_into(counted);
        }
        Ok(*estimate)
    })
}

/// The estimated number of different elements.
pub(in crate::store) fn estimate(registers: &Registers) -> u64 {
    estimate_from(&histogram(registers.as_chunks().0.iter().copied()))
}

/// The estimate, given how many registers have each value: algorithm 6 of Ertl's article.
fn estimate_from(counts: &[u32; 1 << DENSE_BITS]) -> u64 {
    let [all, highest, zeros] = [REGISTERS as u32, counts[RANK_BITS + 1], counts[0]].map(f64::from);
    let mut sum = all * tau((all - highest) / all);
    for &count in counts[1..=RANK_BITS].iter().rev() {
        sum = (sum + f64::from(count)) * 0.5;
    }
    sum += all * sigma(zeros / all);
    (ALPHA * all * all / sum).round() as u64
}

/// Corrects for registers that are 0: x + x^2 + 2 x^4 + 4 x^8 + ...
fn sigma(mut x: f64) -> f64 {
    if x >= 1.0 {
        return f64::INFINITY;
    }
    let (mut sum, mut factor) = (x, 1.0);
    loop {
        x *= x;
        let next = sum + x * factor;
        if next == sum {
            return sum;
        }
        (sum, factor) = (next, factor * 2.0);
    }
}

/// Corrects for registers that have reached the highest value.
fn tau(mut x: f64) -> f64 {
    if x <= 0.0 || x >= 1.0 {
        return 0.0;
    }
    let (mut sum, mut factor) = (1.0 - x, 1.0);
    loop {
        x = x.sqrt();
        factor *= 0.5;
        let next = sum - (1.0 - x).powi(2) * factor;
        if next == sum {
            return sum / 3.0;
        }
        sum = next;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_elements(count: u32) -> Vec<u8> {
        let mut value = empty();
        for number in 0..count {
            raise(&mut value, Rank::of(&number.to_le_bytes())).expect("valid");
        }
        invalidate_estimate(&mut value);
        value
    }

    #[test]
    fn the_count_of_a_key_follows_its_value() {
        for elements in [0, 10, 10, 11, 5_000, 5_000, 5_100, 10] {
            let (value, mut registers) = (with_elements(elements), no_elements());
            merge(&value, &mut registers).expect("valid");
            assert_eq!(count_of_key(b"key", &value), Ok(estimate(&registers)));
            assert_eq!(
                count_of_key(b"key", &with_elements(9)[..20]),
                Err(CORRUPTED)
            );
        }
    }

    #[test]
    fn packed_registers_are_merged_like_unpacked_ones() {
        let mut random = fastrand::Rng::with_seed(6);
        let [one, other]: [Registers; 2] =
            [(); 2].map(|()| std::array::from_fn(|_| random.u8(..64)));
        let highest = std::array::from_fn(|at| one[at].max(other[at]));
        let [mut merged, other, expected] = [one, other, highest].map(|registers| {
            let mut value = empty();
            write_dense(&mut value, &registers);
            value
        });
        merge_dense(&mut merged, &other);
        assert!(merged == expected);
    }

    #[test]
    fn elements_are_hashed_as_in_redis() {
        let registers = |element: &[u8]| {
            let mut value = empty();
            raise(&mut value, Rank::of(element)).expect("valid");
            value.split_off(HEADER_BYTES)
        };
        assert_eq!(registers(b"a"), b"q\xA6\x84NW");
        assert_eq!(registers(b""), b"W1\x84h\xCC");
    }

    #[test]
    fn estimates_are_close_to_the_number_of_elements() {
        for number in [0, 1, 2, 100, 1000, 5000, 50_000, 300_000] {
            let value = with_elements(number);
            let estimate = count(&value).expect("valid") as f64;
            assert!((estimate - f64::from(number)).abs() <= 0.03 * f64::from(number));
        }
    }

    #[test]
    fn a_long_value_becomes_dense_with_the_same_registers() {
        let mut value = empty();
        let mut expected = [0; REGISTERS];
        for number in 0..5000u32 {
            let rank = Rank::of(&number.to_le_bytes());
            let is_lower = expected[rank.register] < rank.value;
            assert_eq!(raise(&mut value, rank), Ok(is_lower));
            expected[rank.register] = expected[rank.register].max(rank.value);
            assert!(is_dense(&value) || value.len() <= SPARSE_BYTES_MAX);
            check(&value).expect("valid");
        }
        assert!(is_dense(&value));
        let mut registers = [0; REGISTERS];
        merge(&value, &mut registers).expect("valid");
        assert!(registers == expected);
    }

    #[test]
    fn a_register_above_32_makes_the_value_dense() {
        let mut value = empty();
        let rank = |value| Rank { register: 7, value };
        assert_eq!(raise(&mut value, rank(32)), Ok(true));
        assert!(!is_dense(&value));
        assert_eq!(raise(&mut value, rank(33)), Ok(true));
        assert!(is_dense(&value) && dense_register(&value, 7) == 33);
        assert_eq!(raise(&mut value, rank(33)), Ok(false));
    }

    #[test]
    fn neighbouring_runs_are_merged_up_to_four_registers() {
        let mut value = empty();
        for register in [10, 12, 11, 13, 14] {
            raise(&mut value, Rank { register, value: 3 }).expect("valid");
        }
        let runs: Vec<(u8, usize)> = runs(&value).map(|run| (run.value, run.len)).collect();
        assert_eq!(runs, [(0, 10), (3, 4), (3, 1), (0, REGISTERS - 15)]);
    }

    #[test]
    fn malformed_values_are_rejected() {
        assert_eq!(check(b"HYLL"), Err(NOT_VALID));
        let mut value = empty();
        value[ENCODING_AT] = 2;
        assert_eq!(check(&value), Err(NOT_VALID));
        value[ENCODING_AT] = DENSE;
        assert_eq!(check(&value), Err(NOT_VALID));
        let mut value = empty();
        invalidate_estimate(&mut value);
        for registers in [&[][..], &[0x40], &[0x7F, 0xFF, 0], &[0x7F, 0xFF, 0x40]] {
            value.truncate(HEADER_BYTES);
            value.extend_from_slice(registers);
            assert_eq!(check(&value), Ok(()));
            assert_eq!(count(&value), Err(CORRUPTED));
            let rank = Rank {
                register: REGISTERS - 1,
                value: 40,
            };
            assert_eq!(raise(&mut value.clone(), rank), Err(CORRUPTED));
        }
    }
}
