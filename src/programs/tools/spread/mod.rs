//! `marline spread` and `marline gather`: `follow` requests a move and waits for its end, `advice` lists the largest
//! prefixes, and `report` reads the rows that both show.

pub(super) mod advice;
pub(super) mod follow;
pub(super) mod report;
