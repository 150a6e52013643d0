//! Checks before the first write, which protect the data of the target against a wrong address. `--force` skips most.

use super::link::{Link, info_field};
use super::slots::Slots;
use crate::catalog::standby::Phase;
use crate::tools::failure::Failure;

/// The failure of a check.
pub(in crate::tools) fn refusal(reason: &str) -> Failure {
    Failure::error(format!(
        "{reason}\nNothing was changed. --force skips this check."
    ))
}

/// Fails if the target of an import is a server of Redis or Valkey with keys.
pub(in crate::tools) fn require_marline(target: &mut Link<'_>) -> Result<(), Failure> {
    let info = target.info()?;
    let has = |name| info_field(&info, name).is_some();
    if has("redis_version") && !has("marline_version") && Slots::All.has_keys(target)? {
        return Err(refusal(&format!(
            "the target {} has keys, and is not Marline. Its address comes first: marline import HOST:PORT SOURCE",
            target.target()
        )));
    }
    Ok(())
}

/// Fails if the target is a standby that is not promoted. It may have the only copy of its source, and its service
/// would undo the writes. `--force` does not skip this: for a restore, it is the usual option.
pub(in crate::tools) fn refuse_standby(target: &mut Link<'_>) -> Result<(), Failure> {
    match is_standby(target)? {
        true => Err(Failure::error(format!(
            "the target {} is a standby, whose service would undo these writes. Nothing was changed. To write to it, \
             first run marline standby --promote",
            target.target()
        ))),
        false => Ok(()),
    }
}

/// Whether the target is a standby that is not promoted.
pub(in crate::tools) fn is_standby(target: &mut Link<'_>) -> Result<bool, Failure> {
    let info = target.info()?;
    let phase = info_field(&info, "marline_standby_phase");
    Ok(phase.is_some_and(|it| it != Phase::Promoted.name()))
}

/// Fails if the target has keys in `slots`. For `--replace` from a source without keys, which may have lost its data.
pub(in crate::tools) fn refuse_emptying(
    target: &mut Link<'_>,
    slots: &Slots,
) -> Result<(), Failure> {
    match slots.has_keys(target)? {
        true => Err(refusal(&format!(
            "the source has no keys, so --replace would only delete those of {}",
            target.target()
        ))),
        false => Ok(()),
    }
}
