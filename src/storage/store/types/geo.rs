//! The operations on geographical indexes: sorted sets whose scores are [geohashes](crate::command::geohash).
//!
//! ```text
//! +----+----+----+   A search reads the members in the cell of its centre and in the eight cells around it, each a
//! | NW | N  | NE |   range of scores, and leaves out those that are not in its area. The cells are as small as the
//! +----+---___---+   area allows. Those that the area does not reach are skipped.
//! | W  | (  *  ) |
//! +----+---~~~---+
//! | SW | S  | SE |
//! +----+----+----+
//! ```
//!
//! The order of the cells is Redis's, because members are returned in it if no other order is requested.

use super::multi_key::Members;
use super::sorted_set;
use crate::command::geohash::{Cell, EARTH_RADIUS_M, Position, STEPS_MAX};
use crate::command::op::ValueType;
use crate::command::operands::{
    GeoArea, GeoCentre, GeoDetails, GeoOrder, GeoSearch, ScoreBound, SortedRange, score_of,
};
use crate::command::strings::Strings;
use crate::pulse;
use crate::store::Entry;
use crate::store::WRONG_TYPE;
use crate::store::structures::collection::View;
use crate::store::visit::Visit;
use crate::store::working;
use crate::wire::reply::Reply;

const NO_MEMBER: &str = "ERR could not decode requested zset member";
/// Half the width of the map in metres.
const MAP_RADIUS_M: f64 = 20_037_726.37;
/// The neighbours of a cell: to the east, to the north.
const NEIGHBOURS: [(i32, i32); 8] = [
    (0, 1),
    (0, -1),
    (1, 0),
    (-1, 0),
    (1, 1),
    (-1, 1),
    (1, -1),
    (-1, -1),
];

/// A member that was found.
struct Place<'e> {
    member: &'e [u8],
    score: f64,
    position: Position,
    /// From the centre, in the unit of the search.
    distance: f64,
}

fn position_of(all: View<'_>, member: &[u8]) -> Option<Position> {
    all.get(member)
        .map(|score| Position::of_score(score_of(score)))
}

fn put_position(position: Position, reply: &mut Reply<'_>) {
    reply.array(2);
    reply.double(position.longitude);
    reply.double(position.latitude);
}

/// Replies with a distance in ten-thousandths of its unit.
fn put_distance(distance: f64, reply: &mut Reply<'_>) {
    let parts = (distance * 10_000.0).round_ties_even() as u64;
    reply.bulk(format!("{}.{:04}", parts / 10_000, parts % 10_000).as_bytes());
}

pub(in crate::store) fn positions(
    visit: &mut Visit<'_, '_>,
    members: Strings<'_>,
    reply: &mut Reply<'_>,
) {
    let all = visit.collection();
    reply.array(members.len());
    for member in members.iter() {
        match all.and_then(|all| position_of(all, member)) {
            Some(position) => put_position(position, reply),
            None => reply.nil_array(),
        }
    }
}

pub(in crate::store) fn hashes(
    visit: &mut Visit<'_, '_>,
    members: Strings<'_>,
    reply: &mut Reply<'_>,
) {
    let all = visit.collection();
    reply.array(members.len());
    for member in members.iter() {
        match all.and_then(|all| position_of(all, member)) {
            Some(position) => reply.bulk(&position.text()),
            None => reply.nil(),
        }
    }
}

pub(in crate::store) fn distance(
    visit: &mut Visit<'_, '_>,
    members: [&[u8]; 2],
    unit_m: f64,
    reply: &mut Reply<'_>,
) {
    let all = visit.collection();
    match members.map(|member| all.and_then(|all| position_of(all, member))) {
        [Some(from), Some(to)] => put_distance(from.distance_m(to) / unit_m, reply),
        _ => reply.nil(),
    }
}

