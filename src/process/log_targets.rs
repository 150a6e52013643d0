//! The targets by which `MARLINE_LOG` selects lines: `marline::`, then the module, as in `marline::cluster::forward`.
//!
//! A target names neither the crate nor a folder that only groups files, so that a filter outlasts their moves.

use std::borrow::Cow;

use log::{Log, Metadata, Record};

/// The folders of `cluster/` that are no part of a target.
const GROUPS: [&str; 7] = [
    "forwarding::",
    "health::",
    "loans::",
    "members::",
    "peers::",
    "pubsub::",
    "replicas::",
];

/// The target of the lines that a module writes.
fn target(module: &str) -> Cow<'_, str> {
    let Some((_, path)) = module
        .strip_prefix("marline_")
        .and_then(|it| it.split_once("::"))
    else {
        return module.into();
    };
    if let Some(rest) = path.strip_prefix("directory") {
        return format!("marline::data{rest}").into();
    }
    let in_cluster = path.strip_prefix("cluster::");
    match in_cluster.and_then(|path| GROUPS.iter().find_map(|group| path.strip_prefix(group))) {
        Some(rest) => format!("marline::cluster::{rest}").into(),
        None => format!("marline::{path}").into(),
    }
}

/// A logger that passes each line on with its target in place of its module.
pub(super) struct WithTargets<L>(pub(super) L);

impl<L: Log> Log for WithTargets<L> {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let target = target(metadata.target());
        self.0.enabled(
            &Metadata::builder()
                .level(metadata.level())
                .target(&target)
                .build(),
        )
    }

    fn log(&self, record: &Record<'_>) {
        let target = target(record.target());
        self.0.log(
            &Record::builder()
                .level(record.level())
                .target(&target)
                .args(*record.args())
                .build(),
        );
    }

    fn flush(&self) {
        self.0.flush();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_are_those_of_earlier_releases() {
        for (module, expected) in [
            (
                "marline_daemon::server::commands::sql",
                "marline::server::commands::sql",
            ),
            (
                "marline_daemon::cluster::forwarding::forward",
                "marline::cluster::forward",
            ),
            (
                "marline_daemon::cluster::loans::cut",
                "marline::cluster::cut",
            ),
            ("marline_daemon::cluster::loans", "marline::cluster::loans"),
            (
                "marline_daemon::cluster::moves::mover",
                "marline::cluster::moves::mover",
            ),
            (
                "marline_daemon::node::peers::link",
                "marline::node::peers::link",
            ),
            (
                "marline_storage::directory::opening",
                "marline::data::opening",
            ),
            ("marline_programs::balance", "marline::balance"),
            ("marline::process", "marline::process"),
            ("audit", "audit"),
            ("rustls::server", "rustls::server"),
        ] {
            assert_eq!(target(module), expected);
        }
    }
}
