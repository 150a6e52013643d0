//! How often the recent writes to a prefix would cross shards.

use std::collections::BTreeMap;

use super::samples::Samples;
use crate::command::ranges::Ranges;
use crate::store::census::Name;

/// The share of crossing writes, in percent, and the loans of one key in a second, from which a prefix is not spread.
pub(super) const PERCENT_MAX: u64 = 5;
const LOANS_MAX: f64 = 10.0;
/// Fewer samples are no evidence.
pub(super) const SAMPLES_MIN: u64 = 4;

/// The writes to one prefix.
#[derive(Default)]
pub(super) struct Forecast {
    /// All of them per second.
    pub writes: f64,
    /// The share of those that cross.
    pub percent: u64,
    /// Why the prefix belongs in `main`.
    pub objection: Option<String>,
    /// Whether one of its keys is borrowed too often.
    pub has_hot_key: bool,
}

impl Forecast {
    /// For the names with a prefix that are spread in these ranges.
    pub(super) fn of(writes: &Samples, prefix: &[u8], ranges: &Ranges) -> Forecast {
        let is_own = |name: &&Name| name.text.starts_with(prefix) && ranges.range_of(&name.text).1;
        let (mut all, mut crossing, mut loans) = (0, [0; 2], BTreeMap::<&Name, [u64; 2]>::new());
        for sample in writes
            .recent
            .iter()
            .filter(|it| it.names.iter().any(|name| is_own(&name)))
        {
            all += sample.count;
            let add = |[count, samples]: &mut [u64; 2]| {
                (*count, *samples) = (*count + sample.count, *samples + 1);
            };
            if sample.crosses(ranges) {
                add(&mut crossing);
                sample
                    .names
                    .iter()
                    .filter(is_own)
                    .for_each(|name| add(loans.entry(name).or_default()));
            }
        }
        let hottest = loans
            .into_iter()
            .filter(|it| it.1[1] >= SAMPLES_MIN)
            .max_by_key(|it| it.1);
        let hot = hottest
            .map(|(name, [count, _])| (name, writes.per_second(count)))
            .filter(|it| it.1 >= LOANS_MAX);
        let percent = (crossing[0] * 100).checked_div(all).unwrap_or(0);
        let objection = match hot {
            Some((name, rate)) => Some(format!(
                "writes across shards would borrow \"{}\" {rate:.0} times a second",
                name.text.escape_ascii()
            )),
            None => (percent > PERCENT_MAX && crossing[1] >= SAMPLES_MIN)
                .then(|| format!("{percent} % of its recent writes would cross shards")),
        };
        Forecast {
            writes: writes.per_second(all),
            percent,
            objection,
            has_hot_key: hot.is_some(),
        }
    }
}
