//! Help texts of the tools.

use crate::tools::Tool;

/// The texts before and after the list of options.
pub(in crate::tools) fn help(tool: Tool) -> (&'static str, &'static str) {
    match tool {
        Tool::Cli => (CLI_USAGE, CLI_NOTES),
        Tool::Import => (IMPORT_USAGE, IMPORT_NOTES),
        Tool::Export => (EXPORT_USAGE, EXPORT_NOTES),
        Tool::Standby => (super::standby::USAGE, super::standby::NOTES),
        Tool::Backup => (BACKUP_USAGE, BACKUP_NOTES),
        Tool::Unflush => (UNFLUSH_USAGE, UNFLUSH_NOTES),
        Tool::Keys => (KEYS_USAGE, KEYS_NOTES),
        Tool::Leave => (LEAVE_USAGE, LEAVE_NOTES),
        Tool::Spread => (SPREAD_USAGE, MOVE_NOTES),
        Tool::Gather => (GATHER_USAGE, MOVE_NOTES),
        Tool::Doctor => (DOCTOR_USAGE, DOCTOR_NOTES),
    }
}

const CLI_USAGE: &str = "\
Usage: marline cli [options] [command [argument ...]]

Sends commands to a node. With a command, prints its reply and exits. Without one, starts a shell
with history, completion and hints, or, if stdin is not a terminal, runs every line of stdin in
order.";

const CLI_NOTES: &str = "
Output: on a terminal, replies are formatted: \"value\", (integer) 1, (nil). Otherwise they are
plain: one line for each element. `get` alone then writes the exact bytes of the value without a
newline, so that `marline cli get k > file` creates a copy. --raw and --no-raw override this. --json
prints each reply as a line of JSON, including errors and nil. Error replies are otherwise printed
to stderr.

-x reads the last argument from stdin:  marline cli -x set photo < photo.jpg
If stdin is a file or a pipe, - as the last argument is refused, unless it is the bound of a range or
-- precedes the command:  marline cli -- set \"$key\" \"$value\"

The shell restores the user, the database and other settings on a new connection. If that fails, or
a transaction was lost, it does not send the next command.

-u takes the address as a URL; without a port, that is 6379. Every user of this machine can read a
password in it. -n replaces its database.

--wait SECONDS repeats the connection until the node has loaded its data and, in a cluster, has a
leader. -h HOST:PORT,HOST:PORT uses the first node that accepts the connection.

--cluster queries every member: state, replicas, keys and lag of each node, and shards without a
leader. Members that do not reply within --timeout (default 2 s) are listed as unreachable. -i
SECONDS repeats the report. --json prints it as one JSON object. --raw and the variable NO_COLOR
disable colors. --wait SECONDS waits until all members are up and their replicas complete: only then
stop the next node.

Exit codes: 0 success · 1 error reply · 2 usage · 3 nil reply (prints nothing) · 4 cannot connect,
or connection lost. Lines from stdin and --pipe: 1 if any reply is an error, also within EXEC; lines
also if a transaction was not executed. --cluster: 1 if a shard has no leader, the node is not in a
cluster, or --wait has expired.

Passwords are read from a file, or from the terminal with --askpass. A command that contains one, such
as ACL SETUSER, is typed in the shell or sent through stdin.

Environment: MARLINE_HOST, MARLINE_PORT, MARLINE_USER, MARLINE_PASSWORD_FILE, MARLINE_TLS_CA,
MARLINE_TLS_CLIENT_CERT, MARLINE_TLS_CLIENT_KEY.

Examples:
  marline cli set greeting \"hello world\"
  x=$(marline cli get greeting) || echo \"no such key\"
  printf 'set a 1\\nincr a\\n' | marline cli
  marline cli --pipe < commands.txt
  marline cli -r 10 -i 1 info stats
  marline cli -n 2 --scan --pattern 'user:*'
  marline cli --cluster -i 1
  marline cli --wait 10 -h db1:8001,db2:8001 ping
";

