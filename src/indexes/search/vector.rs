//! Vectors as little-endian bytes, and their distances.
//!
//! A sum has a fixed number of lanes, which the compiler maps to SIMD registers. So all platforms round it alike.

use std::iter::Sum;
use std::ops::{AddAssign, Mul, Sub};
use std::sync::Arc;

use half::{bf16, f16};

use super::error::{Error, Result, shown};
use super::limits::DIMENSIONS_MAX;
use super::simd::{LANES, Level};
use super::words::{Words, keyword};

/// A segment has a copy of a vector up to this length, even if it could read that from the hash.
const SHORT_BYTES_MAX: usize = 128;
const ELEMENTS: [&str; 6] = ["FLOAT32", "FLOAT64", "FLOAT16", "BFLOAT16", "INT8", "UINT8"];
const COMPRESSIONS: [&str; 6] = [
    "LVQ8",
    "LVQ4",
    "LVQ4x4",
    "LVQ4x8",
    "LeanVec4x8",
    "LeanVec8x8",
];

/// The vectors of a field. Its names are those in FT.CREATE.
#[derive(Debug, Clone, Default)]
pub(super) struct Space {
    pub(super) algorithm: &'static str,
    pub(super) element: &'static str,
    pub(super) dimensions: usize,
    pub(super) metric: &'static str,
    /// The degree and the construction width of a graph, as they were defined.
    pub(super) tuning: Vec<(&'static str, i64)>,
    /// The defaults of its queries.
    pub(super) hints: Hints,
    pub(super) level: Level,
}

/// How a query finds its candidates.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Policy {
    #[default]
    Cheapest,
    Scan,
    Walk,
}

/// The options of a query for a graph.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Hints {
    /// The nearest nodes whose links a walk follows.
    pub(super) width: Option<usize>,
    /// A lower limit of that width.
    pub(super) batch: usize,
    /// The share by which a walk exceeds the radius.
    pub(super) epsilon: Option<f64>,
    pub(super) policy: Policy,
}

impl Hints {
    pub(super) fn set(&mut self, name: &[u8], value: &[u8]) -> Result<()> {
        let (option, value) = (&keyword(name)[..], [value]);
        let mut words = Words(&value);
        match option {
            "EF_RUNTIME" | "SEARCH_WINDOW_SIZE" => self.width = Some(words.within(option, 1..)?),
            "BATCH_SIZE" | "SEARCH_BUFFER_CAPACITY" => self.batch = words.within(option, 1..)?,
            "EPSILON" => self.epsilon = Some(words.within(option, f64::MIN_POSITIVE..)?),
            "HYBRID_POLICY" | "POLICY" => {
                self.policy = match words.one_of(option, &["ADHOC_BF", "ADHOC", "BATCHES"])? {
                    "BATCHES" => Policy::Walk,
                    _ => Policy::Scan,
                }
            }
            // These permit a less accurate reply. Each shard returns all its neighbours, ranked exactly.
            "SHARD_K_RATIO" => _ = words.within(option, f64::MIN_POSITIVE..)?,
            "USE_SEARCH_HISTORY" => _ = words.one_of(option, &["ON", "OFF", "AUTO"])?,
            "RERANK" => _ = words.one_of(option, &["TRUE", "FALSE"])?,
            _ => {
                return Err(Error::new(
                    "OPTION_INVALID",
                    format_args!("Invalid attribute {}", shown(name)),
                ));
            }
        }
        Ok(())
    }

    /// The same options, with those of the field for the absent ones.
    pub(super) fn or(self, defaults: Hints) -> Hints {
        Hints {
            width: self.width.or(defaults.width),
            epsilon: self.epsilon.or(defaults.epsilon),
            ..self
        }
    }
}

/// The distance of a vector from that of a query.
pub(super) type Distance = Arc<dyn Fn(&[u8]) -> f64 + Send + Sync>;

trait Float:
    Copy
    + Default
    + Into<f64>
    + Sum
    + AddAssign
    + Sub<Output = Self>
    + Mul<Output = Self>
    + Send
    + Sync
    + 'static
{
    /// Rounds a result to this precision.
    fn rounded(value: f64) -> f64;
}

impl Float for f32 {
    fn rounded(value: f64) -> f64 {
        (value as f32).into()
    }
}

impl Float for f64 {
    fn rounded(value: f64) -> f64 {
        value
    }
}

