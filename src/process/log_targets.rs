//! The targets by which `MARLINE_LOG` selects lines: `marline::`, then the module without its crate, as in
//! `marline::cluster`.

use std::borrow::Cow;

use log::{Log, Metadata, Record};

/// The target of the lines that a module writes.
fn target(module: &str) -> Cow<'_, str> {
    let Some((_, path)) = module
        .strip_prefix("marline_")
        .and_then(|it| it.split_once("::"))
    else {
        return module.into();
    };
    format!("marline::{path}").into()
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
    fn a_target_names_no_crate() {
        for (module, expected) in [
            (
                "marline_daemon::server::commands::sql",
                "marline::server::commands::sql",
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
