//! Reads the [`Past`] of one data directory, or of several members of a cluster.

use std::path::Path;
use std::sync::Arc;

use crate::command::encode::Change;
use crate::directory::files::IDENTITY;
use crate::directory::opening;
use crate::directory::past::timeline::Timeline;
use crate::directory::past::{self, Past};
use crate::disk::encryption::Keyring;
use crate::disk::{Damage, Disk};
use crate::shard::committed::Step;

use super::time;

/// Reads directories. For each, `on_change` gathers its changes, which it gets with their shard and step, in a `T`.
pub(in crate::tools) fn read<T: Default>(
    paths: &[String],
    keyrings: &[Arc<Keyring>],
    until_ms: u64,
    on_change: impl Fn(&mut T, u16, &Step<'_>, &Change<'_>),
) -> Result<(Vec<Past>, Vec<T>), String> {
    let read = |path: &String| {
        let disk: Arc<dyn Disk> = Arc::new(opening::open_existing(Path::new(path))?);
        if matches!(Path::new(path).join(IDENTITY).try_exists(), Ok(false)) {
            return Err(format!(
                "{path} is not the data directory of a node: it lacks the file {IDENTITY}"
            ));
        }
        let mut gathered = T::default();
        let past = Past::read(&disk, keyrings, until_ms, &mut |shard, step, change| {
            on_change(&mut gathered, shard, step, change);
        });
        Ok((past.map_err(|damage| message(path, damage))?, gathered))
    };
    let attempt = |path| past::repeat_reading(|| read(path));
    let (pasts, gathered): (Vec<Past>, Vec<T>) =
        paths.iter().map(attempt).collect::<Result<_, String>>()?;
    let cluster = |past: &Past| Some(past.map.as_ref()?.cluster);
    match (1..pasts.len())
        .find(|&at| cluster(&pasts[at]).is_none_or(|it| Some(it) != cluster(&pasts[0])))
    {
        Some(at) => Err(format!(
            "{} and {} are not members of one cluster",
            paths[0], paths[at]
        )),
        None => Ok((pasts, gathered)),
    }
}

/// The message about damage in the directory at `path`.
pub(in crate::tools) fn message(path: &str, damage: Damage) -> String {
    let advice = if damage.lacks_key() {
        "; use --encryption-keys with the keyring of this node"
    } else {
        ""
    };
    let file = Path::new(path).join(&damage.file).display().to_string();
    format!("{}{advice}", Damage { file, ..damage })
}

/// The time of the earliest write or snapshot.
pub(in crate::tools) fn first_ms(pasts: &[Past]) -> Option<u64> {
    pasts
        .iter()
        .flat_map(|past| &past.timelines)
        .filter_map(Timeline::first_ms)
        .min()
}

/// How far back the directories reach, as a sentence.
pub(in crate::tools) fn reach(pasts: &[Past]) -> String {
    let shards = 0..usize::from(past::shard_count(pasts));
    let since_ms = |shard: usize| {
        pasts
            .iter()
            .filter_map(|past| past.timelines.get(shard)?.since_ms())
            .min()
    };
    let absent: Vec<usize> = shards
        .clone()
        .filter(|&shard| since_ms(shard).is_none())
        .collect();
    let text = match shards.filter_map(since_ms).max().max(first_ms(pasts)) {
        None | Some(0) => "there are no writes".to_owned(),
        Some(at_ms) => format!("any time since {} can be restored", time::format(at_ms)),
    };
    match absent.is_empty() {
        true => text,
        false => format!(
            "{text}; for the shards {absent:?}, also name the directory of a member that has them"
        ),
    }
}