pub(in crate::store) fn search(
    visit: &mut Visit<'_, '_>,
    search: &GeoSearch<'_>,
    details: GeoDetails,
    reply: &mut Reply<'_>,
) {
    let Some(all) = visit.collection() else {
        return reply.array(0);
    };
    let found = match find(all, search) {
        Ok(found) => found,
        Err(text) => return reply.error(text),
    };
    let GeoDetails {
        with_distance,
        with_hash,
        with_position,
    } = details;
    let count = [with_distance, with_hash, with_position]
        .into_iter()
        .filter(|&is_set| is_set)
        .count();
    reply.array(found.len());
    for place in found {
        if count > 0 {
            reply.array(1 + count);
        }
        reply.bulk(place.member);
        if with_distance {
            put_distance(place.distance, reply);
        }
        if with_hash {
            reply.int(place.score as i64);
        }
        if with_position {
            put_position(place.position, reply);
        }
    }
}

/// The members that a search finds, as a sorted set has them: with their hashes, or with their distances.
///
/// # Errors
/// The entry has another type, or does not have the member in the centre.
pub fn members<'e>(
    entry: Option<Entry<'e>>,
    search: &GeoSearch<'_>,
    with_distances: bool,
) -> Result<Members<'e>, &'static str> {
    let Some(entry) = entry else {
        return Ok(Vec::new());
    };
    if entry.encoding.value_type() != ValueType::SortedSet {
        return Err(WRONG_TYPE);
    }
    let found = find(View::of(entry), search)?.into_iter();
    let mut members: Members<'e> = found
        .map(|place| match with_distances {
            true => (place.member, place.distance),
            false => (place.member, place.score),
        })
        .collect();
    members.sort_by(|(a, a_score), (b, b_score)| a_score.total_cmp(b_score).then(a.cmp(b)));
    Ok(members)
}

fn find<'e>(all: View<'e>, search: &GeoSearch<'_>) -> Result<Vec<Place<'e>>, &'static str> {
    let centre = match search.centre {
        GeoCentre::Position(position) => position,
        GeoCentre::Member(member) => position_of(all, member).ok_or(NO_MEMBER)?,
    };
    let enough = if search.is_any {
        search.count
    } else {
        usize::MAX
    };
    let in_cell = |cell: Cell| {
        let (min, max) = cell.scores();
        let bound = |score, is_excluded| ScoreBound { score, is_excluded };
        let (min, max) = (bound(min, false), bound(max, true));
        all.elements(sorted_set::positions(all, SortedRange::Score { min, max }))
    };
    let in_area = |(member, score): (&'e [u8], &[u8])| {
        let score = score_of(score);
        let position = Position::of_score(score);
        let distance = distance_within(&search.area, centre, position)? / search.unit_m;
        Some(Place {
            member,
            score,
            position,
            distance,
        })
    };
    let cells = cells(centre, &search.area).into_iter();
    let mut found = working::collect(cells.flat_map(in_cell).filter_map(in_area).take(enough))?;
    // Sorting takes at most as much again.
    working::ask(size_of_val(&found[..]))?;
    match search.order {
        GeoOrder::None => {}
        GeoOrder::Nearest => found.sort_by(|a, b| a.distance.total_cmp(&b.distance)),
        GeoOrder::Farthest => found.sort_by(|a, b| b.distance.total_cmp(&a.distance)),
    }
    found.truncate(search.count);
    Ok(found)
}

/// The distance of a position from the centre of an area in metres, if the position is in the area.
fn distance_within(area: &GeoArea, centre: Position, position: Position) -> Option<f64> {
    let is_within = match *area {
        GeoArea::Circle { radius_m } => {
            let distance_m = centre.distance_m(position);
            return (distance_m <= radius_m).then_some(distance_m);
        }
        GeoArea::Box { width_m, height_m } => {
            let to_north = (position.latitude - centre.latitude).to_radians().abs();
            let below = Position {
                latitude: position.latitude,
                ..centre
            };
            EARTH_RADIUS_M * to_north <= height_m / 2.0
                && below.distance_m(position) <= width_m / 2.0
        }
        GeoArea::Polygon { ref vertices } => {
            // A ray to the east from a position inside crosses an odd number of edges.
            let crosses = |(a, b): &(&Position, &Position)| {
                let (east, north) = (b.longitude - a.longitude, b.latitude - a.latitude);
                (a.latitude > position.latitude) != (b.latitude > position.latitude)
                    && position.longitude
                        < east * (position.latitude - a.latitude) / north + a.longitude
            };
            pulse::tick(vertices.len() / 16);
            let edges = vertices.iter().cycle().skip(1).zip(vertices);
            edges.filter(crosses).count() % 2 == 1
        }
    };
    is_within.then(|| centre.distance_m(position))
}