const IMPORT_USAGE: &str = "\
Usage: marline import [options] [HOST:PORT] SOURCE
       marline import --finish [options] [HOST:PORT]

Writes the keys of SOURCE into a running node or cluster, with their expiry. SOURCE is a backup, the
data directory of a node that is not running, a dump of Redis or Valkey (dump.rdb), or a running server
of these: redis://HOST:PORT, or with TLS rediss://HOST:PORT.";

const IMPORT_NOTES: &str = "
Files are verified completely before anything is sent. If a key exists with another value, the import
fails: --overwrite replaces that value, and --no-overwrite keeps it. Expired keys are left out. The tool
continues after a change of leaders; if it was interrupted, run it again.

JSON documents, filters, sketches, search indexes and their aliases are imported, too. Arrays, vector
sets, values of other modules and indexes that cannot be created are named and skipped, and the exit
code is then 1.

From a running server, the tool imports a snapshot of all databases, as a replica does. With --follow it
then applies every write of the server, and reports how far it is behind, until Ctrl-C or until the server
shuts down. Ctrl-C first waits for the writes before it. So an application moves without losing a write:
stop it, press Ctrl-C, wait for the end of the import, and start it with the new address.

If the server is in a Redis Cluster, all masters are imported.
--replace deletes the keys and function libraries of the target when the snapshot arrives. With it, --follow
also starts again by itself if the server no longer has the writes after a lost connection. --verify
compares all keys at the end; the source must have no writes meanwhile.

The tool refuses --replace from a source without keys, and a target with keys that is not Marline. Without
--replace, keys that only the target has remain; --follow fails before a write that would build on one of
them, or flush its database. --force skips these checks.

The password of the server: --source-password-file FILE, with the user in the address if there is one:
redis://USER@HOST:PORT. The address may contain it, too (redis://USER:PASSWORD@HOST:PORT), but every user
of this machine can then read it. The user needs the rights +ping +replconf +psync +info; for
--verify, and to continue after the target has failed, also ~* +@read +@transaction +select +function|dump.

--encryption-keys can be repeated: the nodes of a cluster may have different keyrings. --incomplete
accepts the data directory of a member of a cluster, which may lack shards and the latest writes.
The users and shared settings of a backup or directory are imported if the target has no keys, or with --catalog.

Exit codes: 0 every key was imported · 1 the source cannot be read or is damaged, keys were skipped,
the node returned an error for a key or a command or has evicted keys, the source had a failover, or
--verify found a difference · 2 usage · 4 cannot connect, or connection lost.

Environment: MARLINE_HOST, MARLINE_PORT, MARLINE_USER, MARLINE_PASSWORD_FILE, MARLINE_TLS_CA,
MARLINE_TLS_CLIENT_CERT, MARLINE_TLS_CLIENT_KEY.

Examples:
  marline import 127.0.0.1:8001 monday.backup
  marline import 127.0.0.1:8001 marline-data
  marline import 127.0.0.1:8001 /var/lib/redis/dump.rdb
  marline import --follow 127.0.0.1:8001 redis://127.0.0.1:6379
";

const EXPORT_USAGE: &str = "\
Usage: marline export [options] [SOURCE] DESTINATION

Copies keys and function libraries out of Marline. SOURCE is HOST:PORT of a running node or of any member
of a cluster, a backup, or the data directory of a node that is not running. DESTINATION is an RDB file
for Redis and Valkey, or a running server of these or of Marline: redis://HOST:PORT, or with TLS
rediss://HOST:PORT.";

const EXPORT_NOTES: &str = "
A file must not exist. It is not encrypted. A running source is fetched as a backup beside it first, which
needs a data directory on the nodes, and --encryption-keys if they encrypt it. Redis 7.0 and later and
Valkey load the file. If hash fields expire, it needs Redis 7.4, or --format valkey and Valkey 9.
If streams have idempotent producers or released entries, it needs Redis 8.8. Other formats and servers
lack these, so the exit code is 1 unless --allow-loss is given.

