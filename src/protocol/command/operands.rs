//! What the operations on collections are made of: the options of their commands.
//!
//! Those that stand in the log have their bytes here. See [`field`](super::field).

use std::borrow::Cow;

use super::binary::{Coded, Malformed, Reader, put_fixed, put_number, put_string};
use super::field::{Field, Line};
use super::geohash::Position;
use super::strings::Strings;
use crate::wire::number;

/// The arguments of HSCAN, SSCAN and ZSCAN.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ElementScan<'a> {
    /// 0, or what the previous call returned.
    pub cursor: u64,
    /// MATCH.
    pub pattern: Option<&'a [u8]>,
    /// COUNT, at least 1.
    pub count: usize,
    /// Whether the reply has the values or scores.
    pub with_values: bool,
}

/// The arguments of HRANDFIELD, SRANDMEMBER and ZRANDMEMBER with a count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RandomChoice {
    /// So many different elements, or if it is negative, as many that may repeat.
    pub count: i64,
    /// WITHVALUES, WITHSCORES.
    pub with_values: bool,
    /// Decides the choice.
    pub random: u64,
}

/// A random number in the log; no command has an argument for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Random(pub u64);

impl Field<'_> for Random {
    fn encode(&self, out: &mut Vec<u8>) {
        put_fixed(self.0, out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        reader.fixed().map(Random)
    }

    fn describe(&self, _: &mut Line) {}
}

/// The optional count of a command that removes elements. Without one, the reply is the element itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PopCount(pub Option<u64>);

impl PopCount {
    /// Largest number of elements to remove.
    pub fn most(self) -> usize {
        let most = |count| usize::try_from(count).unwrap_or(usize::MAX);
        self.0.map_or(1, most)
    }
}

impl Field<'_> for PopCount {
    fn encode(&self, out: &mut Vec<u8>) {
        put_number(self.0.map_or(0, |count| count.saturating_add(1)), out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        reader
            .number()
            .map(|number| PopCount(number.checked_sub(1)))
    }

    fn describe(&self, line: &mut Line) {
        if let Some(count) = self.0 {
            line.number(count);
        }
    }
}

/// What HGETALL, HKEYS and HVALS return.
#[expect(missing_docs, reason = "the names say it")]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HashPart {
    FieldsAndValues,
    Fields,
    Values,
}

/// Where LINSERT inserts.
#[expect(missing_docs, reason = "the names are Redis's")]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    Before,
    After,
}

impl Field<'_> for Side {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push((*self == Side::After).code());
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(if reader.code()? {
            Side::After
        } else {
            Side::Before
        })
    }

    fn describe(&self, line: &mut Line) {
        line.word(if *self == Side::After {
            "AFTER"
        } else {
            "BEFORE"
        });
    }
}

/// An end of a list.
#[expect(missing_docs, reason = "the names are Redis's")]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    Left,
    Right,
}

/// The options of LPOS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListSearch {
    /// The first match to return, counted from 1; from the tail if negative.
    pub rank: i64,
    /// Largest number of matches, 0 for all; `None`: the reply is a single position.
    pub count: Option<usize>,
    /// Number of elements to compare, 0 for all.
    pub compared_max: usize,
}

/// Which fields must exist so that HSETEX sets any.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FieldCondition {
    /// No matter which.
    Any,
    /// None of those that are set.
    NoneExists,
    /// All of those that are set.
    AllExist,
}

impl FieldCondition {
    /// The option of HSETEX; empty if there is none.
    pub fn name(self) -> &'static str {
        match self {
            FieldCondition::Any => "",
            FieldCondition::NoneExists => "FNX",
            FieldCondition::AllExist => "FXX",
        }
    }
}

impl Field<'_> for FieldCondition {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(*self as u8);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        match reader.byte()? {
            0 => Ok(FieldCondition::Any),
            1 => Ok(FieldCondition::NoneExists),
            2 => Ok(FieldCondition::AllExist),
            code => Err(Malformed::Code {
                field: "the condition of HSETEX",
                code,
            }),
        }
    }

    fn describe(&self, line: &mut Line) {
        if *self != FieldCondition::Any {
            line.word(self.name());
        }
    }
}

