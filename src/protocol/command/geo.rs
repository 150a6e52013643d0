//! Geographical indexes, which are sorted sets: commands, operations and parsers.
//!
//! The score of a member is the [geohash](super::geohash) of its position. GEOADD is written to the log as ZADD.

use super::data::{ArgumentError, Call, Command, Many, Parsed};
use super::geohash::Position;
use super::op::Action;
use super::operands::{
    AddOptions, GeoArea, GeoCentre, GeoDetails, GeoOrder, GeoSearch, ScoredMembers,
};
use super::parse::{NOT_A_FLOAT, SYNTAX, double, integer, is};
use crate::wire::request::Args;

macro_rules! geo_commands {
    ([$($rows:tt)*] $next:ident $($rest:ident)*) => { $next! { [$($rows)*
        Geoadd(geo::add) "geoadd" -5 [WRITE DENYOOM] ONE Geo "3.2.0"
            {Write Leader Movable [RW UPDATE] []} "O(M*log(N)) for M given members and a set of N"
            "key [NX|XX] [CH] longitude latitude member [longitude latitude member ...]"
            "Adds members with their positions to a sorted set, or moves them; returns how many are new.",
        Geopos(geo::positions) "geopos" -2 [READONLY] ONE Geo "3.2.0"
            {Read Leader Movable [RO ACCESS] []} "O(M*log(N)) for M given members and a set of N"
            "key [member [member ...]]"
            "Returns the longitudes and latitudes of members, nil for absent ones.",
        Geodist(geo::distance) "geodist" -4 [READONLY] ONE Geo "3.2.0"
            {Read Leader Movable [RO ACCESS] []} "O(log(N)) where N is the number of members"
            "key member1 member2 [M|KM|FT|MI]"
            "Returns the distance between two members, or nil.",
        Geohash(geo::hashes) "geohash" -2 [READONLY] ONE Geo "3.2.0"
            {Read Leader Movable [RO ACCESS] []} "O(M*log(N)) for M given members and a set of N"
            "key [member [member ...]]"
            "Returns the positions of members as standard geohashes, nil for absent ones.",
        Geosearch(geo::search) "geosearch" -7 [READONLY] ONE Geo "6.2.0"
            {Read Leader Movable [RO ACCESS] []} "O(log(N)+M*log(M)) for N members, M of them in the cells around the area"
            "key [FROMMEMBER member|FROMLONLAT longitude latitude] \
             <BYRADIUS radius unit|BYBOX width height unit|BYPOLYGON count longitude latitude ...> \
             [ASC|DESC] [COUNT count [ANY]] [WITHCOORD] [WITHDIST] [WITHHASH]"
            "Returns the members within a circle, a box or a polygon.",
        Geosearchstore(geo::search_store) "geosearchstore" -8 [WRITE DENYOOM] TWO Geo "6.2.0"
            {Write Leader Movable [OW UPDATE, RO ACCESS] []}
            "O(log(N)+M*log(M)) for N members, M of them in the cells around the area"
            "destination source [FROMMEMBER member|FROMLONLAT longitude latitude] \
             <BYRADIUS radius unit|BYBOX width height unit|BYPOLYGON count longitude latitude ...> [ASC|DESC] [COUNT count [ANY]] [STOREDIST]"
            "Stores the members within a circle, a box or a polygon, STOREDIST with their distances; returns their number.",
        Georadius(geo::radius) "georadius" -6 [WRITE DENYOOM] STORED Geo "3.2.0"
            {Write Leader Movable [RO ACCESS, OW UPDATE] []}
            "O(log(N)+M*log(M)) for N members, M of them in the cells around the area"
            "key longitude latitude radius unit [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count [ANY]] [ASC|DESC] [STORE key|STOREDIST key]"
            "As GEOSEARCH for a circle around a position; STORE and STOREDIST store the members.",
        GeoradiusRo(geo::radius_ro) "georadius_ro" -6 [READONLY] ONE Geo "3.2.10"
            {Read Leader Movable [RO ACCESS] []} "O(log(N)+M*log(M)) for N members, M of them in the cells around the area"
            "key longitude latitude radius unit [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count [ANY]] [ASC|DESC]"
            "As GEORADIUS, but stores nothing.",
        Georadiusbymember(geo::radius_by_member) "georadiusbymember" -5 [WRITE DENYOOM] STORED Geo "3.2.0"
            {Write Leader Movable [RO ACCESS, OW UPDATE] []}
            "O(log(N)+M*log(M)) for N members, M of them in the cells around the area"
            "key member radius unit [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count [ANY]] [ASC|DESC] [STORE key|STOREDIST key]"
            "As GEOSEARCH for a circle around a member; STORE and STOREDIST store the members.",
        GeoradiusbymemberRo(geo::radius_by_member_ro) "georadiusbymember_ro" -5 [READONLY] ONE Geo "3.2.10"
            {Read Leader Movable [RO ACCESS] []} "O(log(N)+M*log(M)) for N members, M of them in the cells around the area"
            "key member radius unit [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count [ANY]] [ASC|DESC]"
            "As GEORADIUSBYMEMBER, but stores nothing.",
    ] $($rest)* } };
}