/// Inlined, its loop is not always vectorized.
#[inline(never)]
fn lanes<const WIDTH: usize, F: Float>(
    level: Level,
    one: &[F],
    other: &[u8],
    term: impl Fn(F, [u8; WIDTH]) -> F,
) -> [F; LANES] {
    let (one, other) = (
        one.as_chunks::<LANES>(),
        other.as_chunks::<WIDTH>().0.as_chunks::<LANES>(),
    );
    let mut lanes = level.run(
        #[inline(always)]
        || {
            let mut lanes = [F::default(); LANES];
            for (one, other) in one.0.iter().zip(other.0) {
                for at in 0..LANES {
                    lanes[at] += term(one[at], other[at]);
                }
            }
            lanes
        },
    );
    for ((lane, one), other) in lanes.iter_mut().zip(one.1).zip(other.1) {
        *lane += term(*one, *other);
    }
    lanes
}

fn distance<const WIDTH: usize, F: Float>(
    &Space { metric, level, .. }: &Space,
    vector: &[u8],
    decode: impl Fn([u8; WIDTH]) -> F + Copy + Send + Sync + 'static,
) -> Distance {
    let own = Vec::from_iter(vector.as_chunks().0.iter().copied().map(decode));
    let (sum, square) = (
        |lanes: [F; LANES]| -> f64 { lanes.into_iter().sum::<F>().into() },
        |it: F| it * it,
    );
    let dot = move |own: &[F], other: &[u8]| sum(lanes(level, own, other, |a, b| a * decode(b)));
    let norm = dot(&own, vector);
    match metric {
        "L2" => Arc::new(move |other| sum(lanes(level, &own, other, |a, b| square(a - decode(b))))),
        "IP" => Arc::new(move |other| F::rounded(1.0 - dot(&own, other))),
        _ => Arc::new(move |other| {
            let norms = norm * sum(lanes(level, &own, other, |_, it| square(decode(it))));
            F::rounded((1.0 - dot(&own, other) / norms.sqrt()).clamp(0.0, 2.0))
        }),
    }
}

/// As [`f16::to_f32`], in steps that exist as SIMD instructions.
#[inline(always)]
pub(super) fn widen(bytes: [u8; 2]) -> f32 {
    let bits = u32::from(u16::from_le_bytes(bytes));
    let (sign, size) = (bits >> 15 << 31, bits & 0x7FFF);
    let bias = if size >= 0x7C00 { 255 - 31 } else { 127 - 15 };
    let (normal, subnormal) = (
        (size << 13) + (bias << 23),
        (size as f32 / (1 << 24) as f32).to_bits(),
    );
    f32::from_bits(sign | std::hint::select_unpredictable(size < 0x400, subnormal, normal))
}

#[inline(always)]
fn widen_brain(bytes: [u8; 2]) -> f32 {
    f32::from_bits(u32::from(u16::from_le_bytes(bytes)) << 16)
}

fn decode<const WIDTH: usize>(
    vector: &[u8],
    out: &mut [f32],
    element: impl Fn([u8; WIDTH]) -> f32,
) {
    for (out, &bytes) in out.iter_mut().zip(vector.as_chunks().0) {
        *out = element(bytes);
    }
}

impl Space {
    /// Parses the words after `VECTOR`.
    pub(super) fn parse(words: &mut Words<'_>) -> Result<Space> {
        let algorithm = words.one_of(
            "vector similarity algorithm",
            &["FLAT", "HNSW", "SVS-VAMANA"],
        )?;
        let tuning = match algorithm {
            "FLAT" => Vec::new(),
            "HNSW" => vec![("M", 16), ("ef_construction", 200)],
            _ => vec![("graph_max_degree", 32), ("construction_window_size", 200)],
        };
        let mut space = Space {
            algorithm,
            tuning,
            ..Space::default()
        };
        let mut own = words.counted("vector similarity number of parameters")?;
        while let Some(word) = own.take() {
            let name = keyword(word);
            let option = &format!("vector similarity {algorithm} index `{name}`");
            let tuned = space
                .tuning
                .iter_mut()
                .find(|it| it.0.eq_ignore_ascii_case(&name));
            match (algorithm, name.as_str()) {
                _ if let Some(tuned) = tuned => tuned.1 = own.within(option, 1..)?,
                (_, "TYPE") => space.element = own.one_of(option, &ELEMENTS)?,
                (_, "DIM") => space.dimensions = own.within(option, 1..=DIMENSIONS_MAX)?,
                (_, "DISTANCE_METRIC") => {
                    space.metric = own.one_of(option, &["L2", "IP", "COSINE"])?;
                }
                ("FLAT", "INITIAL_CAP" | "BLOCK_SIZE")
                | ("HNSW", "INITIAL_CAP")
                | ("SVS-VAMANA", "REDUCE" | "TRAINING_THRESHOLD") => {
                    _ = own.number::<u64>(option)?;
                }
                ("HNSW", "EF_RUNTIME") | ("SVS-VAMANA", "SEARCH_WINDOW_SIZE") => {
                    space.hints.width = Some(own.number(option)?).filter(|&it| it > 0);
                }
                ("HNSW" | "SVS-VAMANA", "EPSILON") => {
                    space.hints.epsilon = Some(own.within(option, 0.0..)?);
                }
                ("HNSW", "RERANK") => _ = own.one_of(option, &["TRUE", "FALSE"])?,
                ("SVS-VAMANA", "COMPRESSION") => _ = own.one_of(option, &COMPRESSIONS)?,
                _ => {
                    return Err(Error::arguments(format_args!(
                        "Bad arguments for algorithm {algorithm}: {}",
                        shown(word)
                    )));
                }
            }
        }
        let missing = match space {
            Space { element: "", .. } => "TYPE",
            Space { dimensions: 0, .. } => "DIM",
            Space { metric: "", .. } => "DISTANCE_METRIC",
            _ => return Ok(space),
        };
        Err(Error::arguments(format_args!(
            "Missing mandatory parameter: cannot create {algorithm} index without specifying {missing} argument"
        )))
    }

