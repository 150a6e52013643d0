//! `marline standby`: an [export](super::export) into a second cluster that never ends, and never wipes that cluster.
//!
//! ```text
//!   service: compare the ids ─▶ claim the record ─▶ copy, and report ─▶ failure ─▶ release the record ─▶ again
//! ```
//!
//! - `service`: the attempts, and the checks before each. `claim`: the copy of one attempt.
//! - `catalog_copy`: its users, settings and tables.
//! - `promotion`: `--promote`, `--reset` and `--unfence`. `fencer`: fences the source for a promotion.
//!   `stand_in`: the service that a promotion runs if it finds none.
//! - `site`: connects to one of the clusters. `ledger`: reads and replaces the [record](crate::catalog::standby).
//! - `lag`: reports to the source.
//!
//! Invariants:
//!
//! - Only the service that the record names can write. The nodes enforce that; no clock is involved.
//! - A value is read only from a source with the stored id, whose logs continue the stored positions.
//! - While the record has the phase `following`, the keys form a state that the source has had.
//! - When the record has the handover `complete`, the source accepts no write, and the standby has all earlier ones.

mod catalog_copy;
mod claim;
mod fencer;
mod lag;
mod ledger;
mod promotion;
mod service;
mod site;
mod stand_in;

use super::EXIT_OK;
use super::failure::Failure;
use super::options::Options;
use super::options::standby::Standby;

/// Runs `marline standby`.
pub(super) fn run(options: &Options, request: &Standby) -> Result<i32, Failure> {
    match request {
        Standby::Serve { target, serving } => service::run(options, target, serving)?,
        Standby::Promote { target, promoting } => {
            promotion::promote(target.as_deref().unwrap_or(options), *promoting)?;
        }
        Standby::Reset { target } => promotion::reset(target.as_deref().unwrap_or(options))?,
        Standby::Unfence { target } => promotion::unfence(target.as_deref().unwrap_or(options))?,
    }
    Ok(EXIT_OK)
}
