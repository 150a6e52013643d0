//! Computes the next state of a large [bundle](crate::command::layout::bundle) from the report of its shard.

use bytes::Bytes;

use crate::command::codec::Encoded;
use crate::command::encode::{self, Change};
use crate::command::layout::bundle::{Bundle, Copying, Hindrance, Stage};
use crate::command::layout::{Layout, POSITIONS};
use crate::command::loan::Record;
use crate::store::departure::{Departure, Pieces, Report};

/// The part of a step that concerns a large bundle.
#[derive(Default)]
pub struct Advance {
    /// The position at which the step ends.
    pub end: u64,
    /// The copy after the step.
    pub copying: Option<Copying>,
    /// The tag that stays, with its shard.
    pub stayed: Option<(Bundle, u16, Hindrance)>,
    /// A shard, and its records: pieces or a purge.
    pub records: Option<(u16, Bytes)>,
    /// The source, and the changes that remove the keys there.
    pub removals: Option<(u16, Bytes)>,
    /// If a copy begins: its target, and about how many bytes it will have.
    pub begun: Option<(u16, u64)>,
    /// Bytes of the pieces.
    pub bytes: u64,
    /// Whether the next step can lock the bundle, and hand it over.
    pub is_complete: bool,
    /// Whether the clients of the bundle wait for the next steps.
    pub is_urgent: bool,
}

impl Advance {
    /// The advance after the departures of all shards, in order. `lacks_space`: the target cannot take the bundle.
    pub fn of(layout: &Layout, found: &[&Departure], lacks_space: bool) -> Advance {
        let end = found.iter().map(|it| it.end).min();
        let unchanged = Advance {
            end: end.expect("`main` takes part"),
            copying: layout.copying().cloned(),
            ..Advance::default()
        };
        let report = |shard: u16| found.get(usize::from(shard))?.report.0.as_ref();
        // The other shards may still have the layout before a reversal.
        if layout.boundary.preparing > 0 {
            return unchanged;
        }
        let Some(copying) = layout.copying() else {
            return unchanged.begin(layout, found, lacks_space);
        };
        match (copying.stage, report(copying.source)) {
            (Stage::Purging(shard, start), _) => match report(shard) {
                Some(&Report::Purge(end)) => purge(layout, copying, shard, (start, end)),
                _ => unchanged,
            },
            _ if lacks_space => {
                let hindrance = layout.may_leave_tag().then_some(Hindrance::Space);
                abandon(layout, copying, hindrance)
            }
            (Stage::Sending(_, bytes), Some(Report::Pieces(pieces))) => {
                send(layout, copying, (bytes, pieces), unchanged.end)
            }
            (_, Some(Report::Outrun)) if !layout.is_forced() => {
                abandon(layout, copying, Some(Hindrance::Writes))
            }
            (_, Some(_)) => abandon(layout, copying, None),
            (_, None) => unchanged,
        }
    }

    /// Begins to copy the large bundle at which the step ends, if there is one.
    fn begin(mut self, layout: &Layout, found: &[&Departure], lacks_space: bool) -> Advance {
        let large = (0..).zip(found).find_map(|(shard, it)| match &it.report.0 {
            Some(Report::Large(bundle, bytes)) if it.end == self.end => {
                Some((shard, bundle, bytes))
            }
            _ => None,
        });
        match large {
            Some((source, bundle, _)) if lacks_space => {
                self.stayed = Some((bundle.clone(), source, Hindrance::Space));
            }
            Some((source, bundle, &bytes)) => {
                let target = layout.to.owner(bundle.name());
                self.begun = Some((target, bytes));
                self.copying = Some(Copying {
                    bundle: bundle.clone(),
                    source,
                    target,
                    stage: Stage::Sending(0, 0),
                });
            }
            None => {}
        }
        self
    }
}

/// Passes pieces on. If the step gets past the bundle, that has moved.
fn send(layout: &Layout, copying: &Copying, (sent, pieces): (u64, &Pieces), end: u64) -> Advance {
    let (bytes, has_moved) = (pieces.records.len() as u64, end > layout.boundary.start);
    assert!(!has_moved || pieces.are_complete, "a bundle moves whole");
    let removals = pieces.removals.clone().filter(|_| has_moved);
    let stage = match has_moved {
        true => removals
            .is_none()
            .then_some(Stage::Purging(copying.source, 0)),
        false => Some(Stage::Sending(pieces.token, sent + bytes)),
    };
    Advance {
        end,
        copying: stage.map(|stage| Copying {
            stage,
            ..copying.clone()
        }),
        records: Some((copying.target, pieces.records.clone())),
        removals: removals.map(|it| (copying.source, it)),
        bytes,
        is_complete: pieces.are_complete && !has_moved,
        is_urgent: pieces.are_urgent && !has_moved,
        ..Advance::default()
    }
}

/// Gives a copy up. Without a hindrance it begins again after the purge.
fn abandon(layout: &Layout, copying: &Copying, hindrance: Option<Hindrance>) -> Advance {
    Advance {
        end: layout.boundary.start,
        copying: Some(copying.abandoned()),
        stayed: hindrance.map(|it| (copying.bundle.clone(), copying.source, it)),
        ..Advance::default()
    }
}

fn purge(layout: &Layout, copying: &Copying, shard: u16, (start, end): (u64, u64)) -> Advance {
    let mut record = Vec::new();
    encode::encode(
        &Change::Loan(&Record::Purge(start, end).encode()),
        &mut record,
    );
    Advance {
        end: layout.boundary.start,
        copying: (end < POSITIONS).then(|| Copying {
            stage: Stage::Purging(shard, end),
            ..copying.clone()
        }),
        records: Some((shard, record.into())),
        ..Advance::default()
    }
}