/// Precedes the expiry of a field (eight bytes, little-endian) in a stored hash. A field without an expiry begins with
/// the length of its name, which never has these bytes.
pub const FIELD_EXPIRY_MARK: [u8; 2] = [0x80, 0];

/// Length of a score in a large sorted set.
pub const SCORE_BYTES: usize = 8;

/// A score as bytes that are in the order of the numbers. Those of small integers end with zeros, which a small sorted
/// set omits.
pub fn score_bytes(score: f64) -> [u8; SCORE_BYTES] {
    // Zero has no sign here.
    let bits = (score + 0.0).to_bits();
    let ordered = if bits >> 63 == 1 {
        !bits
    } else {
        bits | 1 << 63
    };
    ordered.to_be_bytes()
}

/// The bytes of a score as a number, with or without zeros at their end. The order is that of the scores.
#[inline]
pub fn score_order(bytes: &[u8]) -> u64 {
    match bytes.first_chunk() {
        Some(all) => u64::from_be_bytes(*all),
        None => {
            let mut all = [0; SCORE_BYTES];
            all[..bytes.len()].copy_from_slice(bytes);
            u64::from_be_bytes(all)
        }
    }
}

/// The score of these bytes, with or without zeros at their end.
pub fn score_of(bytes: &[u8]) -> f64 {
    let ordered = score_order(bytes);
    f64::from_bits(if ordered >> 63 == 1 {
        ordered & !(1 << 63)
    } else {
        !ordered
    })
}

/// The options of ZADD, as bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct AddOptions(pub(super) u8);

/// The options in the order of their bits.
pub(super) const ADD_OPTIONS: [&str; 6] = ["NX", "XX", "GT", "LT", "CH", "INCR"];

impl AddOptions {
    /// Only new members.
    pub const ABSENT: AddOptions = AddOptions(1);
    /// Only existing members.
    pub const PRESENT: AddOptions = AddOptions(1 << 1);
    /// No lower score.
    pub const GREATER: AddOptions = AddOptions(1 << 2);
    /// No higher score.
    pub const LESS: AddOptions = AddOptions(1 << 3);
    /// The reply counts changed members as well.
    pub const CHANGED: AddOptions = AddOptions(1 << 4);
    /// The score is added to the present one; the reply is the new score, or nil.
    pub const INCREMENT: AddOptions = AddOptions(1 << 5);

    /// Whether an option is set.
    pub fn has(self, option: AddOptions) -> bool {
        self.0 & option.0 != 0
    }
}

impl Field<'_> for AddOptions {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.0);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        match reader.byte()? {
            code if code >> ADD_OPTIONS.len() != 0 => Err(Malformed::Code {
                field: "the options of ZADD",
                code,
            }),
            bits => Ok(AddOptions(bits)),
        }
    }

    fn describe(&self, line: &mut Line) {
        let set = ADD_OPTIONS
            .iter()
            .enumerate()
            .filter(|(bit, _)| self.0 >> bit & 1 != 0);
        set.for_each(|(_, word)| line.word(word));
    }
}

/// The members that ZADD adds, with their scores. The log has the scores as text.
#[derive(Debug, Clone)]
pub enum ScoredMembers<'a> {
    /// Scores and members alternate, as the client sent them.
    Pairs(Strings<'a>),
    /// Members with computed scores, such as the hashes of GEOADD.
    Numbers(Vec<(f64, &'a [u8])>),
}

impl<'a> ScoredMembers<'a> {
    /// The scores as text, each with its member.
    pub fn pairs(&self) -> impl Iterator<Item = (Cow<'a, [u8]>, &'a [u8])> {
        let (pairs, numbers) = match self {
            ScoredMembers::Pairs(pairs) => (Some(pairs.pairs()), &[][..]),
            ScoredMembers::Numbers(numbers) => (None, &numbers[..]),
        };
        let pairs = pairs.into_iter().flatten();
        let pairs = pairs.map(|(score, member)| (Cow::Borrowed(score), member));
        let text = |score| number::format_f64(score).into_bytes().into();
        pairs.chain(
            numbers
                .iter()
                .map(move |&(score, member)| (text(score), member)),
        )
    }
}

impl PartialEq for ScoredMembers<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.pairs().eq(other.pairs())
    }
}

