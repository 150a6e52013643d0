//! Commands that are not about data: transactions, connections, the server, the cluster. The server runs them itself.

macro_rules! server_commands {
    ([$($rows:tt)*] $next:ident $($rest:ident)*) => { $next! { [$($rows)*
        Object "object" -2 [] NONE None "2.2.3"
            ""
            "Shows the internals of a key.",
        ObjectHelp "object|help" 2 [LOADING] NONE Keyspace "6.2.0"
            ""
            "Lists the subcommands.",
        Xgroup "xgroup" -2 [] NONE None "5.0.0"
            ""
            "Manages the consumer groups of a stream.",
        XgroupHelp "xgroup|help" 2 [LOADING] NONE Stream "5.0.0"
            ""
            "Lists the subcommands.",
        Xinfo "xinfo" -2 [] NONE None "5.0.0"
            ""
            "Describes a stream and its groups.",
        XinfoHelp "xinfo|help" 2 [LOADING] NONE Stream "5.0.0"
            ""
            "Lists the subcommands.",
        Multi "multi" 1 [NOSCRIPT LOADING FAST ALLOW_BUSY] NONE Transaction "1.2.0"
            ""
            "Starts a transaction: the commands that follow are queued until EXEC.",
        Exec "exec" 1 [NOSCRIPT LOADING SKIP_SLOWLOG] NONE Transaction "1.2.0"
            ""
            "Runs the queued commands atomically; returns nil if a watched key has changed.",
        Discard "discard" 1 [NOSCRIPT LOADING FAST ALLOW_BUSY] NONE Transaction "2.0.0"
            ""
            "Drops the queued commands and the watched keys.",
        Watch "watch" -2 [NOSCRIPT LOADING FAST ALLOW_BUSY] ALL Transaction "2.2.0"
            "key [key ...]"
            "Makes the next EXEC fail if one of these keys changes.",
        Unwatch "unwatch" 1 [NOSCRIPT LOADING FAST ALLOW_BUSY] NONE Transaction "2.2.0"
            ""
            "Drops the watched keys.",
        Subscribe "subscribe" -2 [PUBSUB NOSCRIPT LOADING] NONE Pubsub "2.0.0"
            "channel [channel ...]"
            "Subscribes to channels.",
        Psubscribe "psubscribe" -2 [PUBSUB NOSCRIPT LOADING] NONE Pubsub "2.0.0"
            "pattern [pattern ...]"
            "Subscribes to all channels that match a pattern.",
        Unsubscribe "unsubscribe" -1 [PUBSUB NOSCRIPT LOADING] NONE Pubsub "2.0.0"
            "[channel [channel ...]]"
            "Unsubscribes from channels, or from all.",
        Punsubscribe "punsubscribe" -1 [PUBSUB NOSCRIPT LOADING] NONE Pubsub "2.0.0"
            "[pattern [pattern ...]]"
            "Unsubscribes from patterns, or from all.",
        Publish "publish" 3 [PUBSUB LOADING FAST] NONE Pubsub "2.0.0"
            "channel message"
            "Sends a message to the subscribers of a channel; returns how many received it.",
        Ssubscribe "ssubscribe" -2 [PUBSUB NOSCRIPT LOADING] NONE Pubsub "7.0.0"
            "shardchannel [shardchannel ...]"
            "Subscribes to shard channels.",
        Sunsubscribe "sunsubscribe" -1 [PUBSUB NOSCRIPT LOADING] NONE Pubsub "7.0.0"
            "[shardchannel [shardchannel ...]]"
            "Unsubscribes from shard channels, or from all.",
        Spublish "spublish" 3 [PUBSUB LOADING FAST] NONE Pubsub "7.0.0"
            "shardchannel message"
            "Sends a message to the subscribers of a shard channel; returns how many received it.",
        Pubsub "pubsub" -2 [] NONE None "2.8.0"
            ""
            "Shows channels and subscriptions.",
        PubsubChannels "pubsub|channels" -2 [PUBSUB LOADING] NONE Pubsub "2.8.0"
            "[pattern]"
            "Returns the channels with subscribers.",
        PubsubHelp "pubsub|help" 2 [LOADING] NONE None "6.2.0"
            ""
            "Lists the subcommands.",
        PubsubNumpat "pubsub|numpat" 2 [PUBSUB LOADING] NONE Pubsub "2.8.0"
            ""
            "Returns the number of subscribed patterns.",
        PubsubNumsub "pubsub|numsub" -2 [PUBSUB LOADING] NONE Pubsub "2.8.0"
            "[channel [channel ...]]"
            "Returns the number of subscribers of each channel.",
        PubsubShardchannels "pubsub|shardchannels" -2 [PUBSUB LOADING] NONE Pubsub "7.0.0"
            "[pattern]"
            "Returns the shard channels with subscribers.",
        PubsubShardnumsub "pubsub|shardnumsub" -2 [PUBSUB LOADING] NONE Pubsub "7.0.0"
            "[shardchannel [shardchannel ...]]"
            "Returns the number of subscribers of each shard channel.",
        Ping "ping" -1 [FAST] NONE Connection "1.0.0"
            "[message]"
            "Returns PONG, or the message.",
        Echo "echo" 2 [LOADING FAST] NONE Connection "1.0.0"
            "message"
            "Returns the message.",
        Quit "quit" -1 [NOSCRIPT LOADING FAST ALLOW_BUSY NO_AUTH] NONE Connection "1.0.0"
            ""
            "Returns OK and closes the connection.",
        Hello "hello" -1 [NO_MULTI NOSCRIPT LOADING FAST ALLOW_BUSY NO_AUTH] NONE Connection "6.0.0"
            "[protover|LINE|JSON [AUTH username password] [SETNAME clientname]]"
            "Sets the reply format (2, 3, LINE, JSON) and returns facts about the server.",
        Auth "auth" -2 [NOSCRIPT LOADING FAST ALLOW_BUSY NO_AUTH] NONE Connection "1.0.0"
            "[username] password"
            "Authenticates the connection.",
        Reset "reset" 1 [NOSCRIPT LOADING FAST ALLOW_BUSY NO_AUTH] NONE Connection "6.2.0"
            ""
            "Resets the connection to its initial state.",
        Select "select" 2 [LOADING FAST] NONE Connection "1.0.0"
            "index"
            "Selects the database of the connection, 0 to 15.",
        Acl "acl" -2 [] NONE None "6.0.0"
            ""
            "Manages users and their permissions.",
        AclCat "acl|cat" -2 [NOSCRIPT LOADING] NONE Server "6.0.0"
            "[category]"
            "Returns the categories of commands, or the commands of a category.",
        AclDeluser "acl|deluser" -3 [ADMIN NOSCRIPT LOADING] NONE Server "6.0.0"
            "username [username ...]"
            "Deletes users and closes their connections.",
        AclDryrun "acl|dryrun" -4 [ADMIN NOSCRIPT LOADING] NONE Server "7.0.0"
            "username command [arg [arg ...]]"
            "Returns whether a user may run a command, without running it.",
        AclGenpass "acl|genpass" -2 [NOSCRIPT LOADING] NONE Server "6.0.0"
            "[bits]"
            "Returns a random password.",
        AclGetuser "acl|getuser" 3 [ADMIN NOSCRIPT LOADING] NONE Server "6.0.0"
            "username"
            "Returns the rules of a user.",
        AclHelp "acl|help" 2 [LOADING] NONE Server "6.0.0"
            ""
            "Lists the subcommands.",
        AclList "acl|list" 2 [ADMIN NOSCRIPT LOADING] NONE Server "6.0.0"
            ""
            "Returns all users with their rules.",
        AclLoad "acl|load" 2 [ADMIN NOSCRIPT LOADING] NONE Server "6.0.0"
            ""
            "Reads the files of `--password-file` and `--users` again.",
        AclLog "acl|log" -2 [ADMIN NOSCRIPT LOADING] NONE Server "6.0.0"
            "[count|RESET]"
            "Returns the latest denied commands and failed authentications.",
        AclSave "acl|save" 2 [ADMIN NOSCRIPT LOADING] NONE Server "6.0.0"
            ""
            "Accepted without effect: users are stored before ACL SETUSER replies.",
        AclSetuser "acl|setuser" -3 [ADMIN NOSCRIPT LOADING] NONE Server "6.0.0"
            "username [rule [rule ...]]"
            "Creates or changes a user.",
        AclUsers "acl|users" 2 [ADMIN NOSCRIPT LOADING] NONE Server "6.0.0"
            ""
            "Returns the names of all users.",
        AclWhoami "acl|whoami" 2 [NOSCRIPT LOADING] NONE Server "6.0.0"
            ""
            "Returns the user of this connection.",
        Client "client" -2 [] NONE None "2.4.0"
            ""
            "Manages connections.",
        ClientAck "client|ack" 3 [NOSCRIPT LOADING] NONE Connection "7.0.15"
            "<QUORUM|LEADER>"
            "Sets whether writes of this connection wait for a majority of the replicas or for the leader only.",
        ClientCapa "client|capa" -3 [NOSCRIPT LOADING ALLOW_BUSY] NONE Connection "8.0.0"
            "capability [capability ...]"
            "Declares what the client supports. No reply depends on that: nodes forward commands instead of redirecting.",
        ClientImportSource "client|import-source" 3 [NOSCRIPT LOADING] NONE Connection "8.1.0"
            "<OFF|ON>"
            "Accepts OFF: there is no import mode, because marline import postpones expiries itself.",
        ClientCaching "client|caching" 3 [NOSCRIPT LOADING] NONE Connection "6.0.0"
            "<YES|NO>"
            "Chooses whether the keys that the next command reads are tracked, in the modes OPTIN and OPTOUT.",
        ClientGetname "client|getname" 2 [NOSCRIPT LOADING] NONE Connection "2.6.9"
            ""
            "Returns the name of this connection.",
        ClientGetredir "client|getredir" 2 [NOSCRIPT LOADING] NONE Connection "6.0.0"
            ""
            "Returns the id of the client that gets the invalidation messages of this one; 0: itself, -1: tracking is off.",
        ClientHelp "client|help" 2 [LOADING] NONE Connection "5.0.0"
            ""
            "Lists the subcommands.",
        ClientId "client|id" 2 [NOSCRIPT LOADING] NONE Connection "5.0.0"
            ""
            "Returns the id of this connection.",
        ClientInfo "client|info" 2 [NOSCRIPT LOADING] NONE Connection "6.2.0"
            ""
            "Returns this connection as one line.",
        ClientKill "client|kill" -3 [ADMIN NOSCRIPT LOADING] NONE Connection "2.4.0"
            "<ip:port|<[ID client-id [client-id ...]]|[TYPE <NORMAL|PUBSUB|REPLICA>]|[USER username]|[ADDR ip:port]|[LADDR ip:port]|[IP ip]|\
             [NAME name]|[LIB-NAME name]|[LIB-VER version]|[DB index]|[FLAGS flags]|\
             [CAPA capa]|[MAXAGE seconds]|[IDLE seconds]|[SKIPME <YES|NO>]> ...>"
            "Closes the connections of all nodes that match the filters.",
        ClientList "client|list" -2 [ADMIN NOSCRIPT LOADING] NONE Connection "2.4.0"
            "[ID client-id [client-id ...]] [TYPE <NORMAL|PUBSUB|REPLICA>] [USER username] [ADDR ip:port] [LADDR ip:port] [IP ip] \
             [NAME name] [LIB-NAME name] [LIB-VER version] [DB index] [FLAGS flags] \
             [CAPA capa] [MAXAGE seconds] [IDLE seconds] [SKIPME <YES|NO>]"
            "Returns the connections of all nodes that match the filters, one line each.",
        ClientNoEvict "client|no-evict" 3 [ADMIN NOSCRIPT LOADING] NONE Connection "7.0.0"
            "<ON|OFF>"
            "Exempts the connection from `maxmemory-clients`.",
        ClientNoTouch "client|no-touch" 3 [NOSCRIPT LOADING] NONE Connection "7.2.0"
            "<ON|OFF>"
            "Sets whether reads of this connection update the access time of keys.",
        ClientPause "client|pause" -3 [ADMIN NOSCRIPT LOADING] NONE Connection "3.0.0"
            "timeout [WRITE|ALL]"
            "Suspends the commands of this node's clients for some milliseconds.",
        ClientReply "client|reply" 3 [NO_MULTI NOSCRIPT LOADING] NONE Connection "3.2.0"
            "<ON|OFF|SKIP>"
            "Sets whether this connection receives replies.",
        ClientSetinfo "client|setinfo" 4 [NOSCRIPT LOADING] NONE Connection "7.2.0"
            "<LIB-NAME libname|LIB-VER libver>"
            "Sets the name or the version of the client library.",
        ClientSetname "client|setname" 3 [NOSCRIPT LOADING] NONE Connection "2.6.9"
            "connection-name"
            "Sets the name of this connection.",
        ClientTracking "client|tracking" -3 [NOSCRIPT LOADING] NONE Connection "6.0.0"
            "<ON|OFF> [REDIRECT client-id] [PREFIX prefix [PREFIX prefix ...]] [BCAST] [OPTIN] [OPTOUT] [NOLOOP]"
            "Sets whether the server reports changes to keys that this connection has read, for client-side caching.",
        ClientTrackinginfo "client|trackinginfo" 2 [NOSCRIPT LOADING] NONE Connection "6.2.0"
            ""
            "Returns the options of client-side caching for this connection.",
        ClientUnblock "client|unblock" -3 [ADMIN NOSCRIPT LOADING] NONE Connection "5.0.0"
            "client-id [TIMEOUT|ERROR]"
            "Ends the blocking command or WAIT of a client, as a timeout or with an error; returns 1 or 0.",
        ClientUnpause "client|unpause" 2 [ADMIN NOSCRIPT LOADING] NONE Connection "6.2.0"
            ""
            "Ends CLIENT PAUSE.",
        Wait "wait" 3 [WAITS] NONE Connection "3.0.0"
            "numreplicas timeout"
            "Waits until replicas have this connection's writes; returns how many do.",
        Waitaof "waitaof" 4 [WAITS] NONE Connection "7.2.0"
            "numlocal numreplicas timeout"
            "Waits until this connection's writes are synced; returns on how many leaders and other replicas they are.",
        Readonly "readonly" 1 [LOADING FAST] NONE Connection "3.0.0"
            ""
            "Allows reads from this node's own replicas, which may return old data.",
        Readwrite "readwrite" 1 [LOADING FAST] NONE Connection "3.0.0"
            ""
            "Ends READONLY: reads return all acknowledged writes.",
        Asking "asking" 1 [FAST] NONE Connection "3.0.0"
            ""
            "Accepted without effect: a node never redirects a client with ASK.",
        Command "command" -1 [LOADING] NONE Connection "2.8.13"
            ""
            "Returns the specification of all commands.",
        CommandCount "command|count" 2 [LOADING] NONE Connection "2.8.13"
            ""
            "Returns the number of commands.",
        CommandDocs "command|docs" -2 [LOADING] NONE Connection "7.0.0"
            "[command-name [command-name ...]]"
            "Returns syntax and summary of commands.",
        CommandGetkeys "command|getkeys" -3 [LOADING] NONE Connection "2.8.13"
            "command [arg [arg ...]]"
            "Returns the keys among the arguments of a command.",
        CommandGetkeysandflags "command|getkeysandflags" -3 [LOADING] NONE Connection "7.0.0"
            "command [arg [arg ...]]"
            "Returns the keys among the arguments of a command, and how it uses them.",
        CommandHelp "command|help" 2 [LOADING] NONE Connection "5.0.0"
            ""
            "Lists the subcommands.",
        CommandInfo "command|info" -2 [LOADING] NONE Connection "2.8.13"
            "[command-name [command-name ...]]"
            "Returns arity, flags and key positions of commands.",
        CommandList "command|list" -2 [LOADING] NONE Connection "7.0.0"
            "[FILTERBY <ACLCAT category|PATTERN pattern>]"
            "Returns the names of the commands.",
        Help "help" -1 [LOADING FAST NO_AUTH] NONE Connection "7.0.0"
            "[command|@group]"
            "Marline's own: shows the commands, as text for people.",
        Config "config" -2 [] NONE None "2.0.0"
            ""
            "Reads and changes the settings.",
        ConfigGet "config|get" -3 [ADMIN NOSCRIPT LOADING] NONE Server "2.0.0"
            "parameter [parameter ...]"
            "Returns the settings whose names match.",
        ConfigHelp "config|help" 2 [LOADING] NONE Server "5.0.0"
            ""
            "Lists the subcommands.",
        ConfigResetstat "config|resetstat" 2 [ADMIN NOSCRIPT LOADING] NONE Server "2.0.0"
            ""
            "Resets the counters of INFO.",
        ConfigRewrite "config|rewrite" 2 [ADMIN NOSCRIPT LOADING] NONE Server "2.8.0"
            ""
            "Always an error: Marline does not write to the configuration file.",
        ConfigSet "config|set" -4 [ADMIN NOSCRIPT LOADING] NONE Server "2.0.0"
            "parameter value [parameter value ...]"
            "Changes settings, all of them or none.",
        Info "info" -1 [LOADING DANGEROUS] NONE Server "1.0.0"
            "[section [section ...]]"
            "Returns facts and counters of this node.",
        Time "time" 1 [LOADING FAST] NONE Server "2.6.0"
            ""
            "Returns the time of the node: unix seconds and microseconds.",
        Role "role" 1 [NOSCRIPT LOADING FAST ADMIN_ONLY_IN_ACL] NONE Server "2.8.12"
            ""
            "Returns master on every node, because each accepts all commands.",
        Module "module" -2 [] NONE None "4.0.0"
            ""
            "Modules, which are not supported.",
        ModuleHelp "module|help" 2 [LOADING] NONE Server "5.0.0"
            ""
            "Lists the subcommands.",
        ModuleList "module|list" 2 [ADMIN NOSCRIPT] NONE Server "4.0.0"
            ""
            "Returns the modules; there are none.",
        Save "save" 1 [ADMIN NOSCRIPT NO_MULTI] NONE Server "1.0.0"
            ""
            "Writes a snapshot of every shard and replies when it is complete; other clients are not blocked.",
        Bgrewriteaof "bgrewriteaof" 1 [ADMIN NOSCRIPT] NONE Server "1.0.0"
            ""
            "The same as BGSAVE: snapshots shorten the log.",
        Bgsave "bgsave" -1 [ADMIN NOSCRIPT] NONE Server "1.0.0"
            "[SCHEDULE|CANCEL]"
            "Starts a snapshot of every shard; CANCEL returns an error.",
        Lastsave "lastsave" 1 [LOADING FAST ADMIN_ONLY_IN_ACL] NONE Server "1.0.0"
            ""
            "Returns the unix time of the last complete snapshot.",
        Backup "backup" -2 [ADMIN NOSCRIPT NO_MULTI] NONE Server "7.0.15"
            "name [shard ...] | LIST | READ name offset count | REMOVE name"
            "Makes a backup of shards that this node leads, in the data directory; lists, reads, removes backups.",
        Replconf "replconf" -1 [ADMIN NOSCRIPT LOADING ALLOW_BUSY] NONE Server "3.0.0"
            "[option value [option value ...]]"
            "Prepares SYNC for redis-cli --rdb: accepts RDB-ONLY, CAPA and VERSION.",
        Sync "sync" 1 [ADMIN NOSCRIPT NO_MULTI] NONE Server "1.0.0"
            ""
            "After REPLCONF RDB-ONLY 1, returns the keys of this node's replicas as an RDB file.",
        Key "key" -2 [] NONE None "7.0.15"
            ""
            "Manages the keys that encrypt the data at rest.",
        KeyHelp "key|help" 2 [LOADING] NONE Server "7.0.15"
            ""
            "Lists the subcommands.",
        KeyRotate "key|rotate" 2 [ADMIN NOSCRIPT NO_MULTI] NONE Server "7.0.15"
            ""
            "Creates a new encryption key and rewrites all data with it.",
        KeyStatus "key|status" 2 [ADMIN NOSCRIPT NO_MULTI] NONE Server "7.0.15"
            ""
            "Returns the encryption keys: id, creation time, number of files that each encrypts.",
        Repl "repl" -2 [] NONE None "7.0.15"
            ""
            "Replication: messages between nodes, and the state of their shards.",
        ReplAddress "repl|address" 4 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            "name address"
            "Between nodes: the current address of a member, if the cluster map has an older one.",
        ReplBootstrap "repl|bootstrap" 3 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            "seed-and-map"
            "Between nodes: the hash seed of the cluster and its first map, sent to the members of a new cluster.",
        ReplBusy "repl|busy" -2 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            "[<SCRIPT|FUNCTION> id]"
            "Between nodes: a keep-alive of a busy node. The receiver can kill its script by returning the id as an integer.",
        ReplCancel "repl|cancel" 4 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            "shard epoch"
            "Between nodes: the membership change of a shard is cancelled because the new replica is unreachable.",
        ReplClock "repl|clock" -3 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            "unix-milliseconds [load]"
            "Between nodes: the wall clock of the sender, and its load.",
        ReplComplete "repl|complete" 4 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            "shard epoch"
            "Between nodes: the membership change of a shard that the map of this epoch requests is complete.",
        ReplDigest "repl|digest" 2 [ADMIN] NONE Server "7.0.15"
            ""
            "Returns one line per shard: the last applied entry, and a digest of all keys at that point.",
        ReplDeluser "repl|deluser" -3 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            "username [username ...]"
            "Between nodes: deletes users of the cluster.",
        ReplFormat "repl|format" 3 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            "version"
            "Between nodes: the log entries that follow may need this version of the file format.",
        ReplForward "repl|forward" 3 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            "commands"
            "Between nodes: commands of clients for shards that the receiver leads.",
        ReplHello "repl|hello" -3 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            "version cluster name run address target epoch [nonce]"
            "Between nodes: the handshake; returns the identity of the receiver.",
        ReplHelp "repl|help" 2 [LOADING] NONE Server "7.0.15"
            ""
            "Lists the subcommands.",
        ReplJoin "repl|join" 4 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            "name address"
            "Between nodes: a node requests to join the cluster.",
        ReplLeaders "repl|leaders" -3 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            "epoch [shard node [shard node ...]]"
            "Between nodes: the leaders that a FAILOVER has chosen.",
        ReplLeave "repl|leave" 3 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            "node"
            "Between nodes: a node is to be drained and then removed from the cluster.",
        ReplMap "repl|map" 3 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            "seed-and-map"
            "Between nodes: the hash seed of the cluster and its map, for nodes that do not vote in the meta shard.",
        ReplAck "repl|ack" 4 [ADMIN NOSCRIPT NO_AUTH NO_MULTI LOADING ALLOW_BUSY] NONE Server "7.0.15"
            "session numbers"
            "From the balancer: the requests of its session whose replies it has received.",
        ReplOnce "repl|once" -5 [NOSCRIPT] NONE Server "7.0.15"
            "attempt id command [arg ...]"
            "From the balancer: a command that is executed once, however often it is sent with the same id.",
        ReplOpen "repl|open" 2 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            ""
            "Between nodes: the sender uses this connection from now on, and no earlier one.",
        ReplPlan "repl|plan" 6 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            "shards replicas addresses names"
            "Between nodes: the cluster that a new node wants to bootstrap, and the nodes that it has found.",
        ReplPart "repl|part" 3 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            "piece"
            "Between nodes: the beginning of the next FORWARD or SNAPSHOT, which is too long for one command.",
        ReplProve "repl|prove" 3 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            "proof"
            "Between nodes: the sender knows the cluster secret; returns the proof of the receiver.",
        ReplRaft "repl|raft" 3 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            "messages"
            "Between nodes: Raft messages between the replicas of shards.",
        ReplReplace "repl|replace" 5 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            "name former address"
            "Between nodes: a member with damaged files requests to join under a new name.",
        ReplSnapshot "repl|snapshot" 3 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            "piece"
            "Between nodes: part of a snapshot, for a replica that is too far behind the log.",
        ReplSetuser "repl|setuser" -3 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            "username [rule [rule ...]]"
            "Between nodes: creates or changes a user of the cluster.",
        ReplStatus "repl|status" 2 [ADMIN] NONE Server "7.0.15"
            ""
            "Returns one line per shard: this node's role, leader, term, log indices, lag of the other replicas.",
        ReplTail "repl|tail" -2 [ADMIN NO_MULTI] NONE Server "7.0.15"
            "[shard [from-index]]"
            "Streams the changes as this node applies them, of one shard or all; from a log entry on if it is in memory.",
        ReplSql "repl|sql" -3 [ADMIN NOSCRIPT NO_MULTI SKIP_SLOWLOG] NONE Server "7.0.15"
            "request [argument]"
            "Between a node and its SQL engine: queries, their results, and the keys of the node.",
        Sql "sql" -2 [NOSCRIPT NO_MULTI DANGEROUS] NONE Server "7.0.15"
            "[AS <TABLE|CSV|JSON|SPREADSHEET>] [INTO <'file'|key:prefix>] query"
            "Marline's own: runs a query over files and keys on all nodes.",
        Table "table" -2 [NOSCRIPT NO_MULTI DANGEROUS] NONE Server "7.0.15"
            "<ADD name 'files' [(column type, ...)]|LIST|SCHEMA name|DROP name>"
            "Marline's own: names files for SQL, with the types of their columns.",
        Slowlog "slowlog" -2 [] NONE None "2.2.12"
            ""
            "Shows slow commands.",
        SlowlogGet "slowlog|get" -2 [ADMIN LOADING] NONE Server "2.2.12"
            "[count]"
            "Returns the latest slow commands.",
        SlowlogHelp "slowlog|help" 2 [LOADING] NONE Server "6.2.0"
            ""
            "Lists the subcommands.",
        SlowlogLen "slowlog|len" 2 [ADMIN LOADING] NONE Server "2.2.12"
            ""
            "Returns the number of recorded slow commands.",
        SlowlogReset "slowlog|reset" 2 [ADMIN LOADING] NONE Server "2.2.12"
            ""
            "Clears the slow log.",
        Commandlog "commandlog" -2 [] NONE None "8.1.0"
            ""
            "Shows slow commands, large requests and large replies.",
        CommandlogGet "commandlog|get" 4 [ADMIN LOADING] NONE Server "8.1.0"
            "count <SLOW|LARGE-REQUEST|LARGE-REPLY>"
            "Returns the latest commands of a log; all if the count is -1.",
        CommandlogHelp "commandlog|help" 2 [LOADING] NONE Server "8.1.0"
            ""
            "Lists the subcommands.",
        CommandlogLen "commandlog|len" 3 [ADMIN LOADING] NONE Server "8.1.0"
            "<SLOW|LARGE-REQUEST|LARGE-REPLY>"
            "Returns the number of commands in a log.",
        CommandlogReset "commandlog|reset" 3 [ADMIN LOADING] NONE Server "8.1.0"
            "<SLOW|LARGE-REQUEST|LARGE-REPLY>"
            "Clears a log.",
        Hotkeys "hotkeys" -2 [] NONE None "8.6.0"
            ""
            "Finds the keys that take the most CPU time or network traffic.",
        HotkeysGet "hotkeys|get" 2 [ADMIN NOSCRIPT] NONE Server "8.6.0"
            ""
            "Returns the hottest keys of the current or last measurement.",
        HotkeysHelp "hotkeys|help" 2 [LOADING] NONE Server "8.6.0"
            ""
            "Lists the subcommands.",
        HotkeysReset "hotkeys|reset" 2 [ADMIN NOSCRIPT] NONE Server "8.6.0"
            ""
            "Discards the results of a measurement that has stopped.",
        HotkeysStart "hotkeys|start" -5 [ADMIN NOSCRIPT] NONE Server "8.6.0"
            "METRICS count <CPU|NET> [CPU|NET] [COUNT k] [DURATION seconds] [SAMPLE ratio] [SLOTS count slot [slot ...]]"
            "Starts a measurement of the commands that this node executes.",
        HotkeysStop "hotkeys|stop" 2 [ADMIN NOSCRIPT] NONE Server "8.6.0"
            ""
            "Stops the measurement, and keeps its results.",
        Lolwut "lolwut" -1 [LOADING FAST] NONE Server "5.0.0"
            "[VERSION version]"
            "Returns the version, without Redis's artwork.",
        Latency "latency" -2 [] NONE None "2.8.13"
            ""
            "Shows latency spikes.",
        LatencyDoctor "latency|doctor" 2 [ADMIN NOSCRIPT LOADING] NONE Server "2.8.13"
            ""
            "Explains the latency spikes.",
        LatencyGraph "latency|graph" 3 [ADMIN NOSCRIPT LOADING] NONE Server "2.8.13"
            "event"
            "Draws the latency spikes of an event.",
        LatencyHelp "latency|help" 2 [LOADING] NONE Server "2.8.13"
            ""
            "Lists the subcommands.",
        LatencyHistogram "latency|histogram" -2 [ADMIN NOSCRIPT LOADING] NONE Server "7.0.0"
            "[command [command ...]]"
            "Returns the distribution of command times, in powers of two.",
        LatencyHistory "latency|history" 3 [ADMIN NOSCRIPT LOADING] NONE Server "2.8.13"
            "event"
            "Returns the latency spikes of an event with their times.",
        LatencyLatest "latency|latest" 2 [ADMIN NOSCRIPT LOADING] NONE Server "2.8.13"
            ""
            "Returns the latest latency spike of each event.",
        LatencyReset "latency|reset" -2 [ADMIN NOSCRIPT LOADING] NONE Server "2.8.13"
            "[event [event ...]]"
            "Clears the latency spikes of events, or of all.",
        Memory "memory" -2 [] NONE None "4.0.0"
            ""
            "Shows memory usage.",
        MemoryDoctor "memory|doctor" 2 [] NONE Server "4.0.0"
            ""
            "Explains the memory usage.",
        MemoryHelp "memory|help" 2 [LOADING] NONE Server "4.0.0"
            ""
            "Lists the subcommands.",
        MemoryMallocStats "memory|malloc-stats" 2 [] NONE Server "4.0.0"
            ""
            "Returns statistics of the allocator.",
        MemoryPurge "memory|purge" 2 [] NONE Server "4.0.0"
            ""
            "Accepted without effect: the allocator decides when freed memory is returned to the system.",
        MemoryStats "memory|stats" 2 [] NONE Server "4.0.0"
            ""
            "Returns memory usage by purpose.",
        Debug "debug" -2 [ADMIN NOSCRIPT LOADING] NONE None "1.0.0"
            ""
            "Commands for tests.",
        DebugHelp "debug|help" 2 [ADMIN NOSCRIPT LOADING] NONE Server "1.0.0"
            ""
            "Lists the subcommands.",
        DebugSleep "debug|sleep" 3 [ADMIN NOSCRIPT LOADING] NONE Server "1.0.0"
            "seconds"
            "Replies after a delay; only this connection is blocked.",
        Monitor "monitor" 1 [ADMIN NOSCRIPT LOADING] NONE Server "1.0.0"
            ""
            "Streams all commands as they run.",
        Shutdown "shutdown" -1 [ADMIN NOSCRIPT LOADING NO_MULTI ALLOW_BUSY] NONE Server "1.0.0"
            "[NOSAVE|SAVE] [NOW] [FORCE] [SAFE] [FAILOVER] [ABORT]"
            "Stops the node; with SAFE only if every shard keeps a majority.",
        Script "script" -2 [] NONE None "2.6.0"
            ""
            "Lua scripts that EVALSHA runs.",
        ScriptDebug "script|debug" 3 [NOSCRIPT] NONE Scripting "3.2.0"
            "<NO|YES|SYNC>"
            "Accepts NO: there is no debugger for scripts.",
        ScriptExists "script|exists" -3 [NOSCRIPT] NONE Scripting "2.6.0"
            "sha1 [sha1 ...]"
            "Returns 1 for each script that the node knows, otherwise 0.",
        ScriptFlush "script|flush" -2 [NOSCRIPT] NONE Scripting "2.6.0"
            "[ASYNC|SYNC]"
            "Deletes all scripts.",
        ScriptHelp "script|help" 2 [LOADING] NONE Scripting "5.0.0"
            ""
            "Lists the subcommands.",
        ScriptKill "script|kill" 2 [NOSCRIPT ALLOW_BUSY] NONE Scripting "2.6.0"
            ""
            "Stops the script that is running on any node, and undoes its changes.",
        ScriptLoad "script|load" 3 [NOSCRIPT] NONE Scripting "2.6.0"
            "script"
            "Adds a script to every node; returns its hash.",
        ScriptShow "script|show" 3 [NOSCRIPT] NONE Scripting "8.0.0"
            "sha1"
            "Returns the text of a script.",
        Eval "eval" -3 [NOSCRIPT] COUNTED_SECOND Scripting "2.6.0"
            "script numkeys [key [key ...]] [arg [arg ...]]"
            "Runs a Lua script atomically.",
        EvalRo "eval_ro" -3 [NOSCRIPT] COUNTED_SECOND Scripting "7.0.0"
            "script numkeys [key [key ...]] [arg [arg ...]]"
            "Runs a Lua script that only reads.",
        Evalsha "evalsha" -3 [NOSCRIPT] COUNTED_SECOND Scripting "2.6.0"
            "sha1 numkeys [key [key ...]] [arg [arg ...]]"
            "Runs a script that the node knows.",
        EvalshaRo "evalsha_ro" -3 [NOSCRIPT] COUNTED_SECOND Scripting "7.0.0"
            "sha1 numkeys [key [key ...]] [arg [arg ...]]"
            "Runs a script that the node knows and that only reads.",
        Fcall "fcall" -3 [NOSCRIPT] COUNTED_SECOND Scripting "7.0.0"
            "function numkeys [key [key ...]] [arg [arg ...]]"
            "Calls a function atomically.",
        FcallRo "fcall_ro" -3 [NOSCRIPT] COUNTED_SECOND Scripting "7.0.0"
            "function numkeys [key [key ...]] [arg [arg ...]]"
            "Calls a function that only reads.",
        Function "function" -2 [] NONE None "7.0.0"
            ""
            "Manages function libraries, whose Lua functions FCALL calls.",
        FunctionDelete "function|delete" 3 [WRITE NOSCRIPT] NONE Scripting "7.0.0"
            "library-name"
            "Deletes a library.",
        FunctionDump "function|dump" 2 [NOSCRIPT] NONE Scripting "7.0.0"
            ""
            "Returns all libraries in a form that FUNCTION RESTORE accepts, also that of Redis.",
        FunctionFlush "function|flush" -2 [WRITE NOSCRIPT] NONE Scripting "7.0.0"
            "[ASYNC|SYNC]"
            "Deletes all libraries.",
        FunctionHelp "function|help" 2 [LOADING] NONE Scripting "7.0.0"
            ""
            "Lists the subcommands.",
        FunctionKill "function|kill" 2 [NOSCRIPT ALLOW_BUSY] NONE Scripting "7.0.0"
            ""
            "Stops the function that is running on any node, and undoes its changes.",
        FunctionList "function|list" -2 [NOSCRIPT] NONE Scripting "7.0.0"
            "[LIBRARYNAME library-name-pattern] [WITHCODE]"
            "Returns the libraries and their functions.",
        FunctionLoad "function|load" -3 [WRITE DENYOOM NOSCRIPT] NONE Scripting "7.0.0"
            "[REPLACE] function-code"
            "Adds a library to every node; returns its name.",
        FunctionRestore "function|restore" -3 [WRITE DENYOOM NOSCRIPT] NONE Scripting "7.0.0"
            "serialized-value [FLUSH|APPEND|REPLACE]"
            "Adds the libraries that FUNCTION DUMP has returned.",
        FunctionStats "function|stats" 2 [NOSCRIPT ALLOW_BUSY] NONE Scripting "7.0.0"
            ""
            "Returns the function that is running, and the number of libraries and functions.",
        Cluster "cluster" -2 [] NONE None "3.0.0"
            ""
            "Shows and changes the cluster, as in Redis Cluster.",
        ClusterFailover "cluster|failover" -2 [ADMIN NOSCRIPT NO_MULTI] NONE Cluster "3.0.0"
            "[FORCE]"
            "Makes this node the leader of all shards of which it has a replica.",
        ClusterForget "cluster|forget" 3 [ADMIN] NONE Cluster "3.0.0"
            "node-id"
            "Removes a node, reachable or not: its replicas are rebuilt on other nodes first.",
        ClusterHelp "cluster|help" 2 [LOADING] NONE Cluster "5.0.0"
            ""
            "Lists the subcommands.",
        ClusterInfo "cluster|info" 2 [] NONE Cluster "3.0.0"
            ""
            "Returns the state of the cluster as this node sees it.",
        ClusterKeyslot "cluster|keyslot" 3 [LOADING] NONE Cluster "3.0.0"
            "key"
            "Returns the slot of a key.",
        ClusterLeave "cluster|leave" 2 [ADMIN] NONE Cluster "7.0.15"
            ""
            "Removes this node from the cluster: its replicas are rebuilt on other nodes first.",
        ClusterMap "cluster|map" 2 [] NONE Cluster "7.0.15"
            ""
            "Returns the cluster map as text: its nodes, and the replicas of each shard.",
        ClusterMeet "cluster|meet" -4 [ADMIN] NONE Cluster "3.0.0"
            "ip port [cluster-bus-port]"
            "Adds a node that is in no cluster yet.",
        ClusterMyid "cluster|myid" 2 [] NONE Cluster "3.0.0"
            ""
            "Returns the name of this node.",
        ClusterNodes "cluster|nodes" 2 [] NONE Cluster "3.0.0"
            ""
            "Returns the nodes, one line each, with the slots that they lead.",
        ClusterShards "cluster|shards" 2 [] NONE Cluster "7.0.0"
            ""
            "Returns the shards with their slots and replicas.",
        ClusterSlotStats "cluster|slot-stats" -4 [] NONE Cluster "8.2.0"
            "<SLOTSRANGE start-slot end-slot|ORDERBY metric [LIMIT limit] [ASC|DESC]>"
            "Returns the number of keys and other statistics for slots of this node; scans their shards.",
        ClusterSlots "cluster|slots" 2 [] NONE Cluster "3.0.0"
            ""
            "Returns the ranges of slots with their leader and followers.",
        Failover "failover" -1 [ADMIN NOSCRIPT NO_MULTI] NONE Cluster "6.2.0"
            "[TO host port [FORCE]|BALANCE|ABORT] [TIMEOUT milliseconds]"
            "Moves the leadership to other nodes, and replies when they lead.",
        Sentinel "sentinel" -2 [] NONE None "2.8.4"
            ""
            "Answers clients of Redis Sentinel.",
        SentinelCkquorum "sentinel|ckquorum" 3 [NOSCRIPT LOADING] NONE Cluster "2.8.4"
            "master-name"
            "Returns an error if this node reaches no majority.",
        SentinelFailover "sentinel|failover" 3 [ADMIN NOSCRIPT NO_MULTI] NONE Cluster "2.8.4"
            "master-name"
            "The same as FAILOVER.",
        SentinelGetMasterAddrByName "sentinel|get-master-addr-by-name" 3 [NOSCRIPT LOADING] NONE Cluster "2.8.4"
            "master-name"
            "Returns host and port of the leader; nil if this node reaches no majority.",
        SentinelHelp "sentinel|help" 2 [LOADING] NONE Cluster "2.8.4"
            ""
            "Lists the subcommands.",
        SentinelMaster "sentinel|master" 3 [NOSCRIPT LOADING] NONE Cluster "2.8.4"
            "master-name"
            "Returns address and state of the leader.",
        SentinelMasters "sentinel|masters" 2 [NOSCRIPT LOADING] NONE Cluster "2.8.4"
            ""
            "Returns address and state of the leader, for each name in `sentinel-name`.",
        SentinelMyid "sentinel|myid" 2 [NOSCRIPT LOADING] NONE Cluster "2.8.4"
            ""
            "Returns the name of this node.",
        SentinelReplicas "sentinel|replicas" 3 [NOSCRIPT LOADING] NONE Cluster "2.8.4"
            "master-name"
            "Returns all members but the leader.",
        SentinelSentinels "sentinel|sentinels" 3 [NOSCRIPT LOADING] NONE Cluster "2.8.4"
            "master-name"
            "Returns all members but this node.",
        SentinelSlaves "sentinel|slaves" 3 [NOSCRIPT LOADING] NONE Cluster "2.8.4"
            "master-name"
            "The same as SENTINEL REPLICAS.",
    ] $($rest)* } };
}