    /// The bytes of one vector.
    pub(super) fn bytes(&self) -> usize {
        self.dimensions
            * match self.element {
                "FLOAT64" => 8,
                "FLOAT32" => 4,
                "FLOAT16" | "BFLOAT16" => 2,
                _ => 1,
            }
    }

    /// Whether a copy of a vector costs much memory.
    pub(super) fn is_long(&self) -> bool {
        self.bytes() > SHORT_BYTES_MAX
    }

    /// Whether it has a graph, or at least codes that are faster to scan than the vectors.
    pub(super) fn has_codes(&self) -> bool {
        self.degree() > 0 || self.is_long() && self.bytes() > self.dimensions
    }

    /// Whether a segment reads the vectors of hashes from these, instead of copying them.
    pub(super) fn is_shared(&self) -> bool {
        self.has_codes() && self.is_long()
    }

    /// The `M` of its graph; 0 for `FLAT`.
    pub(super) fn degree(&self) -> usize {
        self.tuning.first().map_or(0, |&(name, value)| {
            (if name == "M" { value } else { value / 2 }).clamp(4, 128) as usize
        })
    }

    /// The width of the walk that finds the links of a new node.
    pub(super) fn construction_width(&self) -> usize {
        self.tuning
            .get(1)
            .map_or(0, |it| (it.1 as usize).clamp(self.degree(), 4_096))
    }

    /// Converts the elements of a vector.
    pub(super) fn decode(&self, vector: &[u8], out: &mut [f32]) {
        match self.element {
            "FLOAT32" => decode(vector, out, f32::from_le_bytes),
            "FLOAT64" => decode(vector, out, |it| f64::from_le_bytes(it) as f32),
            "FLOAT16" => decode(vector, out, widen),
            "BFLOAT16" => decode(vector, out, widen_brain),
            "INT8" => decode(vector, out, |it| i8::from_le_bytes(it).into()),
            _ => decode(vector, out, |it| u8::from_le_bytes(it).into()),
        }
    }

    /// Appends an element; `None` if the number is no integer of that type.
    pub(super) fn push(&self, value: f64, out: &mut Vec<u8>) -> Option<()> {
        match self.element {
            "FLOAT32" => out.extend((value as f32).to_le_bytes()),
            "FLOAT64" => out.extend(value.to_le_bytes()),
            "FLOAT16" => out.extend(f16::from_f64(value).to_le_bytes()),
            "BFLOAT16" => out.extend(bf16::from_f64(value).to_le_bytes()),
            "INT8" if f64::from(value as i8) == value => out.extend((value as i8).to_le_bytes()),
            "UINT8" if f64::from(value as u8) == value => out.push(value as u8),
            _ => return None,
        }
        Some(())
    }

    /// Its metric: the squared Euclidean distance, or 1 minus the inner product or the cosine.
    pub(super) fn distance(&self, vector: &[u8]) -> Distance {
        match self.element {
            "FLOAT32" => distance(self, vector, f32::from_le_bytes),
            "FLOAT64" => distance(self, vector, f64::from_le_bytes),
            "FLOAT16" => distance(self, vector, widen),
            "BFLOAT16" => distance(self, vector, widen_brain),
            "INT8" => distance(self, vector, |it| f32::from(i8::from_le_bytes(it))),
            _ => distance(self, vector, |it| f32::from(u8::from_le_bytes(it))),
        }
    }
}