impl<'a> Field<'a> for ScoredMembers<'a> {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            ScoredMembers::Pairs(pairs) => pairs.encode(out),
            ScoredMembers::Numbers(numbers) => {
                put_number(numbers.len() as u64 * 2, out);
                for (score, member) in self.pairs() {
                    put_string(&score, out);
                    put_string(member, out);
                }
            }
        }
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        Strings::decode(reader).map(ScoredMembers::Pairs)
    }

    fn describe(&self, line: &mut Line) {
        for (score, member) in self.pairs() {
            line.argument(&score);
            line.argument(member);
        }
    }
}

/// A range of a sorted set.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum SortedRange<'a> {
    /// By position; negative ones count from the end.
    Rank {
        /// First position.
        start: i64,
        /// Last position, included.
        stop: i64,
    },
    /// By score.
    Score {
        /// Lowest score.
        min: ScoreBound,
        /// Highest score.
        max: ScoreBound,
    },
    /// By the bytes of the members: `-`, `+`, or a member after `[` if it is included, or after `(` if not.
    Lex {
        /// First member.
        min: &'a [u8],
        /// Last member.
        max: &'a [u8],
    },
}

/// One end of a range of scores.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ScoreBound {
    /// The score.
    pub score: f64,
    /// Whether the score itself is outside of the range.
    pub is_excluded: bool,
}

impl Field<'_> for ScoreBound {
    fn encode(&self, out: &mut Vec<u8>) {
        self.is_excluded.encode(out);
        put_fixed(self.score.to_bits(), out);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (is_excluded, score) = (reader.code()?, f64::from_bits(reader.fixed()?));
        Ok(ScoreBound { score, is_excluded })
    }

    fn describe(&self, line: &mut Line) {
        let mark = if self.is_excluded { "(" } else { "" };
        line.word(&format!("{mark}{}", number::format_f64(self.score)));
    }
}

/// The part of a range that is returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Page {
    /// From the end to the start.
    pub is_reversed: bool,
    /// Number of members to skip.
    pub offset: usize,
    /// Largest number of members.
    pub limit: usize,
}

/// A search for members by their positions.
#[derive(Debug, Clone, PartialEq)]
pub struct GeoSearch<'a> {
    /// The centre of the area.
    pub centre: GeoCentre<'a>,
    /// Its form and size.
    pub area: GeoArea,
    /// The length of the unit of distances in metres.
    pub unit_m: f64,
    /// The order of the result.
    pub order: GeoOrder,
    /// Largest number of members, at least 1.
    pub count: usize,
    /// Whether the search ends when it has found so many members, wherever they are.
    pub is_any: bool,
}

/// The centre of a search.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum GeoCentre<'a> {
    /// A position.
    Position(Position),
    /// The position of a member.
    Member(&'a [u8]),
}

/// The area of a search.
#[expect(missing_docs, reason = "the text of a variant names its fields")]
#[derive(Debug, Clone, PartialEq)]
pub enum GeoArea {
    /// All positions within a distance.
    Circle { radius_m: f64 },
    /// A rectangle on the map, from west to east and from south to north.
    Box { width_m: f64, height_m: f64 },
    /// A polygon whose edges are straight in longitude and latitude.
    Polygon { vertices: Box<[Position]> },
}

/// The order of the members that a search returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum GeoOrder {
    /// That in which they are found.
    #[default]
    None,
    /// By distance, the nearest first.
    Nearest,
    /// By distance, the farthest first.
    Farthest,
}

/// What a search returns with each member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct GeoDetails {
    /// WITHDIST.
    pub with_distance: bool,
    /// WITHHASH.
    pub with_hash: bool,
    /// WITHCOORD.
    pub with_position: bool,
}
