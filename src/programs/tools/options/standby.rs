//! The options and the help of `marline standby`.

use getopts::Matches;

use super::values::{has_node, parsed, reject};
use super::{Options, server, url};
use crate::client::cluster_id::ClusterId;

const DEFAULT_LAG_S_MAX: u32 = 60;
pub(in crate::tools) const DEFAULT_BUFFER_MIB: u32 = 256;

pub(super) const USAGE: &str = "\
Usage: marline standby [options] [HOST:PORT] TARGET
       marline standby --promote [--drill] [options] TARGET
       marline standby --reset [options] TARGET
       marline standby --unfence [options] SOURCE

Keeps a second Marline cluster equal to the one at HOST:PORT or -h, and reconnects without end. TARGET is
redis://[USER@]HOST:PORT[,HOST:PORT ...], or rediss:// with TLS. With --promote, --reset and --unfence, the
cluster may also be HOST:PORT or -h, with the usual options.";

pub(super) const NOTES: &str = "
The standby stores both cluster ids and its position. If the source returns with another id or a shorter log,
no key is changed, also with --replace. marline doctor shows the lag on both clusters.

Promote the standby before clients write to it. If the source is reachable, it rejects writes from then on, and the
standby has all earlier ones. Otherwise the service keeps running, and fences the source when it returns.

Exit codes: 0 stopped or promoted · 1 the target cannot become a standby, or cannot be promoted · 2 usage ·
4 --promote, --reset or --unfence cannot connect.

Examples:
  marline standby -h node-1:8001,node-2:8001 redis://standby-1:8001,standby-2:8001
  marline standby --promote standby-1:8001
";

/// What `marline standby` does. `T` has the options of a URL.
///
/// Without a `target`, the cluster is the node of the tool.
#[derive(Debug)]
pub(in crate::tools) enum Standby {
    Serve {
        target: Box<Options>,
        serving: Serving,
    },
    Promote {
        target: Option<Box<Options>>,
        promoting: Promoting,
    },
    Reset {
        target: Option<Box<Options>>,
    },
    Unfence {
        target: Option<Box<Options>>,
    },
}

/// The options of a promotion.
#[derive(Debug, Clone, Copy)]
pub(in crate::tools) struct Promoting {
    /// Whether the standby may lack writes or users of a source that runs, or have keys of different moments.
    pub(in crate::tools) is_forced: bool,
    /// Whether the source stays in use.
    pub(in crate::tools) is_drill: bool,
}

/// The options of the service.
#[derive(Debug)]
pub(in crate::tools) struct Serving {
    /// The cluster whose keys may be overwritten. A restore changes the id, so a forgotten option does no harm.
    pub(in crate::tools) replaced: Option<ClusterId>,
    pub(in crate::tools) is_forced: bool,
    pub(in crate::tools) allows_loss: bool,
    pub(in crate::tools) lag_s_max: u64,
    pub(in crate::tools) buffer_bytes: usize,
}

/// The address of the tool's node if that is an argument, and the request.
pub(super) fn parse(matches: &Matches) -> Result<(Option<&String>, Standby), String> {
    if !matches.opt_present("promote") {
        reject(matches, "drill", "requires --promote")?;
    }
    if ["promote", "reset", "unfence"]
        .iter()
        .any(|it| matches.opt_present(it))
    {
        return parse_change(matches);
    }
    let replaced = matches
        .opt_get("replace")
        .map_err(|error| format!("--replace needs the id of the target: {error}"))?;
    let (node, url) = match matches.free.as_slice() {
        [url] if url::is_server(url) => (None, url),
        [node, url] if url::is_server(url) && !url::is_server(node) => (Some(node), url),
        _ => return Err("expected arguments: [HOST:PORT] redis://HOST:PORT".to_owned()),
    };
    let number = |name| {
        parsed(matches, name, "a positive number", |text| {
            text.parse::<u32>().ok().filter(|&it| it > 0)
        })
    };
    let serving = Serving {
        replaced,
        is_forced: matches.opt_present("force"),
        allows_loss: matches.opt_present("allow-loss"),
        lag_s_max: number("max-lag")?.unwrap_or(DEFAULT_LAG_S_MAX).into(),
        buffer_bytes: (number("buffer")?.unwrap_or(DEFAULT_BUFFER_MIB) as usize)
            .saturating_mul(1 << 20),
    };
    let target = server(matches, url, "target")?;
    Ok((node, Standby::Serve { target, serving }))
}

fn parse_change(matches: &Matches) -> Result<(Option<&String>, Standby), String> {
    reject(
        matches,
        "follow replace allow-loss max-lag buffer",
        "cannot be combined with --promote, --reset or --unfence",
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
        [] if has_node(matches) => (None, None),
        _ => return Err("expected one argument: the standby, as HOST:PORT or a URL".to_owned()),
    };
    if target.is_none() {
        let names = "target-password-file target-tls-ca target-tls-cert target-tls-key";
        reject(matches, names, "requires the standby as redis://HOST:PORT")?;
    }
    let request = if matches.opt_present("reset") {
        reject(
            matches,
            "promote force unfence",
            "cannot be combined with --reset",
        )?;
        Standby::Reset { target }
    } else if matches.opt_present("unfence") {
        reject(
            matches,
            "promote force",
            "cannot be combined with --unfence",
        )?;
        Standby::Unfence { target }
    } else {
        let promoting = Promoting {
            is_forced: matches.opt_present("force"),
            is_drill: matches.opt_present("drill"),
        };
        Standby::Promote { target, promoting }
    };
    Ok((node, request))
}
