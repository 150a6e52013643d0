//! What an import from a running server checks before it requests a snapshot.

use super::marker;
use super::replication::{self, Report, Status};
use crate::tools::connection::Target;
use crate::tools::failure::Failure;
use crate::tools::options::Copying;
use crate::tools::output::print_warning;
use crate::tools::transfer::guards::{self, refusal};
use crate::tools::transfer::link::{Link, info_field};
use crate::tools::transfer::slots::Slots;
use crate::wire::rdb::value::Producers;

/// Checks that the import destroys no data of the target, and that the target can become equal to the sources.
/// `slots` are those of all sources.
pub(super) fn before_import(
    target: &mut Link<'_>,
    sources: &[(Target<'_>, Slots)],
    slots: &Slots,
    copying: Copying,
) -> Result<(), Failure> {
    let mut reports = Vec::new();
    for (source, _) in sources.iter().filter(|_| copying.follow || copying.replace) {
        let report = Status::new(source).report();
        reports.push(report.map_err(|error| replication::failure(source, &error))?);
    }
    let info = target.info()?;
    if let Some(id) = info_field(&info, "master_replid")
        && reports.iter().any(|report| report.has_id(id))
    {
        return Err(Failure::error(
            "the target is the source itself, its master or its replica. Nothing was changed.",
        ));
    }
    if let Some((source, _)) = sources.first().filter(|_| copying.follow) {
        report_stream_defaults(source);
    }
    if copying.force {
        return Ok(());
    }
    if !copying.keep_existing {
        guards::require_marline(target)?;
    }
    match copying.replace {
        true if reports.iter().any(Report::may_have_keys) => Ok(()),
        true => guards::refuse_emptying(target, slots),
        false => require_no_remains(target, slots, copying),
    }
}

/// Without `--replace`, keys that the source has deleted stay in the target, and commands would build on them.
fn require_no_remains(
    target: &mut Link<'_>,
    slots: &Slots,
    copying: Copying,
) -> Result<(), Failure> {
    // The imports of other masters of a cluster may be running.
    if *slots == Slots::All
        && let Some(source) = marker::sources(target).unwrap_or_default().first()
    {
        return Err(marker::unfinished(source));
    }
    let server = target.target().to_string();
    if copying.follow && slots.has_keys(target)? {
        return Err(refusal(&format!(
            "{server} has keys. The writes of the source would build on them, and its FLUSHDB would delete them. \
             --replace deletes them first"
        )));
    }
    // The user may lack the permission for SCAN.
    if !copying.follow && !copying.keep_existing && slots.has_keys(target).unwrap_or(false) {
        print_warning(&format!(
            "{server} has keys. Those that the source does not have remain; --replace deletes them"
        ));
    }
    Ok(())
}

/// Warns if new streams have other settings on the source: it does not send those to its replicas.
fn report_stream_defaults(source: &Target<'_>) {
    let Ok(mut link) = Link::open(source) else {
        return;
    };
    let own = Producers::default();
    for (name, default) in [
        ("stream-idmp-duration", own.duration_seconds),
        ("stream-idmp-maxsize", own.messages_max),
    ] {
        if let Ok(Some(value)) = link.setting(name)
            && value != default.to_string()
        {
            print_warning(&format!(
                "the source has {name} {value}, but streams that are created after the snapshot get {default} in \
                 Marline; XCFGSET changes that for a stream"
            ));
        }
    }
}
