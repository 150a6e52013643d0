//! The options and the help of `marline standby`.

use getopts::Matches;

use super::values::reject;
use super::{Copying, Mode, Options, server, url};

const DEFAULT_LAG_S_MAX: u32 = 60;
const DEFAULT_BUFFER_MIB: u32 = 256;

pub(super) const USAGE: &str = "\
Usage: marline standby [options] [HOST:PORT] TARGET
       marline standby --promote [options] TARGET
       marline standby --reset [options] TARGET

Keeps a second Marline cluster equal to the one at HOST:PORT or -h, and reconnects without end. TARGET is
redis://[USER@]HOST:PORT[,HOST:PORT ...], or rediss:// with TLS. With --promote and --reset, it may also be
HOST:PORT or -h, with the usual options.";

pub(super) const NOTES: &str = "
The standby stores both cluster ids and its position. If the source returns with another id or a shorter log,
no key is changed, also with --replace. marline doctor shows the lag on both clusters.

Promote the standby before clients write to it. From then on, its nodes refuse the service.

Exit codes: 0 stopped or promoted · 1 the target cannot become a standby, or cannot be promoted · 2 usage ·
4 --promote or --reset cannot connect.

Examples:
  marline standby -h node-1:8001,node-2:8001 redis://standby-1:8001,standby-2:8001
  marline standby --promote standby-1:8001
";

/// What `marline standby` does. Without a `target`, the standby is the node of the tool.
#[derive(Debug)]
pub(in crate::tools) enum Standby {
    Serve(Serving),
    Promote {
        target: Option<Box<Options>>,
        is_forced: bool,
    },
    Reset {
        target: Option<Box<Options>>,
    },
}

/// The options of the service.
#[derive(Debug)]
pub(in crate::tools) struct Serving {
    pub(in crate::tools) target: Box<Options>,
    pub(in crate::tools) copying: Copying,
    pub(in crate::tools) lag_s_max: u64,
    pub(in crate::tools) buffer_bytes: usize,
}

/// The address of the tool's node if that is an argument, and the mode.
pub(super) fn parse(matches: &Matches) -> Result<(Option<&String>, Mode), String> {
    if matches.opt_present("promote") || matches.opt_present("reset") {
        return parse_change(matches);
    }
    let (node, url) = match matches.free.as_slice() {
        [url] if url::is_server(url) => (None, url),
        [node, url] if url::is_server(url) && !url::is_server(node) => (Some(node), url),
        _ => return Err("expected arguments: [HOST:PORT] redis://HOST:PORT".to_owned()),
    };
    let number = |name: &str, default: u32| match matches.opt_str(name) {
        None => Ok(default),
        Some(text) => (text.parse().ok().filter(|&it| it > 0))
            .ok_or_else(|| format!("--{name}: '{text}' is not a positive number")),
    };
    let serving = Serving {
        target: server(matches, url, "target")?,
        copying: Copying {
            follow: true,
            replace: matches.opt_present("replace"),
            force: matches.opt_present("force"),
            allows_loss: matches.opt_present("allow-loss"),
            ..Copying::default()
        },
        lag_s_max: number("max-lag", DEFAULT_LAG_S_MAX)?.into(),
        buffer_bytes: (number("buffer", DEFAULT_BUFFER_MIB)? as usize).saturating_mul(1 << 20),
    };
    Ok((node, Mode::Standby(Standby::Serve(serving))))
}

fn parse_change(matches: &Matches) -> Result<(Option<&String>, Mode), String> {
    reject(
        matches,
        "follow replace allow-loss max-lag buffer",
        "cannot be combined with --promote or --reset",
    )?;
    let (node, target) = match matches.free.as_slice() {
        [url] if url::is_server(url) => {
            let names = "h p cluster-id user password-file askpass tls tls-ca tls-cert tls-key";
            reject(
                matches,
                names,
                "has no effect on a URL: use the options --target-…",
            )?;
            (None, Some(server(matches, url, "target")?))
        }
        [node] => (Some(node), None),
        [] if matches.opt_present("h") || matches.opt_present("p") => (None, None),
        _ => return Err("expected one argument: the standby, as HOST:PORT or a URL".to_owned()),
    };
    if target.is_none() {
        let names = "target-password-file target-tls-ca target-tls-cert target-tls-key";
        reject(matches, names, "requires the standby as redis://HOST:PORT")?;
    }
    let request = if matches.opt_present("reset") {
        reject(matches, "promote force", "cannot be combined with --reset")?;
        Standby::Reset { target }
    } else {
        Standby::Promote {
            target,
            is_forced: matches.opt_present("force"),
        }
    };
    Ok((node, Mode::Standby(request)))
}
