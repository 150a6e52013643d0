//! The imports that follow their sources at this moment, and the end of one that was killed.
//!
//! Two imports that follow one source into one target would execute each write twice. So the name of a follower's
//! connection to the target ends with the id of its source's stream, which a master shares with its replicas.

use super::expiries::Expiries;
use super::marker;
use crate::catalog::standby::COPY_PREFIX;
use crate::tools::EXIT_OK;
use crate::tools::connection::Target;
use crate::tools::failure::Failure;
use crate::tools::options::Options;
use crate::tools::output::print;
use crate::tools::transfer::link::Link;
use crate::tools::transfer::slots::Slots;
use crate::wire::decode::Value;

const FOLLOWS: &str = "-follows-";

/// The end of the name of a connection that follows the stream with this id.
pub(super) fn name_suffix(id: &str) -> String {
    format!("{FOLLOWS}{id}")
}

/// The ids of the streams that are followed into a target, once for each import; `None` if the user may not list
/// the clients.
pub(in crate::tools) fn followed(target: &mut Link<'_>) -> Result<Option<Vec<String>>, Failure> {
    let clients = target.call(0, &[b"CLIENT", b"LIST"])?;
    if matches!(clients, Value::Error(_)) {
        return Ok(None);
    }
    let fields = clients.text().unwrap_or_default().split_ascii_whitespace();
    let mut names =
        Vec::from_iter(fields.filter_map(|it| it.strip_prefix("name=")?.strip_prefix(COPY_PREFIX)));
    // A balancer may have several connections for one client.
    names.sort_unstable();
    names.dedup();
    let ids = names.iter().filter_map(|it| it.split_once(FOLLOWS));
    Ok(Some(ids.map(|(_, id)| id.to_owned()).collect()))
}

/// Fails if more than `own` imports follow the stream of `source`, which has this id.
pub(super) fn require_no_other(
    target: &mut Link<'_>,
    source: &Target<'_>,
    id: &str,
    own: usize,
) -> Result<(), Failure> {
    let all = followed(target)?.unwrap_or_default();
    if all.iter().filter(|it| *it == id).count() <= own {
        return Ok(());
    }
    Err(Failure::error(format!(
        "another import follows {source} into this target, so each write would be executed twice. One import copies \
         all masters of a Redis Cluster. CLIENT LIST shows its connections, whose names begin with {COPY_PREFIX}"
    )))
}

/// `marline import --finish`: sets the exact expiries, and removes the markers.
pub(in crate::tools) fn finish(options: &Options) -> Result<i32, Failure> {
    let mut target = Link::open(&Target::new(options)?)?;
    let unknown = || {
        Failure::error(
            "cannot find out whether an import is still running: the user needs +client|list",
        )
    };
    if !followed(&mut target)?.ok_or_else(unknown)?.is_empty() {
        return Err(Failure::error(
            "an import is still running: press Ctrl-C in it. Nothing was changed.",
        ));
    }
    let sources = marker::sources(&mut target)?;
    if sources.is_empty() {
        marker::remove_all(&mut target)?;
        print(format!("{options} has no keys with a postponed expiry\n").as_bytes())?;
        return Ok(EXIT_OK);
    }
    Expiries::unknown().restore(None, &mut target, &Slots::All)?;
    marker::remove_all(&mut target)?;
    let sources = sources.join(", ");
    let text =
        format!("the keys have their exact expiries; they may lack the last writes of {sources}\n");
    print(text.as_bytes())?;
    Ok(EXIT_OK)
}
