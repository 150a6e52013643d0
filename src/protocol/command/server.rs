//! The rows of commands on a node: settings, snapshots, replication, SQL and statistics.

macro_rules! server_commands {
    ([$($rows:tt)*] $next:ident $($rest:ident)*) => { $next! { [$($rows)*
        Config "config" -2 [] NONE None "2.0.0"
            {Read OwnNode Movable [] []} "Depends on subcommand."
            ""
            "Reads and changes the settings.",
        ConfigGet "config|get" -3 [ADMIN NOSCRIPT LOADING] NONE Server "2.0.0"
            {Read AnyNode Movable [] []} "O(N) where N is the number of arguments"
            "parameter [parameter ...]"
            "Returns the settings whose names match.",
        ConfigHelp "config|help" 2 [LOADING] NONE Server "5.0.0"
            {Read OwnNode Movable [] []} "O(1)"
            ""
            "Lists the subcommands.",
        ConfigResetstat "config|resetstat" 2 [ADMIN NOSCRIPT LOADING] NONE Server "2.0.0"
            {Statistics OwnNode Movable [] [ToNodes AllSucceeded]} "O(1)"
            ""
            "Resets the counters of INFO.",
        ConfigRewrite "config|rewrite" 2 [ADMIN NOSCRIPT LOADING] NONE Server "2.8.0"
            {Read OwnNode Movable [] []} "O(1)"
            ""
            "Always an error: Marline does not write to the configuration file.",
        ConfigSet "config|set" -4 [ADMIN NOSCRIPT LOADING] NONE Server "2.0.0"
            {Admin OwnNode Movable [] [ToNodes AllSucceeded]} "O(N) where N is the number of arguments"
            "parameter value [parameter value ...]"
            "Changes settings, all of them or none.",
        FtConfig "ft.config" -2 [] NONE None "8.0.0"
            {Read OwnNode Movable [] []} "Depends on subcommand."
            ""
            "Reads and changes the settings of queries.",
        FtConfigGet "ft.config|get" 3 [NOSCRIPT LOADING] NONE Server "8.0.0"
            {Read AnyNode Movable [] []} "O(1)"
            "option"
            "Returns settings and limits of queries.",
        FtConfigHelp "ft.config|help" -2 [LOADING] NONE Server "8.0.0"
            {Read OwnNode Movable [] []} "O(1)"
            "[option]"
            "Describes them.",
        FtConfigSet "ft.config|set" 4 [ADMIN NOSCRIPT LOADING] NONE Server "8.0.0"
            {Admin OwnNode Movable [] [ToNodes AllSucceeded]} "O(1)"
            "option value"
            "Changes DEFAULT_DIALECT or TIMEOUT, as CONFIG SET does.",
        Info "info" -1 [LOADING DANGEROUS] NONE Server "1.0.0"
            {Read AnyNode Movable [] [Varying ToNodes Special]} "O(N) where N is the number of shards and connections"
            "[section [section ...]]"
            "Returns facts and counters of this node.",
        Time "time" 1 [LOADING FAST] NONE Server "2.6.0"
            {Read AnyNode Movable [] [Varying]} "O(1)"
            ""
            "Returns the time of the node: unix seconds and microseconds.",
        Role "role" 1 [NOSCRIPT LOADING FAST ADMIN_ONLY_IN_ACL] NONE Server "2.8.12"
            {Read AnyNode Movable [] []} "O(1)"
            ""
            "Returns master, because each node accepts all commands; sentinel-roles changes that.",
        Module "module" -2 [] NONE None "4.0.0"
            {Read OwnNode Movable [] []} "Depends on subcommand."
            ""
            "The built-in modules. No others can be loaded.",
        ModuleHelp "module|help" 2 [LOADING] NONE Server "5.0.0"
            {Read OwnNode Movable [] []} "O(1)"
            ""
            "Lists the subcommands.",
        ModuleList "module|list" 2 [ADMIN NOSCRIPT] NONE Server "4.0.0"
            {Read OwnNode Movable [] [AnyOrder]} "O(1)"
            ""
            "Returns the built-in modules, with their versions.",
        Save "save" 1 [ADMIN NOSCRIPT NO_MULTI] NONE Server "1.0.0"
            {Admin OwnNode Movable [] []} "O(N) where N is the number of keys"
            ""
            "Writes a snapshot of every shard and replies when it is complete; other clients are not blocked.",
        Bgrewriteaof "bgrewriteaof" 1 [ADMIN NOSCRIPT] NONE Server "1.0.0"
            {Admin OwnNode Movable [] []} "O(N) in the background, where N is the number of keys"
            ""
            "The same as BGSAVE: snapshots shorten the log.",
        Bgsave "bgsave" -1 [ADMIN NOSCRIPT] NONE Server "1.0.0"
            {Admin OwnNode Movable [] []} "O(N) in the background, where N is the number of keys"
            "[SCHEDULE|CANCEL]"
            "Starts a snapshot of every shard; CANCEL returns an error.",
        Lastsave "lastsave" 1 [LOADING FAST ADMIN_ONLY_IN_ACL] NONE Server "1.0.0"
            {Read AnyNode Movable [] [Varying]} "O(1)"
            ""
            "Returns the unix time of the last complete snapshot.",
        Backup "backup" -2 [ADMIN NOSCRIPT NO_MULTI] NONE Server "7.0.15"
            {Admin OwnNode Movable [] []} "O(N) where N is the number of keys"
            "name [shard ...] | name AT shard index ... | LIST [FLUSHES] | READ name offset count | REMOVE name | STORED AGE seconds"
            "Makes a backup of shards that this node leads, in the data directory; lists, reads, removes backups.",
        Replconf "replconf" -1 [ADMIN NOSCRIPT LOADING ALLOW_BUSY] NONE Server "3.0.0"
            {Protocol OwnNode Movable [] []} "O(1)"
            "[option value [option value ...]]"
            "Prepares SYNC for redis-cli --rdb: accepts RDB-ONLY, CAPA and VERSION.",
        Sync "sync" 1 [ADMIN NOSCRIPT NO_MULTI] NONE Server "1.0.0"
            {Protocol OwnNode Movable [] []} "O(N) where N is the number of keys"
            ""
            "After REPLCONF RDB-ONLY 1, returns all keys as an RDB file.",
        Key "key" -2 [] NONE None "7.0.15"
            {Read OwnNode Movable [] []} "Depends on subcommand."
            ""
            "Manages the keys that encrypt the data at rest.",
        KeyHelp "key|help" 2 [LOADING] NONE Server "7.0.15"
            {Read OwnNode Movable [] []} "O(1)"
            ""
            "Lists the subcommands.",
        KeyRotate "key|rotate" 2 [ADMIN NOSCRIPT NO_MULTI] NONE Server "7.0.15"
            {Admin OwnNode Movable [] []} "O(N) in the background, where N is the number of keys"
            ""
            "Creates a new encryption key for this node only, and rewrites its data; marline keys rotate does so on all members.",
        KeyStatus "key|status" 2 [ADMIN NOSCRIPT NO_MULTI] NONE Server "7.0.15"
            {Read OwnNode Movable [] [Varying]} "O(N) where N is the number of files"
            ""
            "Returns the encryption keys: id, creation time, number of files that each encrypts.",
        Repl "repl" -2 [] NONE None "7.0.15"
            {Read OwnNode Movable [] []} "Depends on subcommand."
            ""
            "Replication: messages between nodes, and the state of their shards.",
        ReplAddress "repl|address" 4 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            {Admin OwnNode Movable [] []} "O(1)"
            "name address"
            "Between nodes: the current address of a member, if the cluster map has an older one.",
        ReplBootstrap "repl|bootstrap" 3 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            {Admin OwnNode Movable [] []} "O(N) where N is the size of the cluster map"
            "seed-and-map"
            "Between nodes: the hash seed of the cluster and its first map, sent to the members of a new cluster.",
        ReplBusy "repl|busy" -2 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            {Admin OwnNode Movable [] []} "O(1)"
            "[<SCRIPT|FUNCTION> id]"
            "Between nodes: a keep-alive of a busy node. The receiver can kill its script by returning the id as an integer.",
        ReplCancel "repl|cancel" 4 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            {Admin OwnNode Movable [] []} "O(N) where N is the size of the cluster map"
            "shard epoch"
            "Between nodes: the membership change of a shard is cancelled because the new replica is unreachable.",
        ReplClock "repl|clock" -3 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            {Admin OwnNode Movable [] []} "O(N*log(N)) where N is the number of nodes"
            "unix-milliseconds [load [zone [commits]]]"
            "Between nodes: the wall clock of the sender, its load, its zone, and the commit indices of the shards that it leads.",
        ReplComplete "repl|complete" 4 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            {Admin OwnNode Movable [] []} "O(N) where N is the size of the cluster map"
            "shard epoch"
            "Between nodes: the membership change of a shard that the map of this epoch requests is complete.",
        ReplDigest "repl|digest" 2 [ADMIN NOSCRIPT] NONE Server "7.0.15"
            {Read OwnNode Movable [] [Varying]} "O(N) where N is the number of keys"
            ""
            "Returns one line per shard: the last applied entry, and a digest of all keys at that point.",
        ReplDeluser "repl|deluser" -3 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            {Admin OwnNode Movable [] []} "O(N+M) where N is the number of users and M the number of connections"
            "username [username ...]"
            "Between nodes: deletes users of the cluster.",
        ReplFormat "repl|format" 3 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            {Admin OwnNode Movable [] []} "O(1)"
            "version"
            "Between nodes: the log entries that follow may need this version of the file format.",
        ReplForward "repl|forward" 3 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            {Admin OwnNode Movable [] []} "That of the commands that it contains"
            "commands"
            "Between nodes: commands of clients for shards that the receiver leads.",
        ReplHello "repl|hello" -3 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            {Admin OwnNode Movable [] []} "O(1)"
            "version cluster name run address target epoch [nonce]"
            "Between nodes: the handshake; returns the identity of the receiver.",
        ReplHelp "repl|help" 2 [LOADING] NONE Server "7.0.15"
            {Read OwnNode Movable [] []} "O(1)"
            ""
            "Lists the subcommands.",
        ReplJoin "repl|join" 4 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            {Admin OwnNode Movable [] []} "O(N) where N is the size of the cluster map"
            "name address"
            "Between nodes: a node requests to join the cluster.",
        ReplLeaders "repl|leaders" -3 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            {Admin OwnNode Movable [] []} "O(N) where N is the size of the cluster map"
            "epoch [shard node [shard node ...]]"
            "Between nodes: the leaders that a FAILOVER has chosen.",
        ReplLease "repl|lease" 8 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            {Admin OwnNode Movable [] []} "O(N) where N is the number of nodes"
            "epoch digest settled round granted wants-map"
            "Between nodes: requests and grants a lease on the catalog.",
        ReplLeave "repl|leave" 3 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            {Admin OwnNode Movable [] []} "O(N) where N is the size of the cluster map"
            "node"
            "Between nodes: a node is to be drained and then removed from the cluster.",
        ReplMap "repl|map" 3 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            {Admin OwnNode Movable [] []} "O(N) where N is the size of the cluster map"
            "seed-and-map"
            "Between nodes: the hash seed of the cluster and its map, for nodes that do not vote in the meta shard.",
        ReplAck "repl|ack" 4 [ADMIN NOSCRIPT NO_AUTH NO_MULTI LOADING ALLOW_BUSY] NONE Server "7.0.15"
            {Admin OwnNode Movable [] []} "O(N) where N is the length of the message"
            "session numbers"
            "From the balancer: the requests of its session whose replies it has received.",
        ReplCommands "repl|commands" 3 [ADMIN NOSCRIPT NO_AUTH NO_MULTI LOADING ALLOW_BUSY] NONE Server "7.0.15"
            {Read OwnNode Movable [] []} "O(1)"
            "version"
            "From the balancer: it knows the commands of this version of the protocol between nodes.",
        ReplFence "repl|fence" 4 [ADMIN NOSCRIPT NO_AUTH NO_MULTI LOADING ALLOW_BUSY] NONE Server "7.0.15"
            {Admin OwnNode Movable [] []} "O(N) where N is the length of the message"
            "session numbers"
            "From the balancer: the guards of its closed connections, whose writes must not be executed any more.",
        ReplGuard "repl|guard" -3 [ADMIN NOSCRIPT NO_AUTH NO_MULTI LOADING ALLOW_BUSY] NONE Server "7.0.15"
            {Admin OwnNode Movable [] []} "O(1)"
            "session:number [numbers]"
            "From the balancer: the number by which it can fence the writes of this connection.",
        ReplLost "repl|lost" 4 [NOSCRIPT NO_MULTI] NONE Server "7.0.15"
            {Write OwnNode Movable [] []} "O(N+M) where N is the number of subscribers and M the number of patterns"
            "PUBLISH|SPUBLISH channel"
            "From the balancer: a message may have been lost, so the subscribers of its channel are interrupted.",
        ReplMarks "repl|marks" 2 [ADMIN NOSCRIPT NO_AUTH NO_MULTI LOADING ALLOW_BUSY] NONE Server "7.0.15"
            {Read OwnNode Movable [] []} "O(1)"
            ""
            "From the balancer or the client library: a push message precedes each error that is not the result of an execution.",
        ReplOnce "repl|once" -5 [NOSCRIPT] NONE Server "7.0.15"
            {Write OwnNode Movable [] []} "That of the commands that it contains"
            "attempt id command [arg ...]"
            "From the balancer: a command that is executed once, however often it is sent with the same id.",
        ReplRaw "repl|raw" 2 [ADMIN NOSCRIPT NO_AUTH NO_MULTI LOADING ALLOW_BUSY] NONE Server "7.0.15"
            {Protocol OwnNode Movable [] []} "O(1)"
            ""
            "From the balancer: ends the messages of REPL MARKS, because it passes the following bytes on without reading them.",
        ReplTakeover "repl|takeover" 3 [ADMIN NOSCRIPT NO_AUTH NO_MULTI LOADING ALLOW_BUSY] NONE Server "7.0.15"
            {Protocol OwnNode Movable [] []} "O(N) where N is the number of nodes"
            "session:number"
            "From the balancer: this subscriber gets exactly the messages that the connection with that guard no longer gets.",
        ReplRelogin "repl|relogin" 2 [ADMIN NOSCRIPT NO_AUTH NO_MULTI LOADING ALLOW_BUSY] NONE Server "7.0.15"
            {Read OwnNode Movable [] []} "O(1)"
            ""
            "From the balancer: the next login repeats a stored one, so its failure must not delay new logins.",
        ReplScript "repl|script" -6 [NOSCRIPT] NONE Server "7.0.15"
            {Write OwnNode Movable [] []} "That of the commands that it contains"
            "LOAD|EVAL script command arg [arg ...]"
            "From the balancer: a call of a script, with the text that the node may lack.",
        ReplShare "repl|share" 3 [NOSCRIPT NO_MULTI] NONE Server "7.0.15"
            {Write OwnNode Movable [] []} "That of the commands that it contains"
            "commands"
            "From the balancer: commands of several clients, each of which runs at once or is declined.",
        ReplOpen "repl|open" 2 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            {Admin OwnNode Movable [] []} "O(1)"
            ""
            "Between nodes: the sender uses this connection from now on, and no earlier one.",
        ReplPlan "repl|plan" 6 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            {Admin OwnNode Movable [] []} "O(N) where N is the size of the cluster map"
            "shards replicas addresses names"
            "Between nodes: the cluster that a new node wants to bootstrap, and the nodes that it has found.",
        ReplPart "repl|part" 3 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            {Admin OwnNode Movable [] []} "O(N) where N is the length of the message"
            "piece"
            "Between nodes: the beginning of the next FORWARD or SNAPSHOT, which is too long for one command.",
        ReplProve "repl|prove" 3 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            {Admin OwnNode Movable [] []} "O(1)"
            "proof"
            "Between nodes: the sender knows the cluster secret; returns the proof of the receiver.",
        ReplRaft "repl|raft" 3 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            {Admin OwnNode Movable [] []} "O(N) where N is the length of the message"
            "messages"
            "Between nodes: Raft messages between the replicas of shards.",
        ReplReplace "repl|replace" 5 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            {Admin OwnNode Movable [] []} "O(N) where N is the size of the cluster map"
            "name former address"
            "Between nodes: a member with damaged files requests to join under a new name.",
        ReplSnapshot "repl|snapshot" 3 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            {Admin OwnNode Movable [] []} "O(N) where N is the length of the message"
            "piece"
            "Between nodes: part of a snapshot, for a replica that is too far behind the log.",
        ReplSetuser "repl|setuser" -3 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            {Admin OwnNode Movable [] []} "O(N+M) where N is the number of users and M the number of connections"
            "username [rule [rule ...]]"
            "Between nodes: creates or changes a user of the cluster.",
        ReplStandby "repl|standby" -3 [ADMIN NOSCRIPT NO_MULTI] NONE Server "7.0.15"
            {Admin OwnNode Movable [] []} "O(N) where N is the size of the cluster map"
            "GET | SET expected next | LAG id seconds max-seconds | MARK id shard least next | TABLES | FENCE id | FENCED | UNFENCE | FORGET id"
            "For marline standby: reads or replaces the state of a standby; on its source, notes its progress or ends writes.",
        ReplStatus "repl|status" 2 [ADMIN] NONE Server "7.0.15"
            {Read OwnNode Movable [] [Varying]} "O(N) where N is the number of shards"
            ""
            "Returns one line per shard: this node's role, leader, term, log indices, lag of the other replicas.",
        ReplTail "repl|tail" -2 [ADMIN NOSCRIPT NO_MULTI] NONE Server "7.0.15"
            {Protocol OwnNode Movable [] []} "O(1) for each change that it sends"
            "[shard [from-index] | MARK | VALUES]"
            "Streams the changes as this node applies them, of one shard or all; from a log entry on if it is in memory.",
        ReplSql "repl|sql" -3 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            {Admin OwnNode Movable [] []} "Depends on the query"
            "request [argument]"
            "Between a node and its SQL engine: queries, their results, and the keys of the node.",
        Sql "sql" -2 [NOSCRIPT NO_MULTI DANGEROUS] NONE Server "7.0.15"
            {AdminUnless(effect::is_plain_query) OwnNode Movable [] [Varying]} "Depends on the query"
            "[AS <TABLE|CSV|JSON|SPREADSHEET>] [INTO <'file'|key:prefix>] query"
            "Marline's own: runs a query over files and keys on all nodes.",
        Table "table" -2 [NOSCRIPT NO_MULTI DANGEROUS] NONE Server "7.0.15"
            {AdminUnless(effect::is_plain_statement) OwnNode Movable [] []} "O(N) where N is the number of tables and files"
            "<ADD name 'files' [(column type, ...)]|ADD name AS query|LIST|SCHEMA name|DROP name>"
            "Marline's own: names files, keys or a query for SQL.",
        Slowlog "slowlog" -2 [] NONE None "2.2.12"
            {Read OwnNode Movable [] []} "Depends on subcommand."
            ""
            "Shows slow commands.",
        SlowlogGet "slowlog|get" -2 [ADMIN LOADING] NONE Server "2.2.12"
            {Read AnyNode Movable [] [ToNodes Varying]} "O(N) where N is the number of entries returned"
            "[count]"
            "Returns the latest slow commands.",
        SlowlogHelp "slowlog|help" 2 [LOADING] NONE Server "6.2.0"
            {Read OwnNode Movable [] []} "O(1)"
            ""
            "Lists the subcommands.",
        SlowlogLen "slowlog|len" 2 [ADMIN LOADING] NONE Server "2.2.12"
            {Read AnyNode Movable [] [ToNodes Sum Varying]} "O(1)"
            ""
            "Returns the number of recorded slow commands.",
        SlowlogReset "slowlog|reset" 2 [ADMIN LOADING] NONE Server "2.2.12"
            {Statistics OwnNode Movable [] [ToNodes AllSucceeded]} "O(N) where N is the number of entries"
            ""
            "Clears the slow log.",
        Commandlog "commandlog" -2 [] NONE None "8.1.0"
            {Read OwnNode Movable [] []} "Depends on subcommand."
            ""
            "Shows slow commands, large requests and large replies.",
        CommandlogGet "commandlog|get" 4 [ADMIN LOADING] NONE Server "8.1.0"
            {Read OwnNode Movable [] [ToNodes Varying]} "O(N) where N is the number of entries returned"
            "count <SLOW|LARGE-REQUEST|LARGE-REPLY>"
            "Returns the latest commands of a log; all if the count is -1.",
        CommandlogHelp "commandlog|help" 2 [LOADING] NONE Server "8.1.0"
            {Read OwnNode Movable [] []} "O(1)"
            ""
            "Lists the subcommands.",
        CommandlogLen "commandlog|len" 3 [ADMIN LOADING] NONE Server "8.1.0"
            {Read OwnNode Movable [] [ToNodes Sum Varying]} "O(1)"
            "<SLOW|LARGE-REQUEST|LARGE-REPLY>"
            "Returns the number of commands in a log.",
        CommandlogReset "commandlog|reset" 3 [ADMIN LOADING] NONE Server "8.1.0"
            {Statistics OwnNode Movable [] [ToNodes AllSucceeded]} "O(N) where N is the number of entries"
            "<SLOW|LARGE-REQUEST|LARGE-REPLY>"
            "Clears a log.",
        Hotkeys "hotkeys" -2 [] NONE None "8.6.0"
            {Read OwnNode Movable [] []} "Depends on subcommand."
            ""
            "Finds the keys that take the most CPU time or network traffic.",
        HotkeysGet "hotkeys|get" 2 [ADMIN NOSCRIPT] NONE Server "8.6.0"
            {Read OwnNode Movable [] [Varying]} "O(N) where N is the number of keys returned"
            ""
            "Returns the hottest keys of the current or last measurement.",
        HotkeysHelp "hotkeys|help" 2 [LOADING] NONE Server "8.6.1"
            {Read OwnNode Movable [] []} "O(1)"
            ""
            "Lists the subcommands.",
        HotkeysReset "hotkeys|reset" 2 [ADMIN NOSCRIPT] NONE Server "8.6.0"
            {Statistics OwnNode Movable [] []} "O(1)"
            ""
            "Discards the results of a measurement that has stopped.",
        HotkeysStart "hotkeys|start" -5 [ADMIN NOSCRIPT] NONE Server "8.6.0"
            {Statistics OwnNode Movable [] []} "O(1)"
            "METRICS count <CPU|NET> [CPU|NET] [COUNT k] [DURATION seconds] [SAMPLE ratio] [SLOTS count slot [slot ...]]"
            "Starts a measurement of the commands that this node executes.",
        HotkeysStop "hotkeys|stop" 2 [ADMIN NOSCRIPT] NONE Server "8.6.0"
            {Statistics OwnNode Movable [] []} "O(1)"
            ""
            "Stops the measurement, and keeps its results.",
        Lolwut "lolwut" -1 [LOADING FAST] NONE Server "5.0.0"
            {Read OwnNode Movable [] []} "O(1)"
            "[VERSION version]"
            "Returns the version, without Redis's artwork.",
        Latency "latency" -2 [] NONE None "2.8.13"
            {Read OwnNode Movable [] []} "Depends on subcommand."
            ""
            "Shows latency spikes.",
        LatencyDoctor "latency|doctor" 2 [ADMIN NOSCRIPT LOADING] NONE Server "2.8.13"
            {Read OwnNode Movable [] [Varying ToNodes Special]} "O(1)"
            ""
            "Explains the latency spikes.",
        LatencyGraph "latency|graph" 3 [ADMIN NOSCRIPT LOADING] NONE Server "2.8.13"
            {Read OwnNode Movable [] [Varying ToNodes Special]} "O(1)"
            "event"
            "Draws the latency spikes of an event.",
        LatencyHelp "latency|help" 2 [LOADING] NONE Server "2.8.13"
            {Read OwnNode Movable [] []} "O(1)"
            ""
            "Lists the subcommands.",
        LatencyHistogram "latency|histogram" -2 [ADMIN NOSCRIPT LOADING] NONE Server "7.0.0"
            {Read OwnNode Movable [] [Varying ToNodes Special]} "O(N) where N is the number of commands"
            "[command [command ...]]"
            "Returns the distribution of command times, in powers of two.",
        LatencyHistory "latency|history" 3 [ADMIN NOSCRIPT LOADING] NONE Server "2.8.13"
            {Read OwnNode Movable [] [Varying ToNodes Special]} "O(1)"
            "event"
            "Returns the latency spikes of an event with their times.",
        LatencyLatest "latency|latest" 2 [ADMIN NOSCRIPT LOADING] NONE Server "2.8.13"
            {Read OwnNode Movable [] [Varying ToNodes Special]} "O(1)"
            ""
            "Returns the latest latency spike of each event.",
        LatencyReset "latency|reset" -2 [ADMIN NOSCRIPT LOADING] NONE Server "2.8.13"
            {Statistics OwnNode Movable [] [ToNodes AllSucceeded]} "O(1)"
            "[event [event ...]]"
            "Clears the latency spikes of events, or of all.",
        Memory "memory" -2 [] NONE None "4.0.0"
            {Read AnyNode Movable [] []} "Depends on subcommand."
            ""
            "Shows memory usage.",
        MemoryDoctor "memory|doctor" 2 [] NONE Server "4.0.0"
            {Read AnyNode Movable [] [Varying ToNodes Special]} "O(N) where N is the number of shards"
            ""
            "Explains the memory usage.",
        MemoryHelp "memory|help" 2 [LOADING] NONE Server "4.0.0"
            {Read AnyNode Movable [] []} "O(1)"
            ""
            "Lists the subcommands.",
        MemoryMallocStats "memory|malloc-stats" 2 [] NONE Server "4.0.0"
            {Read AnyNode Movable [] [Varying]} "O(1)"
            ""
            "Returns statistics of the allocator.",
        MemoryPurge "memory|purge" 2 [] NONE Server "4.0.0"
            {Read AnyNode Movable [] []} "O(N) for N free pages"
            ""
            "Returns the free memory of this node to the system now, instead of within seconds.",
        MemoryStats "memory|stats" 2 [] NONE Server "4.0.0"
            {Read AnyNode Movable [] [Varying ToNodes Special]} "O(N) where N is the number of shards and connections"
            ""
            "Returns memory usage by purpose.",
        Debug "debug" -2 [ADMIN NOSCRIPT LOADING] NONE None "1.0.0"
            {Read OwnNode Movable [] []} "Depends on subcommand."
            ""
            "Commands for tests.",
        DebugHelp "debug|help" 2 [ADMIN NOSCRIPT LOADING] NONE Server "1.0.0"
            {Read OwnNode Movable [] []} "O(1)"
            ""
            "Lists the subcommands.",
        DebugSleep "debug|sleep" 3 [ADMIN NOSCRIPT LOADING] NONE Server "1.0.0"
            {Admin OwnNode Movable [] []} "O(1)"
            "seconds"
            "Replies after a delay; only this connection is blocked.",
        Monitor "monitor" 1 [ADMIN NOSCRIPT LOADING] NONE Server "1.0.0"
            {Protocol OwnNode Movable [] []} "O(1) for each command that it sends"
            ""
            "Streams all commands as they run.",
        Shutdown "shutdown" -1 [ADMIN NOSCRIPT LOADING NO_MULTI ALLOW_BUSY] NONE Server "1.0.0"
            {Admin OwnNode Movable [] []} "O(N) if it saves N keys, otherwise O(1)"
            "[NOSAVE|SAVE] [NOW] [FORCE] [SAFE] [FAILOVER] [ABORT]"
            "Stops the node; with SAFE only if every shard keeps a majority.",
    ] $($rest)* } };
}