A server must have no keys, and no function libraries that the export would change, unless --replace is
given. --replace from a source without keys also requires --force.

With --follow the tool then copies every key that changes, until Ctrl-C, which first waits for the writes
before it. So an application moves without losing a write: stop it, press Ctrl-C, wait for the end of the
export, and start it with the new address.

The tool continues after lost connections and changes of leaders; if it was
interrupted, run it again with --replace. For a Marline cluster, name several nodes:
redis://HOST:PORT,HOST:PORT. --verify compares all keys at the end; the source must have no writes meanwhile.

The password of the target: --target-password-file FILE, with the user in the address if there is one:
redis://USER@HOST:PORT.

Exit codes: 0 every key was exported · 1 the source cannot be read or has lost data, the target has keys,
returned an error or has evicted keys, or --verify found a difference · 2 usage · 4 cannot connect, or connection lost.

Environment: MARLINE_HOST, MARLINE_PORT, MARLINE_USER, MARLINE_PASSWORD_FILE, MARLINE_TLS_CA,
MARLINE_TLS_CLIENT_CERT, MARLINE_TLS_CLIENT_KEY.

Examples:
  marline export 127.0.0.1:8001 dump.rdb
  marline export monday.backup dump.rdb
  marline export --follow --verify 127.0.0.1:8001 redis://127.0.0.1:6379
";

const BACKUP_USAGE: &str = "\
Usage: marline backup [options] [HOST:PORT] FILE
       marline backup [options] --every TIME --keep N [HOST:PORT] DIRECTORY
       marline backup --verify FILE [--encryption-keys FILE]

Writes a backup of a running node to FILE; if the node belongs to a cluster, of the whole cluster.
With --verify, reads a complete backup and prints its contents. The FILE - is stdout or stdin.";

const BACKUP_NOTES: &str = "
The backup contains every write that was acknowledged before the start. Each shard is saved as of one
moment by its leader, so the tool connects to all members. If a shard has no leader for 20 s, there is
no backup, and the message names the shard.

FILE must not exist; it appears when the backup is verified. Nodes encrypt their part with
--backup-keys, or else with their own keyring. --encryption-keys checks that your keyring opens it.

With --every, the tool runs until it is stopped, and repeats a failed backup after a minute. With
--keep alone, it adds one backup to the directory, as for cron.

A directory belongs to the cluster or standalone node of its newest backup. The tool skips other hosts
in -h, and fails if none remains. --cluster-id accepts a new cluster, and the backups of the former
one are kept. For a FILE, only --cluster-id protects against a node that has lost its data.

Exit codes: 0 success · 1 a shard has no leader, the hosts belong to another cluster, a node returned
an error, or FILE cannot be written · 2 usage · 4 cannot connect, or connection lost.

Environment: MARLINE_HOST, MARLINE_PORT, MARLINE_USER, MARLINE_PASSWORD_FILE, MARLINE_TLS_CA,
MARLINE_TLS_CLIENT_CERT, MARLINE_TLS_CLIENT_KEY.

Example, and how to restore it into a new node or cluster:
  marline backup 127.0.0.1:8001 monday.backup
  marline import 127.0.0.1:9001 monday.backup
";

const KEYS_USAGE: &str = "\
Usage: marline keys rotate [options] [HOST:PORT]
       marline keys add FILE

rotate: every member of the cluster adds a key to its own keyring, and rewrites its data with it.
add: creates a keyring for --backup-keys, or adds a key to it, which encrypts all later backups.";

const KEYS_NOTES: &str = "
Exit codes: 0 success · 1 a member was not rotated, or FILE cannot be written · 2 usage · 4 cannot
connect.
";

const UNFLUSH_USAGE: &str = "\
Usage: marline unflush [options] [HOST:PORT]

Brings back the keys that the latest FLUSHALL or FLUSHDB has deleted, in a running node or cluster.
Keys that were written since then keep their new values.";