/// The radius of a circle that covers an area, in metres, and the limits of the area: west, south, east, north.
fn extent(centre: Position, area: &GeoArea) -> (f64, [f64; 4]) {
    let (radius_m, half_width_m, half_height_m) = match *area {
        GeoArea::Circle { radius_m } => (radius_m, radius_m, radius_m),
        GeoArea::Box { width_m, height_m } => {
            let (width_m, height_m) = (width_m / 2.0, height_m / 2.0);
            let diagonal_m = (width_m * width_m + height_m * height_m).sqrt();
            (diagonal_m, width_m, height_m)
        }
        GeoArea::Polygon { ref vertices } => return extent_of_polygon(centre, vertices),
    };
    let to_north = (half_height_m / EARTH_RADIUS_M).to_degrees();
    let (south, north) = (centre.latitude - to_north, centre.latitude + to_north);
    // A degree of longitude is shorter towards the poles.
    let farthest = if centre.latitude < 0.0 { south } else { north };
    let to_east = (half_width_m / EARTH_RADIUS_M / farthest.to_radians().cos()).to_degrees();
    let (west, east) = (centre.longitude - to_east, centre.longitude + to_east);
    (radius_m, [west, south, east, north])
}

fn extent_of_polygon(centre: Position, vertices: &[Position]) -> (f64, [f64; 4]) {
    let limits = |degrees: fn(&Position) -> f64| {
        let all = vertices.iter().map(degrees);
        all.fold([f64::MAX, f64::MIN], |[min, max], it| {
            [min.min(it), max.max(it)]
        })
    };
    let ([west, east], [south, north]) = (limits(|it| it.longitude), limits(|it| it.latitude));
    let corners = [(west, south), (west, north), (east, south), (east, north)];
    let distances = corners.map(|(longitude, latitude)| {
        centre.distance_m(Position {
            longitude,
            latitude,
        })
    });
    (
        distances.into_iter().fold(0.0, f64::max),
        [west, south, east, north],
    )
}

/// The cells in which the members of an area are, the one of its centre first.
fn cells(centre: Position, area: &GeoArea) -> Vec<Cell> {
    let (radius_m, [west, south, east, north]) = extent(centre, area);
    let mut steps = steps_for(radius_m, centre.latitude);
    let reaches_area = |steps| {
        let cell = Cell::of(centre, steps);
        let (to_east, to_north) = cell.neighbour(1, 1).ranges();
        let (to_west, to_south) = cell.neighbour(-1, -1).ranges();
        to_north.max >= north && to_south.min <= south && to_east.max >= east && to_west.min <= west
    };
    if steps > 1 && !reaches_area(steps) {
        steps -= 1;
    }
    let cell = Cell::of(centre, steps);
    let (longitudes, latitudes) = cell.ranges();
    let is_needed = |&(to_east, to_north): &(i32, i32)| {
        let is_out_of_reach = to_north < 0 && latitudes.min < south
            || to_north > 0 && latitudes.max > north
            || to_east < 0 && longitudes.min < west
            || to_east > 0 && longitudes.max > east;
        steps < 2 || !is_out_of_reach
    };
    let neighbours = NEIGHBOURS.into_iter().filter(is_needed);
    let mut cells = vec![cell];
    cells.extend(neighbours.map(|(to_east, to_north)| cell.neighbour(to_east, to_north)));
    // On a map of four cells, those on opposite sides are the same.
    cells.dedup();
    cells
}

/// How often the map is halved so that a cell and its neighbours cover a circle.
fn steps_for(radius_m: f64, latitude: f64) -> u32 {
    if radius_m == 0.0 {
        return STEPS_MAX;
    }
    let (mut steps, mut reach_m) = (-1, radius_m);
    while reach_m < MAP_RADIUS_M {
        reach_m *= 2.0;
        steps += 1;
    }
    let near_pole = [66.0, 80.0]
        .into_iter()
        .filter(|&limit| latitude.abs() > limit);
    steps -= near_pole.count() as i32;
    steps.clamp(1, STEPS_MAX as i32).cast_unsigned()
}
