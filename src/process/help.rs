//! `marline --help`: the options of a node in groups, the common ones first.

use std::fmt::Write;

/// The longest line, and the column of the descriptions.
const WIDTH: usize = 120;
const DESCRIPTION_COLUMN: usize = 36;

/// Titles, each with the names of its options in their order. A name that ends in `-` is a prefix. An option belongs to
/// the first group that matches it.
#[rustfmt::skip]
const GROUPS: [(&str, &str); 11] = [
    ("Common options", "port bind data cluster join cluster-secret-file password-file maxmemory maxmemory-policy sync config help version"),
    ("Configuration", "print-config check-config default-data ignore-settings skip-redis-files"),
    ("Network", "announce peer-port http- unix-socket unix-socket- trusted-proxies tcp- io-threads"),
    ("Users and encryption", "users insecure token- auth- acl- acllog- tls- encryption-keys enable-debug-command"),
    ("Snapshots and backups", "snapshot- keep-history backup-"),
    ("Cluster", "shards replicas availability-zone election-timeout replace-after move-rate keepalive-limit slow-disk-time unknown-outcome"),
    ("Clients of Redis Cluster and Sentinel", "redis-mode cluster-masters cluster-notices cluster-redirects sentinel-"),
    ("Limits of clients and memory", "maxclients maxclients- timeout proto- client- maxmemory- tiering-size lfu- activedefrag tracking- shutdown-timeout"),
    ("Commands and scripts", "databases notify- stream- busy- script- search- seed"),
    ("SQL", "sql- postgres-"),
    ("Logs and statistics", "log- slowlog- commandlog- latency- cluster-slot-stats-enabled"),
];

/// An option in the help.
struct HelpRow {
    /// Without dashes.
    name: String,
    /// As it is typed, with its indentation: `    -h, --help`, `        --port VALUE`.
    synopsis: String,
    description: String,
}

impl HelpRow {
    /// Parses a row of `getopts`, which has no other way to list its options.
    fn parse(row: &str) -> HelpRow {
        let mut words = row.split_whitespace().peekable();
        let mut typed = Vec::new();
        while let Some(flag) = words.next_if(|it| it.starts_with('-')) {
            typed.push(flag);
        }
        let name = typed.last().map_or("", |it| it.trim_start_matches('-'));
        // The description of a flag without a value begins in lower case.
        typed.extend(words.next_if(|it| !it.starts_with(char::is_lowercase)));
        let indentation = &row[..row.len() - row.trim_start().len()];
        HelpRow {
            name: name.to_owned(),
            synopsis: format!("{indentation}{}", typed.join(" ")),
            description: words.collect::<Vec<_>>().join(" "),
        }
    }

    fn matches(&self, pattern: &str) -> bool {
        self.name == pattern || pattern.ends_with('-') && self.name.starts_with(pattern)
    }

    fn write(&self, text: &mut String) {
        let mut line = self.synopsis.clone();
        let mut is_full = line.len() + 2 > DESCRIPTION_COLUMN;
        for word in self.description.split(' ') {
            if is_full || line.chars().count() + 1 + word.chars().count() > WIDTH {
                let _ = writeln!(text, "{}", std::mem::take(&mut line));
                is_full = false;
            }
            line = format!("{line:width$} {word}", width = DESCRIPTION_COLUMN - 1);
        }
        let _ = writeln!(text, "{line}");
    }
}

/// The help: `usage`, and then all `flags`.
pub(super) fn text(usage: &str, flags: &getopts::Options) -> String {
    flags.usage_with_format(|rows| {
        let mut rest: Vec<HelpRow> = rows.map(|row| HelpRow::parse(&row)).collect();
        let mut text = format!("{usage}\n");
        for (title, patterns) in GROUPS {
            let _ = writeln!(text, "\n{title}:");
            for pattern in patterns.split(' ') {
                let rows = rest.extract_if(.., |row| row.matches(pattern));
                rows.for_each(|row| row.write(&mut text));
            }
        }
        if !rest.is_empty() {
            text.push_str("\nOther options:\n");
            rest.iter().for_each(|row| row.write(&mut text));
        }
        text
    })
}
