//! The images of large collections, which `main` receives in pieces: one in each round, without a run of the unit.
//!
//! A key is locked meanwhile, so its elements keep their positions, also on another leader. Another lock begins again.

use std::collections::BTreeMap;

use super::state::{Assembly, RemoteProgress};
use crate::command::codec::Encoded;
use crate::command::remote::{Call, Queries, Task};
use crate::engine::keyspace::Keyspace;
use crate::loan::borrower::Loan;

/// Adds the pieces in the grants of a unit to its images. Returns the queries for the next ones, by lender.
pub(super) fn receive(
    progress: &mut RemoteProgress,
    loans: &BTreeMap<u16, Loan>,
) -> BTreeMap<u16, Queries> {
    let (mut next, mut earlier) = (BTreeMap::new(), std::mem::take(&mut progress.assemblies));
    for (&lender, loan) in loans {
        let Some((queries, answers)) = loan.answered() else {
            continue;
        };
        let lock = loan.grant.as_ref().expect("it has the answers").lock;
        for (place, calls) in &queries.calls {
            // The key may have got a value without pieces since an earlier attempt. The next run replaces the call.
            let key = answers.keys.get(place).filter(|it| it.has_pieces);
            let answer = key.and_then(|it| it.answers.first());
            let (
                [
                    Call {
                        task: Task::Piece(start),
                        ..
                    },
                ],
                Some(answer),
            ) = (&calls[..], answer)
            else {
                continue;
            };
            let known = earlier.remove(place).filter(|it| it.lock == lock);
            let mut assembly = known.unwrap_or_else(|| Assembly::new(lock));
            if assembly.next == Some(*start)
                && let Ok(after) = Encoded::decode(&answer.reply)
            {
                assembly.value.extend(&answer.image);
                assembly.next = after;
            }
            if let Some(start) = assembly.next {
                let queries = next.entry(lender).or_insert_with(|| queries.clone());
                queries
                    .calls
                    .insert(place.clone(), vec![Call::of(Task::Piece(start))]);
            }
            progress.assemblies.insert(place.clone(), assembly);
        }
    }
    next
}

/// Gives the next run the images that are complete, without copying them.
pub(super) fn add_to_images(keyspace: &mut Keyspace, progress: &RemoteProgress) {
    for ((db, key), assembly) in &progress.assemblies {
        debug_assert_eq!(assembly.next, None, "a unit runs on whole images");
        keyspace.add_image(*db, key, &assembly.value);
    }
}
