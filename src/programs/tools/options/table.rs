//! The options of all tools. Their parsers, help texts and completions come from this table.

use getopts::{HasArg, Matches, Occur, ParsingStyle};

use crate::client::identity::Expected;

/// Stands for every tool that connects to a given node.
const CLIENTS: &str = "*";

/// The tools that have an option, its short and its long name, its argument if it has one, and its help.
type Row = (
    &'static str,
    &'static str,
    &'static str,
    &'static str,
    &'static str,
);

#[rustfmt::skip]
const OPTIONS: &[Row] = &[
    (CLIENTS,         "h", "host",          "HOST",    "host of the node (default 127.0.0.1), or HOST:PORT,HOST:PORT to try several"),
    (CLIENTS,         "p", "port",          "PORT",    "port of the node (default 8001)"),
    ("* restore",     "",  "cluster-id",    "ID",      "use only nodes whose CLUSTER ID is this one; any: no check"),
    ("* recover restore", "",  "user",          "NAME",    "user name for authentication"),
    ("* recover restore", "",  "password-file", "FILE",    "file that contains the password"),
    ("* recover restore", "",  "askpass",       "",        "ask for the password on the terminal"),
    ("* recover restore", "",  "tls",           "",        "encrypt the connection"),
    ("* recover restore", "",  "tls-ca",        "FILE",    "certificate authorities to trust (default: those of the system); implies --tls"),
    ("* recover restore", "",  "tls-cert",      "FILE",    "client certificate; implies --tls"),
    ("* recover restore", "",  "tls-key",       "FILE",    "key of the client certificate"),
    ("* recover restore", "",  "timeout",       "SECONDS", "timeout for connecting and for each reply"),

    ("cli",           "s", "socket",        "PATH",    "Unix socket of the node"),
    ("cli",           "u", "uri",           "URL",     "the node as redis://[USER@]HOST:PORT[/DB], or rediss:// with TLS"),
    ("cli",           "n", "",              "DB",      "number of the database (default 0)"),
    ("cli",           "",  "pipe",          "",        "send stdin unchanged, and count the replies"),
    ("cli",           "",  "cluster",       "",        "print the state of the cluster"),
    ("cli",           "",  "scan",          "",        "list the keys, one on each line"),
    ("cli",           "",  "pattern",       "GLOB",    "with --scan: only the keys that match"),
    ("cli",           "",  "count",         "N",       "with --scan: keys to examine in each step (default 1000)"),
    ("cli",           "",  "json",          "",        "print each reply as a line of JSON"),
    ("cli",           "",  "raw",           "",        "plain output, also on a terminal"),
    ("cli",           "",  "no-raw",        "",        "formatted output, also if stdout is not a terminal"),
    ("cli",           "",  "wait",          "SECONDS", "wait until the node is ready"),
    ("cli",           "x", "",              "",        "read the last argument from stdin"),
    ("cli",           "r", "",              "N",       "run the command N times (-1: until interrupted)"),
    ("cli",           "i", "",              "SECONDS", "interval of -r, --cluster and the steps of --scan"),

    ("load",          "",  "prefix",        "PREFIX",  "the text with which the keys begin"),
    ("load",          "",  "key",           "COLUMN",  "the column whose value follows the prefix; several: a,b (default: the number of the row)"),
    ("load",          "",  "type",          "TYPE",    "json or hash (default json)"),
    ("load",          "",  "index",         "NAME",    "create a search index from the columns, and print a first query"),
    ("load",          "",  "replace",       "",        "overwrite existing keys"),
    ("load",          "",  "dry-run",       "",        "show what would happen, and write nothing"),
    ("load",          "n", "",              "DB",      "number of the database (default 0)"),
    ("load",          "",  "format",        "FORMAT",  "csv or json (default: detected, like the layout of CSV)"),
    ("load",          "",  "encoding",      "NAME",    "encoding of the file, such as windows-1252 (default UTF-8)"),
    ("load",          "",  "text",          "COLUMNS", "CSV: store these columns as they are written, not as numbers or dates"),
    ("load",          "",  "delimiter",     "CHAR",    "CSV: character between cells, or tab"),
    ("load",          "",  "quote",         "CHAR",    "CSV: character around cells; '' for none"),
    ("load",          "",  "escape",        "CHAR",    "CSV: character before a quote inside quotes"),
    ("load",          "",  "comment",       "CHAR",    "CSV: first character of lines to skip"),
    ("load",          "",  "skip",          "N",       "CSV: lines before the header"),
    ("load",          "",  "header",        "yes|no",  "CSV: whether the first row has the names of the columns"),
    ("load",          "",  "row-names",     "yes|no",  "CSV: whether the header omits the first column, as in R"),
    ("load",          "",  "short-rows",    "keep|skip", "CSV: rows that omit their last cells"),
    ("load",          "",  "units",         "keep|skip", "CSV: a row of units below the header"),
    ("load",          "",  "totals",        "keep|skip", "CSV: a last row of totals"),
    ("load",          "",  "decimal-separator", "CHAR",    "CSV: . or ,"),
    ("load",          "",  "date-format",   "FORMAT",  "CSV: format of the dates, such as %d/%m/%Y"),

    ("import export", "",  "follow",        "",        "also copy the writes of a running source, until Ctrl-C"),
    ("import export", "",  "verify",        "",        "compare the target with the source at the end"),
    ("import export", "",  "replace",       "",        "delete the keys and function libraries that the source does not have"),
    ("import",        "",  "overwrite",     "",        "replace the values of existing keys"),
    ("import",        "",  "finish",        "",        "set the expiry of keys after --follow was killed"),
    ("import",        "",  "no-overwrite",  "",        "keep the values of existing keys"),
    ("import",        "",  "lost-keys",     "REPORTS", "import only the keys that a recovery in place has lost; one file with all its reports"),
    ("import export", "",  "incomplete",    "",        "copy what one member of a lost cluster has, or the base of an append-only file"),
    ("import export", "",  "force",         "",        "skip the checks that protect the keys of the target against a wrong address"),
    ("import export", "",  "allow-loss",    "",        "only warn about lost keys, indexes or other state, or a failover of Redis"),
    ("import",        "",  "catalog",       "",        "import users and settings even if the target has keys"),
    ("import",        "",  "source-cluster",       "",     "fail unless the source is in a Redis Cluster"),
    ("import",        "",  "source-password-file", "FILE", "file that contains the password of a running source"),
    ("import",        "",  "source-tls-ca",        "FILE", "certificate authorities to trust for rediss://"),
    ("import",        "",  "source-tls-cert",      "FILE", "client certificate for rediss://"),
    ("import",        "",  "source-tls-key",       "FILE", "its key"),
    ("export",        "",  "format",               "NAME", "of the file: redis (default), redis7 (before 8.8) or valkey"),
    ("export standby", "", "target-password-file", "FILE", "file that contains the password of the target"),
    ("export standby", "", "target-tls-ca",        "FILE", "certificate authorities to trust for rediss://"),
    ("export standby", "", "target-tls-cert",      "FILE", "client certificate for rediss://"),
    ("export standby", "", "target-tls-key",       "FILE", "its key"),

    ("standby",       "",  "max-lag",       "SECONDS", "lag above which the health has a warning (default 60)"),
    ("standby",       "",  "buffer",        "MIB",     "changed keys to collect after an outage before any is written (default 256)"),
    ("standby",       "",  "replace",       "ID",      "overwrite the target with this cluster id, which is no standby yet"),
    ("standby",       "",  "force",         "",        "replace them although the source has none; promote a standby that lacks writes or users"),
    ("standby",       "",  "allow-loss",    "",        "accept that the standby evicts keys or lacks an index"),
    ("standby",       "",  "follow",        "",        "as for export; the service always follows"),
    ("standby",       "",  "promote",       "",        "fence the source, copy its last writes, and let clients write to the standby"),
    ("standby",       "",  "drill",         "",        "with --promote: do not fence the source, which stays in use"),
    ("standby",       "",  "unfence",       "",        "let a source that a promotion has fenced accept writes again"),
    ("standby",       "",  "reset",         "",        "delete the stored ids, position and promotion of the standby, but no key"),

    ("leave",         "",  "wait",          "SECONDS", "maximum time to wait (default: until the node has left)"),
    ("spread gather", "",  "wait",          "SECONDS", "maximum time to wait (default: until the keys have moved)"),
    ("spread",        "",  "force",         "",        "spread the prefix although many of its writes would cross shards, and move busy tags too"),
    ("gather",        "",  "force",         "",        "move a busy tag although its clients have to wait"),
    ("backup",        "",  "every",         "TIME",    "repeat at this interval, such as 6h, into a directory"),
    ("backup",        "",  "keep",          "N",       "keep only the newest N backups in that directory"),
    ("backup",        "",  "claim-unmarked", "",       "with --keep: count the backups of earlier releases there as this cluster's"),
    ("unflush",       "",  "list",          "",        "only print the flushes that the nodes have, with their times"),
    ("unflush",       "",  "at",            "TIME",    "undo the flush with this time (default: the latest one)"),
    ("unflush",       "",  "allow-loss",    "",        "only warn if the nodes evict keys meanwhile, or refuse an index"),
    ("unflush",       "",  "ignore-swaps",  "",        "restore keys under their former database numbers, also after a SWAPDB"),
    ("history",       "",  "pattern",       "GLOB",    "list only the deletions of keys that match"),
    ("restore",       "",  "until",         "TIME",    "restore the writes before this time, from a data directory"),
    ("restore",       "",  "incomplete",    "",        "with --until: accept that the directories may lack shards or their last writes"),
    ("verify",        "",  "verify",        "",        "verify a backup instead of creating one"),
    ("check",         "",  "verbose",       "",        "print every change in the log"),
    ("restore",       "",  "data",          "DIR",     "the data directory to create"),
    ("recover",       "",  "report",        "",        "write the report of DIR to stdout; its node cannot start until --apply or --cancel"),
    ("recover",       "",  "plan",          "",        "print what --apply would do with these reports"),
    ("recover",       "",  "apply",         "",        "make DIR a member of the cluster of the reported nodes"),
    ("recover",       "",  "cancel",        "",        "let the node of DIR start again after --report"),
    ("recover",       "",  "drop-damaged",  "",        "remove the keys of a standalone node whose values on disk are damaged"),
    ("recover",       "",  "drop-catalog",  "",        "give up the users, functions, tables and settings of a standalone node"),
    ("recover",       "",  "incomplete",    "",        "continue without the keys of the shards that have no replica left"),
    ("recover",       "",  "backup-keys",   "FILE",    "keyring of the reports, the same on all nodes"),
    ("recover",       "",  "force",         "",        "continue although a running member has later entries, or no report"),
    ("restore",       "",  "into",          "HOST:PORT", "the running node or cluster to fill, in place of --data"),
    ("restore",       "",  "allow-loss",    "",        "with --into: only warn if the nodes evict keys meanwhile, or refuse an index"),
    ("restore",       "",  "force",         "",        "replace the data in the directory, or in the cluster"),
    ("import export backup verify check history restore recover unflush", "", "encryption-keys", "FILE", "keyring of encrypted files"),

    ("tls",           "",  "nodes",         "HOSTS",   "hosts of the nodes"),
    ("tls",           "",  "clients",       "NAMES",   "names of clients"),
    ("tls",           "",  "days",          "DAYS",    "validity of new certificates (default 825)"),

    ("token",         "",  "user",          "NAME",    "user of the token"),
    ("token",         "",  "scope",         "SCOPE",   "rights of the token"),
    ("token",         "",  "key-file",      "FILE",    "file with the key"),
    ("token",         "",  "key",           "ID",      "id of the key (default: the first one)"),
    ("token",         "",  "ttl",           "TIME",    "validity, at most 24h (default 1h)"),
    ("token",         "",  "audience",      "NAME",    "--token-audience of the nodes (default marline)"),
];