macro_rules! geo_operations {
    ([$($reads:tt)*] [$($writes:tt)*] $next:ident $($rest:ident)*) => { $next! {
        [$($reads)*
            /// The positions of members, nil for absent ones.
            SortedSet GeoPos { members: Strings<'a> },
            /// The geohashes of members, nil for absent ones.
            SortedSet GeoHash { members: Strings<'a> },
            /// The distance between two members in a unit of so many metres, or nil.
            SortedSet GeoDist { members: [&'a [u8]; 2], unit_m: f64 },
            /// The members that are found, each with these details.
            SortedSet GeoSearch { search: GeoSearch<'a>, details: GeoDetails },
        ]
        [$($writes)*]
        $($rest)*
    } };
}

fn position(longitude: &[u8], latitude: &[u8]) -> Result<Position, ArgumentError> {
    let [longitude, latitude] = [longitude, latitude].map(|text| double(text).ok_or(NOT_A_FLOAT));
    let position = Position {
        longitude: longitude?,
        latitude: latitude?,
    };
    match position.is_valid() {
        true => Ok(position),
        false => Err(format!(
            "ERR invalid longitude,latitude pair {:.6},{:.6}",
            position.longitude, position.latitude
        )
        .into_bytes()
        .into()),
    }
}

/// The length of a unit in metres.
fn unit_m(name: &[u8]) -> Result<f64, ArgumentError> {
    match () {
        () if is(name, "M") => Ok(1.0),
        () if is(name, "KM") => Ok(1000.0),
        () if is(name, "FT") => Ok(0.3048),
        () if is(name, "MI") => Ok(1609.34),
        () => Err(ArgumentError::new(
            "ERR unsupported unit provided. please use M, KM, FT, MI",
        )),
    }
}

/// A circle, from its radius and the unit.
fn circle(radius: &[u8], unit: &[u8]) -> Result<(GeoArea, f64), ArgumentError> {
    let radius = double(radius).ok_or(ArgumentError::new("ERR need numeric radius"))?;
    if radius < 0.0 {
        return Err(ArgumentError::new("ERR radius cannot be negative"));
    }
    let unit_m = unit_m(unit)?;
    let radius_m = radius * unit_m;
    Ok((GeoArea::Circle { radius_m }, unit_m))
}

fn rectangle(width: &[u8], height: &[u8], unit: &[u8]) -> Result<(GeoArea, f64), ArgumentError> {
    let width = double(width).ok_or(ArgumentError::new("ERR need numeric width"))?;
    let height = double(height).ok_or(ArgumentError::new("ERR need numeric height"))?;
    if width < 0.0 || height < 0.0 {
        return Err(ArgumentError::new("ERR height or width cannot be negative"));
    }
    let unit_m = unit_m(unit)?;
    let (width_m, height_m) = (width * unit_m, height * unit_m);
    Ok((GeoArea::Box { width_m, height_m }, unit_m))
}

pub(super) fn add(call: Call<'_>) -> Parsed<'_> {
    let (args, mut options, mut at) = (call.args, AddOptions::default(), 2);
    while let Some(word) = args.get(at) {
        options.0 |= match () {
            () if is(word, "NX") => AddOptions::ABSENT.0,
            () if is(word, "XX") => AddOptions::PRESENT.0,
            () if is(word, "CH") => AddOptions::CHANGED.0,
            () => break,
        };
        at += 1;
    }
    let places = args.skip(at);
    let is_contradictory = options.has(AddOptions::ABSENT) && options.has(AddOptions::PRESENT);
    if places.is_empty() || !places.len().is_multiple_of(3) || is_contradictory {
        return Err(SYNTAX);
    }
    let hashed = |at: usize| {
        let position = position(places.at(at), places.at(at + 1))?;
        Ok((position.hash() as f64, places.at(at + 2)))
    };
    let members: Result<Vec<_>, ArgumentError> = (0..places.len()).step_by(3).map(hashed).collect();
    call.one(Action::ZAdd {
        options,
        members: ScoredMembers::Numbers(members?),
    })
}

pub(super) fn positions(call: Call<'_>) -> Parsed<'_> {
    let members = call.args.skip(2).into();
    call.one(Action::GeoPos { members })
}

pub(super) fn hashes(call: Call<'_>) -> Parsed<'_> {
    let members = call.args.skip(2).into();
    call.one(Action::GeoHash { members })
}

pub(super) fn distance(call: Call<'_>) -> Parsed<'_> {
    let unit_m = match call.args.get(4) {
        Some(_) if call.args.len() > 5 => return Err(SYNTAX),
        Some(unit) => unit_m(unit)?,
        None => 1.0,
    };
    call.one(Action::GeoDist {
        members: [call.args.at(2), call.args.at(3)],
        unit_m,
    })
}

/// The positions that follow their number.
fn polygon(args: Args<'_>) -> Result<Box<[Position]>, ArgumentError> {
    const TOO_FEW: ArgumentError =
        ArgumentError::new("ERR GEOSEARCH BYPOLYGON must have at least 3 vertices");
    let count =
        integer(args.at(0)).map_err(|_| ArgumentError::new("ERR invalid number of vertices"))?;
    let count = usize::try_from(count)
        .ok()
        .filter(|&count| count >= 3 && count <= (args.len() - 1) / 2);
    let vertex = |nth: usize| position(args.at(1 + 2 * nth), args.at(2 + 2 * nth));
    (0..count.ok_or(TOO_FEW)?).map(vertex).collect()
}

/// The form of a search.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    /// GEOSEARCH.
    Search,
    /// GEOSEARCHSTORE.
    SearchStore,
    /// GEORADIUS, GEORADIUSBYMEMBER.
    Radius,
    /// GEORADIUS_RO, GEORADIUSBYMEMBER_RO.
    RadiusRo,
}

/// The options of a search.
#[derive(Default)]
struct Options<'a> {
    centre: Option<GeoCentre<'a>>,
    /// With the length of its unit in metres.
    area: Option<(GeoArea, f64)>,
    order: GeoOrder,
    count: Option<usize>,
    is_any: bool,
    details: GeoDetails,
    /// The key of STORE or STOREDIST.
    to: Option<&'a [u8]>,
    stores_distance: bool,
}

impl<'a> Options<'a> {
    /// Parses an option that any search has. Returns the number of its arguments; `None` if it is another option.
    fn parse_common(
        &mut self,
        word: &[u8],
        rest: Args<'a>,
    ) -> Result<Option<usize>, ArgumentError> {
        match () {
            () if is(word, "WITHDIST") => self.details.with_distance = true,
            () if is(word, "WITHHASH") => self.details.with_hash = true,
            () if is(word, "WITHCOORD") => self.details.with_position = true,
            () if is(word, "ANY") => self.is_any = true,
            () if is(word, "ASC") => self.order = GeoOrder::Nearest,
            () if is(word, "DESC") => self.order = GeoOrder::Farthest,
            () if is(word, "COUNT") && !rest.is_empty() => {
                let count = integer(rest.at(0))?;
                let count = usize::try_from(count).ok().filter(|&count| count > 0);
                self.count = Some(count.ok_or(ArgumentError::new("ERR COUNT must be > 0"))?);
                return Ok(Some(1));
            }
            () => return Ok(None),
        }
        Ok(Some(0))
    }

    /// Parses an option that only some searches have. Returns the number of its arguments.
    fn parse_special(
        &mut self,
        form: Form,
        word: &[u8],
        rest: Args<'a>,
    ) -> Result<usize, ArgumentError> {
        let is_search = matches!(form, Form::Search | Form::SearchStore);
        let is = |name, operands| is(word, name) && rest.len() >= operands;
        let has_position = matches!(self.centre, Some(GeoCentre::Position(_)));
        let has_member = matches!(self.centre, Some(GeoCentre::Member(_)));
        let has_box = matches!(self.area, Some((GeoArea::Box { .. }, _)));
        let has_circle = matches!(self.area, Some((GeoArea::Circle { .. }, _)));
        let has_polygon = matches!(self.area, Some((GeoArea::Polygon { .. }, _)));
        match () {
            () if form == Form::Radius && (is("STORE", 1) || is("STOREDIST", 1)) => {
                self.to = Some(rest.at(0));
                self.stores_distance = is("STOREDIST", 1);
                Ok(1)
            }
            () if form == Form::SearchStore && is("STOREDIST", 0) => {
                self.stores_distance = true;
                Ok(0)
            }
            () if has_polygon => Err(SYNTAX),
            () if is_search
                && is("BYPOLYGON", 3)
                && self.centre.is_none()
                && self.area.is_none() =>
            {
                let vertices = polygon(rest)?;
                let operands = 1 + 2 * vertices.len();
                self.centre = Some(GeoCentre::Position(Position::centroid(&vertices)));
                self.area = Some((GeoArea::Polygon { vertices }, 1.0));
                Ok(operands)
            }
            () if is_search && is("FROMMEMBER", 1) && !has_position => {
                self.centre = Some(GeoCentre::Member(rest.at(0)));
                Ok(1)
            }
            () if is_search && is("FROMLONLAT", 2) && !has_member => {
                self.centre = Some(GeoCentre::Position(position(rest.at(0), rest.at(1))?));
                Ok(2)
            }
            () if is_search && is("BYRADIUS", 2) && !has_box => {
                self.area = Some(circle(rest.at(0), rest.at(1))?);
                Ok(2)
            }
            () if is_search && is("BYBOX", 3) && !has_circle => {
                self.area = Some(rectangle(rest.at(0), rest.at(1), rest.at(2))?);
                Ok(3)
            }
            () => Err(SYNTAX),
        }
    }

    /// Checks the options together and makes the command from them.
    fn finish(self, call: Call<'a>, form: Form) -> Parsed<'a> {
        if self.to.is_some() && self.details != GeoDetails::default() {
            let name = match form {
                Form::SearchStore => "GEOSEARCHSTORE",
                _ => "STORE option in GEORADIUS",
            };
            let text = format!(
                "ERR {name} is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
            );
            return Err(text.into_bytes().into());
        }
        let missing = |options: &str| {
            let text = format!("ERR exactly one of {options} can be specified for ");
            ArgumentError::from([text.as_bytes(), call.args.at(0)].concat())
        };
        let centre = self
            .centre
            .ok_or_else(|| missing("FROMMEMBER or FROMLONLAT"))?;
        let (area, unit_m) = self.area.ok_or_else(|| missing("BYRADIUS and BYBOX"))?;
        if self.is_any && self.count.is_none() {
            return Err(ArgumentError::new(
                "ERR the ANY argument requires COUNT argument",
            ));
        }
        // The first members are those that are nearest, unless any will do.
        let order = match self.order {
            GeoOrder::None if self.count.is_some() && !self.is_any => GeoOrder::Nearest,
            order => order,
        };
        let search = GeoSearch {
            centre,
            area,
            unit_m,
            order,
            count: self.count.unwrap_or(usize::MAX),
            is_any: self.is_any,
        };
        match self.to {
            Some(to) => Ok(Command::Many(Many::StorePlaces {
                to,
                from: call.args.at(if form == Form::SearchStore { 2 } else { 1 }),
                search: Box::new(search),
                with_distances: self.stores_distance,
                is_search: form == Form::SearchStore,
            })),
            None => call.one(Action::GeoSearch {
                search,
                details: self.details,
            }),
        }
    }
}

/// Parses the options from the argument `at` on.
fn parse_search<'a>(
    call: Call<'a>,
    form: Form,
    mut at: usize,
    mut options: Options<'a>,
) -> Parsed<'a> {
    while let Some(word) = call.args.get(at) {
        let rest = call.args.skip(at + 1);
        at += 1 + match options.parse_common(word, rest)? {
            Some(operands) => operands,
            None => options.parse_special(form, word, rest)?,
        };
    }
    options.finish(call, form)
}

pub(super) fn search(call: Call<'_>) -> Parsed<'_> {
    parse_search(call, Form::Search, 2, Options::default())
}

pub(super) fn search_store(call: Call<'_>) -> Parsed<'_> {
    let options = Options {
        to: Some(call.args.at(1)),
        ..Options::default()
    };
    parse_search(call, Form::SearchStore, 3, options)
}

fn radius_of(call: Call<'_>, form: Form) -> Parsed<'_> {
    let centre = position(call.args.at(2), call.args.at(3))?;
    let options = Options {
        centre: Some(GeoCentre::Position(centre)),
        area: Some(circle(call.args.at(4), call.args.at(5))?),
        ..Options::default()
    };
    parse_search(call, form, 6, options)
}

pub(super) fn radius(call: Call<'_>) -> Parsed<'_> {
    radius_of(call, Form::Radius)
}

pub(super) fn radius_ro(call: Call<'_>) -> Parsed<'_> {
    radius_of(call, Form::RadiusRo)
}

fn radius_by_member_of(call: Call<'_>, form: Form) -> Parsed<'_> {
    let options = Options {
        centre: Some(GeoCentre::Member(call.args.at(2))),
        area: Some(circle(call.args.at(3), call.args.at(4))?),
        ..Options::default()
    };
    parse_search(call, form, 5, options)
}

pub(super) fn radius_by_member(call: Call<'_>) -> Parsed<'_> {
    radius_by_member_of(call, Form::Radius)
}

pub(super) fn radius_by_member_ro(call: Call<'_>) -> Parsed<'_> {
    radius_by_member_of(call, Form::RadiusRo)
}