const UNFLUSH_NOTES: &str = "
The nodes rebuild the keys from their log and history. Without keep-history, these reach back only to
the latest snapshot: run CONFIG SET keep-history 24h at once. The keys pass through a backup in
TMPDIR, which is verified before any of them is written. If the nodes encrypt their backups,
--encryption-keys names that keyring. If the tool was interrupted, run it again.

Exit codes: 0 every key is back, or exists with a later value · 1 there is no such flush, its keys
are no longer in the files, or the node returned an error for a key · 2 usage · 4 cannot connect, or
connection lost.

Environment: MARLINE_HOST, MARLINE_PORT, MARLINE_USER, MARLINE_PASSWORD_FILE, MARLINE_TLS_CA,
MARLINE_TLS_CLIENT_CERT, MARLINE_TLS_CLIENT_KEY.

Example:
  marline unflush 127.0.0.1:8001
";

const LEAVE_USAGE: &str = "\
Usage: marline leave [options] [HOST:PORT]

Removes a node from its cluster: its replicas move to the other nodes, then it is not a member any
more. Waits until that is done.";

const LEAVE_NOTES: &str = "
The node continues to serve commands, and its process is not stopped. Ctrl-C and --wait end only
this tool: the removal continues, and running the tool again follows it. A node that is unreachable
is removed through another one: marline cli -h HOST -p PORT cluster forget NAME.

Exit codes: 0 the node has left · 1 it is not in a cluster, has already left, is the last node, or
--wait has expired · 2 usage · 4 cannot connect, connection lost, or Ctrl-C.

Environment: MARLINE_HOST, MARLINE_PORT, MARLINE_USER, MARLINE_PASSWORD_FILE, MARLINE_TLS_CA,
MARLINE_TLS_CLIENT_CERT, MARLINE_TLS_CLIENT_KEY.

Example:
  marline leave 127.0.0.1:8004
";

const SPREAD_USAGE: &str = "\
Usage: marline spread [options] [HOST:PORT] [PREFIX]

Distributes the keys that begin with PREFIX over all nodes of a cluster, while they are in use, and
waits until that is done. Without a prefix, it changes nothing: it lists the largest prefixes, how
often their writes would cross shards, and which are worth spreading.";

const GATHER_USAGE: &str = "\
Usage: marline gather [options] [HOST:PORT] PREFIX

Brings the keys that begin with PREFIX back into one shard, while they are in use, and waits until
that is done. It also cancels a running marline spread of that prefix.";

const MOVE_NOTES: &str = "
The prefix '' stands for all keys. A key with a {tag} is placed by that tag. Before a prefix that looks
like an address, such as user:1, name the node.

Ctrl-C and --wait end only this tool: the move continues, and running the tool again follows it.
CONFIG SET move-rate 10mb limits its bytes per second.

Exit codes: 0 done · 1 the move was refused or reversed, or --wait has expired · 2 usage · 4 cannot
connect, connection lost, or Ctrl-C.

Environment: MARLINE_HOST, MARLINE_PORT, MARLINE_USER, MARLINE_PASSWORD_FILE, MARLINE_TLS_CA,
MARLINE_TLS_CLIENT_CERT, MARLINE_TLS_CLIENT_KEY.

Examples:
  marline spread 127.0.0.1:8001
  marline spread 127.0.0.1:8001 cache:
  marline gather 127.0.0.1:8001 cache:
";

const DOCTOR_USAGE: &str = "\
Usage: marline doctor [options] [HOST:PORT]

Reports what is open, weak or about to fail on a running node: users and passwords, encryption,
certificates, modes of files, members, clocks and replicas. Each finding has the command that fixes it.";

const DOCTOR_NOTES: &str = "
It changes nothing. The user needs the rights of an administrator. Run it for each node of a cluster:
their options may differ.

Exit codes, as for monitoring plugins: 0 nothing was found · 1 warnings · 2 dangers · 3 the node cannot be
examined.

Environment: MARLINE_HOST, MARLINE_PORT, MARLINE_USER, MARLINE_PASSWORD_FILE.

Example:
  marline doctor 127.0.0.1:8001
";
