//! A parsed query. Its fields are positions in the definition, and its words are terms.

use std::cell::RefCell;
use std::sync::Arc;

use super::columns::Bounds;
use super::definition::Definition;
use super::error::{Error, Result};
use super::graph::Graph;
use super::pattern::Pattern;
use super::schema::{Mask, Type};
use super::segment::Segment;
use super::vector::{Distance, Hints};
use super::words::keyword;
use crate::command::geohash::Position;

/// A graph, and the names of its vectors that may be within a radius; `None` for all.
type InRange = (Arc<Graph>, Option<Vec<u64>>);

/// A vector that is compared with those of a field.
#[derive(Clone)]
pub(super) struct Probe {
    pub(super) field: usize,
    pub(super) vector: Vec<u8>,
    pub(super) hints: Hints,
    /// The last search within the radius.
    pub(super) in_range: RefCell<Option<InRange>>,
    metric: Distance,
    pub(super) radius: f64,
    /// The column with the distance.
    pub(super) name: Option<Vec<u8>>,
}

impl Probe {
    pub(super) fn new(definition: &Definition, field: usize, vector: &[u8]) -> Result<Probe> {
        let Type::Vector(space) = &definition.fields[field].kind else {
            return Err(Error::syntax("Expected a VECTOR field"));
        };
        let (found, expected) = (vector.len(), space.bytes());
        if found != expected {
            let reason = format!(
                "query vector blob size ({found}) does not match index's expected size ({expected})."
            );
            return Err(Error::new(
                "QUERY_BAD",
                format_args!("Error parsing vector similarity query: {reason}"),
            ));
        }
        Ok(Probe {
            field,
            vector: vector.to_vec(),
            hints: space.hints,
            in_range: RefCell::default(),
            metric: space.distance(vector),
            radius: f64::INFINITY,
            name: None,
        })
    }

    /// The distance of a document's nearest vector, if that is within the radius. It is NaN for the cosine of a zero
    /// vector, which counts as the farthest.
    pub(super) fn distance(&self, segment: &Segment, doc: u32) -> Option<f64> {
        let vectors = segment.columns[self.field]
            .vectors
            .of(doc, &*segment.documents[doc as usize])
            .chunks(self.vector.len());
        let nearest = vectors.map(&*self.metric).reduce(f64::min);
        nearest.filter(|&it| it <= self.radius || self.radius == f64::INFINITY)
    }
}

/// How close the terms of an intersection must be.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Closeness {
    /// The most other words between them.
    pub(super) slop: Option<u32>,
    pub(super) is_ordered: bool,
}

impl Closeness {
    pub(super) const PHRASE: Closeness = Closeness {
        slop: Some(0),
        is_ordered: true,
    };
}

#[derive(Clone)]
pub(super) enum Kind {
    All,
    /// Terms in some text fields, or the tags of a field.
    Term {
        tags: Option<usize>,
        fields: Mask,
        pattern: Pattern,
    },
    Range(usize, Bounds),
    /// The places within so many metres.
    Near(usize, Position, f64),
    Missing(usize),
    Similar(Box<Probe>),
    Keys(Vec<Vec<u8>>),
    And(Vec<Node>, Closeness),
    /// Without children, it matches nothing.
    Or(Vec<Node>),
    Not(Box<Node>),
    /// Matches everything, and scores as its child.
    Optional(Box<Node>),
}

#[derive(Clone)]
pub(super) struct Node {
    pub(super) kind: Kind,
    /// The factor of its score.
    pub(super) weight: f64,
}

impl From<Kind> for Node {
    fn from(kind: Kind) -> Node {
        Node { kind, weight: 1.0 }
    }
}

impl Node {
    pub(super) fn nothing() -> Node {
        Kind::Or(Vec::new()).into()
    }

    /// Several nodes joined, the only one, or none.
    pub(super) fn joined(mut all: Vec<Node>, join: impl FnOnce(Vec<Node>) -> Kind) -> Option<Node> {
        if all.len() > 1 {
            Some(join(all).into())
        } else {
            all.pop()
        }
    }

    pub(super) fn near(
        field: usize,
        [longitude, latitude, radius]: [f64; 3],
        unit: &[u8],
    ) -> Result<Node> {
        let unit_m = match keyword(unit).as_str() {
            _ if longitude.abs() > 180.0 || latitude.abs() > 90.0 => Err("lat/lon"),
            _ if radius <= 0.0 => Err("radius"),
            "M" => Ok(1.0),
            "KM" => Ok(1_000.0),
            "MI" => Ok(1_609.34),
            "FT" => Ok(0.3048),
            _ => Err("unit"),
        };
        let unit_m =
            unit_m.map_err(|what| Error::syntax(format_args!("Invalid GeoFilter {what}")))?;
        Ok(Kind::Near(
            field,
            Position {
                longitude,
                latitude,
            },
            radius * unit_m,
        )
        .into())
    }

    pub(super) fn children(&self) -> &[Node] {
        match &self.kind {
            Kind::And(all, _) | Kind::Or(all) => all,
            Kind::Not(child) | Kind::Optional(child) => std::slice::from_ref(child),
            _ => &[],
        }
    }

    /// The node and all its descendants, in the order of the query.
    pub(super) fn walk(&self) -> impl Iterator<Item = &Node> {
        let mut stack = vec![self];
        std::iter::from_fn(move || {
            stack
                .pop()
                .inspect(|node| stack.extend(node.children().iter().rev()))
        })
    }
}

pub(super) struct Query {
    pub(super) root: Node,
    /// `KNN`: only so many of the matches count, the nearest ones.
    pub(super) nearest: Option<(usize, Probe)>,
}

impl Query {
    pub(super) fn probes(&self) -> impl Iterator<Item = &Probe> {
        let of_ranges = self.root.walk().filter_map(|node| match &node.kind {
            Kind::Similar(probe) => Some(&**probe),
            _ => None,
        });
        self.nearest.iter().map(|it| &it.1).chain(of_ranges)
    }
}