/// The options with which `recover` and `restore` connect.
pub(in crate::tools) const OF_CONNECTIONS: &str =
    "user password-file askpass tls tls-ca tls-cert tls-key timeout";

/// Options that can be given several times.
const REPEATABLE: [&str; 1] = ["encryption-keys"];

/// The options of a tool that connects to a node. `marline backup --verify` is the tool `verify`.
pub(in crate::tools) fn of_client(tool: &str) -> getopts::Options {
    grammar(&[CLIENTS, tool])
}

/// The options of a tool that needs no running node.
pub(in crate::tools) fn of_offline(tool: &str) -> getopts::Options {
    grammar(&[tool])
}

/// The value of `--cluster-id`, which `recover` lacks.
pub(super) fn cluster(matches: &Matches) -> Result<Expected, String> {
    let text = matches
        .opt_defined("cluster-id")
        .then(|| matches.opt_str("cluster-id"));
    text.flatten()
        .map_or(Ok(Expected::Undecided), |text| text.parse())
}

fn grammar(names: &[&str]) -> getopts::Options {
    let mut grammar = getopts::Options::new();
    for &(tools, short, long, argument, help) in OPTIONS {
        if tools.split(' ').any(|tool| names.contains(&tool)) {
            let has_argument = if argument.is_empty() {
                HasArg::No
            } else {
                HasArg::Yes
            };
            let occurs = if REPEATABLE.contains(&long) {
                Occur::Multi
            } else {
                Occur::Optional
            };
            grammar.opt(short, long, help, argument, has_argument, occurs);
        }
    }
    if names.contains(&"cli") {
        grammar.parsing_style(ParsingStyle::StopAtFirstFree);
    }
    grammar.optflag("", "help", "print this help");
    grammar
}
