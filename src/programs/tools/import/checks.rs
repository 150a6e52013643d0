//! What an import from a running server checks before it requests a snapshot.

use super::replication::{self, Report, Status};
use super::{followers, marker};
use crate::config::file::quoted;
use crate::tools::connection::Target;
use crate::tools::failure::Failure;
use crate::tools::options::Copying;
use crate::tools::output::print_warning;
use crate::tools::transfer::link::{Link, info_field};
use crate::tools::transfer::slots::Slots;
use crate::tools::transfer::{guards, indexes, losses};
use crate::wire::decode::Value;

/// The settings on which the data or the clients of a server depend.
const SETTINGS: &str = "maxmemory maxmemory-policy lfu-log-factor lfu-decay-time notify-keyspace-events timeout \
    busy-reply-threshold proto-max-bulk-len acl-pubsub-default stream-idmp-duration stream-idmp-maxsize \
    stream-node-max-entries stream-node-max-bytes search-default-dialect";
const DIALECT: &str = "search-default-dialect";
/// The only dialect of valkey-search, which has no setting for it.
const DIALECT_OF_VALKEY: &str = "2";

/// Checks that the import destroys no data of the target, and that the target can become equal to the sources.
pub(super) fn before_import(
    target: &mut Link<'_>,
    sources: &[(Target<'_>, Slots)],
    copying: Copying,
) -> Result<(), Failure> {
    guards::refuse_standby(target)?;
    let mut reports = Vec::new();
    let needs_reports = copying.follow || copying.replace;
    for (source, _) in sources {
        let report = match Status::new(source).report() {
            Ok(report) => report,
            Err(error) if needs_reports => return Err(replication::failure(source, &error)),
            // The oldest servers lack INFO.
            Err(_) => continue,
        };
        if let Some(id) = &report.id {
            followers::require_no_other(target, source, id, 0)?;
        }
        reports.push(report);
    }
    let info = target.info()?;
    if let Some(id) = info_field(&info, "master_replid")
        && needs_reports
        && reports.iter().any(|report| report.has_id(id))
    {
        return Err(Failure::error(
            "the target is the source itself, its master or its replica. Nothing was changed.",
        ));
    }
    if let Some((source, _)) = sources.first() {
        report_left_behind(source, target, copying)?;
    }
    if copying.force {
        return Ok(());
    }
    if !copying.keep_existing {
        guards::require_marline(target)?;
    }
    match copying.replace {
        true if reports.iter().any(Report::may_have_keys) => Ok(()),
        true => guards::refuse_emptying(target, &Slots::All),
        false => require_no_remains(target, copying),
    }
}

/// Fails after an unfinished import, and warns of other keys: without `--replace`, they stay in the target.
fn require_no_remains(target: &mut Link<'_>, copying: Copying) -> Result<(), Failure> {
    marker::require_none(target)?;
    let server = target.target().to_string();
    // The user may lack the permission for SCAN.
    if !copying.keep_existing && Slots::All.has_keys(target).unwrap_or(false) {
        print_warning(&format!(
            "{server} has keys. Those that the source does not have remain; --replace deletes them"
        ));
    }
    Ok(())
}

/// Names the users and settings of the source that the target lacks: a server sends neither to its replicas. What the
/// tool may not read is not named. Fails if imported data depend on such a setting.
fn report_left_behind(
    source: &Target<'_>,
    target: &mut Link<'_>,
    copying: Copying,
) -> Result<(), Failure> {
    let Ok(mut source) = Link::open(source) else {
        return Ok(());
    };
    if let (Some(mut names), Some(known)) = (users(&mut source), users(target)) {
        names.retain(|name| !known.contains(name));
        if !names.is_empty() {
            let names = names.join(", ");
            print_warning(&format!(
                "the users {names} are not imported: ACL LIST on the source shows their rules"
            ));
        }
    }
    for name in SETTINGS.split(' ') {
        if let (Some(value), Ok(Some(own))) =
            (setting_of_source(&mut source, name), target.setting(name))
            && value != own
        {
            let [value, own] = [value, own].map(|it| quoted(&it));
            let difference = format!("the source has {name} {value}, the target {own}");
            match consequence(&mut source, name, copying) {
                Some(consequence) => losses::report(
                    copying.allows_loss,
                    &format!(
                        "{difference}, so {consequence}: first run CONFIG SET {name} {value} on the target"
                    ),
                )?,
                None => print_warning(&format!(
                    "{difference}; settings are not imported: use CONFIG SET"
                )),
            }
        }
    }
    Ok(())
}

fn setting_of_source(source: &mut Link<'_>, name: &str) -> Option<String> {
    let value = source.setting(name).ok()?;
    if value.is_some() || name != DIALECT {
        return value;
    }
    let is_valkey = info_field(&source.info().ok()?, "valkey_version").is_some();
    (is_valkey && has_indexes(source)).then(|| DIALECT_OF_VALKEY.to_owned())
}

/// What another value of a setting changes in the imported data, or in the results of queries on them.
fn consequence(source: &mut Link<'_>, name: &str, copying: Copying) -> Option<&'static str> {
    if name == DIALECT && has_indexes(source) {
        return Some("queries of its indexes would have other results");
    }
    // The streams of the snapshot have their own values.
    let shapes_new_streams = name.starts_with("stream-idmp-") && copying.follow;
    shapes_new_streams.then_some(
        "streams that are created during the import would recognize other repeated messages",
    )
}

fn has_indexes(source: &mut Link<'_>) -> bool {
    indexes::names(source).is_ok_and(|names| !names.is_empty())
}

fn users(link: &mut Link<'_>) -> Option<Vec<String>> {
    let Ok(Value::Array(names)) = link.call(0, &[b"ACL", b"USERS"]) else {
        return None;
    };
    Some(names.iter().filter_map(Value::text).map(quoted).collect())
}
