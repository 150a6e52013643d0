//! The rows of commands on a connection: transactions, pub/sub, users, clients, and the command table itself.

macro_rules! connection_commands {
    ([$($rows:tt)*] $next:ident $($rest:ident)*) => { $next! { [$($rows)*
        Object "object" -2 [] NONE None "2.2.3"
            {Read OwnNode Movable [] []} "Depends on subcommand."
            ""
            "Shows the internals of a key.",
        ObjectHelp "object|help" 2 [LOADING] NONE Keyspace "6.2.0"
            {Read OwnNode Movable [] []} "O(1)"
            ""
            "Lists the subcommands.",
        Xgroup "xgroup" -2 [] NONE None "5.0.0"
            {Read OwnNode Movable [] []} "Depends on subcommand."
            ""
            "Manages the consumer groups of a stream.",
        XgroupHelp "xgroup|help" 2 [LOADING] NONE Stream "5.0.0"
            {Read OwnNode Movable [] []} "O(1)"
            ""
            "Lists the subcommands.",
        Xinfo "xinfo" -2 [] NONE None "5.0.0"
            {Read OwnNode Movable [] []} "Depends on subcommand."
            ""
            "Describes a stream and its groups.",
        XinfoHelp "xinfo|help" 2 [LOADING] NONE Stream "5.0.0"
            {Read OwnNode Movable [] []} "O(1)"
            ""
            "Lists the subcommands.",
        Multi "multi" 1 [NOSCRIPT LOADING FAST ALLOW_BUSY] NONE Transaction "1.2.0"
            {Transaction(Multi) OwnNode Movable [] []} "O(1)"
            ""
            "Starts a transaction: the commands that follow are queued until EXEC.",
        Exec "exec" 1 [NOSCRIPT LOADING SKIP_SLOWLOG] NONE Transaction "1.2.0"
            {Transaction(Exec) Leader Movable [] []} "The sum of the queued commands"
            ""
            "Runs the queued commands atomically; returns nil if a watched key has changed.",
        Discard "discard" 1 [NOSCRIPT LOADING FAST ALLOW_BUSY] NONE Transaction "2.0.0"
            {Transaction(Discard) OwnNode Movable [] []} "O(N) where N is the number of queued commands and watched keys"
            ""
            "Drops the queued commands and the watched keys.",
        Watch "watch" -2 [NOSCRIPT LOADING FAST ALLOW_BUSY] ALL Transaction "2.2.0"
            {Transaction(Watch) Leader Movable [RO] []} "O(N) where N is the number of keys"
            "key [key ...]"
            "Makes the next EXEC fail if one of these keys changes.",
        Unwatch "unwatch" 1 [NOSCRIPT LOADING FAST ALLOW_BUSY] NONE Transaction "2.2.0"
            {Transaction(Unwatch) AnyNode Movable [] []} "O(N) where N is the number of watched keys"
            ""
            "Drops the watched keys.",
        Subscribe "subscribe" -2 [PUBSUB NOSCRIPT LOADING] NONE Pubsub "2.0.0"
            {Subscription OwnNode Movable [] []} "O(N) where N is the number of channels"
            "channel [channel ...]"
            "Subscribes to channels.",
        Psubscribe "psubscribe" -2 [PUBSUB NOSCRIPT LOADING] NONE Pubsub "2.0.0"
            {Subscription OwnNode Movable [] []} "O(N) where N is the number of patterns"
            "pattern [pattern ...]"
            "Subscribes to all channels that match a pattern.",
        Unsubscribe "unsubscribe" -1 [PUBSUB NOSCRIPT LOADING] NONE Pubsub "2.0.0"
            {Subscription OwnNode Movable [] []} "O(N) where N is the number of channels"
            "[channel [channel ...]]"
            "Unsubscribes from channels, or from all.",
        Punsubscribe "punsubscribe" -1 [PUBSUB NOSCRIPT LOADING] NONE Pubsub "2.0.0"
            {Subscription OwnNode Movable [] []} "O(N) where N is the number of patterns"
            "[pattern [pattern ...]]"
            "Unsubscribes from patterns, or from all.",
        Publish "publish" 3 [PUBSUB LOADING FAST] NONE Pubsub "2.0.0"
            {Message AnyNode Movable [] []} "O(N+M) where N is the number of subscribers and M the number of patterns"
            "channel message"
            "Sends a message to the subscribers of a channel; returns how many received it.",
        Ssubscribe "ssubscribe" -2 [PUBSUB NOSCRIPT LOADING] NONE Pubsub "7.0.0"
            {Subscription OwnNode Movable [NOT_KEY] []} "O(N) where N is the number of channels"
            "shardchannel [shardchannel ...]"
            "Subscribes to shard channels.",
        Sunsubscribe "sunsubscribe" -1 [PUBSUB NOSCRIPT LOADING] NONE Pubsub "7.0.0"
            {Subscription OwnNode Movable [NOT_KEY] []} "O(N) where N is the number of channels"
            "[shardchannel [shardchannel ...]]"
            "Unsubscribes from shard channels, or from all.",
        Spublish "spublish" 3 [PUBSUB LOADING FAST] NONE Pubsub "7.0.0"
            {Message AnyNode Movable [NOT_KEY] []} "O(N) where N is the number of subscribers"
            "shardchannel message"
            "Sends a message to the subscribers of a shard channel; returns how many received it.",
        Pubsub "pubsub" -2 [] NONE None "2.8.0"
            {Read AnyNode Movable [] []} "Depends on subcommand."
            ""
            "Shows channels and subscriptions.",
        PubsubChannels "pubsub|channels" -2 [PUBSUB LOADING] NONE Pubsub "2.8.0"
            {Read AnyNode Movable [] []} "O(N) where N is the number of channels"
            "[pattern]"
            "Returns the channels with subscribers.",
        PubsubHelp "pubsub|help" 2 [LOADING] NONE None "6.2.0"
            {Read AnyNode Movable [] []} "O(1)"
            ""
            "Lists the subcommands.",
        PubsubNumpat "pubsub|numpat" 2 [PUBSUB LOADING] NONE Pubsub "2.8.0"
            {Read AnyNode Movable [] []} "O(N) where N is the number of patterns"
            ""
            "Returns the number of subscribed patterns.",
        PubsubNumsub "pubsub|numsub" -2 [PUBSUB LOADING] NONE Pubsub "2.8.0"
            {Read AnyNode Movable [] []} "O(N) where N is the number of channels"
            "[channel [channel ...]]"
            "Returns the number of subscribers of each channel.",
        PubsubShardchannels "pubsub|shardchannels" -2 [PUBSUB LOADING] NONE Pubsub "7.0.0"
            {Read AnyNode Movable [] []} "O(N) where N is the number of channels"
            "[pattern]"
            "Returns the shard channels with subscribers.",
        PubsubShardnumsub "pubsub|shardnumsub" -2 [PUBSUB LOADING] NONE Pubsub "7.0.0"
            {Read AnyNode Movable [] []} "O(N) where N is the number of channels"
            "[shardchannel [shardchannel ...]]"
            "Returns the number of subscribers of each shard channel.",
        Ping "ping" -1 [FAST] NONE Connection "1.0.0"
            {Read AnyNode Movable [] []} "O(1)"
            "[message]"
            "Returns PONG, or the message.",
        Echo "echo" 2 [LOADING FAST] NONE Connection "1.0.0"
            {Read AnyNode Movable [] []} "O(1)"
            "message"
            "Returns the message.",
        Quit "quit" -1 [NOSCRIPT LOADING FAST ALLOW_BUSY NO_AUTH] NONE Connection "1.0.0"
            {Protocol OwnNode Pinned [] []} "O(1)"
            ""
            "Returns OK and closes the connection.",
        Hello "hello" -1 [NO_MULTI NOSCRIPT LOADING FAST ALLOW_BUSY NO_AUTH] NONE Connection "6.0.0"
            {Setting(Handshake) OwnNode Pinned [] []} "O(1)"
            "[protover|LINE|JSON [AUTH username password] [SETNAME clientname]]"
            "Sets the reply format (2, 3, LINE, JSON) and returns facts about the server.",
        Auth "auth" -2 [NOSCRIPT LOADING FAST ALLOW_BUSY NO_AUTH] NONE Connection "1.0.0"
            {Setting(Login) OwnNode Pinned [] []} "O(N) where N is the number of the user's passwords"
            "[username] password"
            "Authenticates the connection.",
        Reset "reset" 1 [NOSCRIPT LOADING FAST ALLOW_BUSY NO_AUTH] NONE Connection "6.2.0"
            {Reset OwnNode Pinned [] []} "O(N) where N is the number of subscriptions and watched keys"
            ""
            "Resets the connection to its initial state.",
        Select "select" 2 [LOADING FAST] NONE Connection "1.0.0"
            {Setting(Mode) AnyNode Pinned [] []} "O(1)"
            "index"
            "Selects the database of the connection, 0 to 15.",
        Acl "acl" -2 [] NONE None "6.0.0"
            {Read OwnNode Movable [] []} "Depends on subcommand."
            ""
            "Manages users and their permissions.",
        AclCat "acl|cat" -2 [NOSCRIPT LOADING] NONE Server "6.0.0"
            {Read OwnNode Movable [] []} "O(N) where N is the number of commands"
            "[category]"
            "Returns the categories of commands, or the commands of a category.",
        AclDeluser "acl|deluser" -3 [ADMIN NOSCRIPT LOADING] NONE Server "6.0.0"
            {Admin OwnNode Movable [] []} "O(N+M) where N is the number of users and M the number of connections"
            "username [username ...]"
            "Deletes users and closes their connections.",
        AclDryrun "acl|dryrun" -4 [ADMIN NOSCRIPT LOADING] NONE Server "7.0.0"
            {Read OwnNode Movable [] []} "O(N) where N is the number of the user's rules"
            "username command [arg [arg ...]]"
            "Returns whether a user may run a command, without running it.",
        AclGenpass "acl|genpass" -2 [NOSCRIPT LOADING] NONE Server "6.0.0"
            {Read OwnNode Movable [] []} "O(1)"
            "[bits]"
            "Returns a random password.",
        AclGetuser "acl|getuser" 3 [ADMIN NOSCRIPT LOADING] NONE Server "6.0.0"
            {Read OwnNode Movable [] []} "O(N) where N is the number of the user's rules"
            "username"
            "Returns the rules of a user.",
        AclHelp "acl|help" 2 [LOADING] NONE Server "6.0.0"
            {Read OwnNode Movable [] []} "O(1)"
            ""
            "Lists the subcommands.",
        AclList "acl|list" 2 [ADMIN NOSCRIPT LOADING] NONE Server "6.0.0"
            {Read OwnNode Movable [] []} "O(N) where N is the number of users"
            ""
            "Returns all users with their rules.",
        AclLoad "acl|load" 2 [ADMIN NOSCRIPT LOADING] NONE Server "6.0.0"
            {Admin OwnNode Movable [] []} "O(N+M) where N is the number of users and M the number of connections"
            ""
            "Reads the files of `--password-file` and `--users` again.",
        AclLog "acl|log" -2 [ADMIN NOSCRIPT LOADING] NONE Server "6.0.0"
            {AdminUnless(effect::keeps_log) OwnNode Movable [] []} "O(N) where N is the number of entries returned"
            "[count|RESET]"
            "Returns the latest denied commands and failed authentications.",
        AclSave "acl|save" 2 [ADMIN NOSCRIPT LOADING] NONE Server "6.0.0"
            {Read OwnNode Movable [] []} "O(1)"
            ""
            "Accepted without effect: users are stored before ACL SETUSER replies.",
        AclSetuser "acl|setuser" -3 [ADMIN NOSCRIPT LOADING] NONE Server "6.0.0"
            {Admin OwnNode Movable [] []} "O(N+M) where N is the number of users and M the number of connections"
            "username [rule [rule ...]]"
            "Creates or changes a user.",
        AclUsers "acl|users" 2 [ADMIN NOSCRIPT LOADING] NONE Server "6.0.0"
            {Read OwnNode Movable [] []} "O(N) where N is the number of users"
            ""
            "Returns the names of all users.",
        AclWhoami "acl|whoami" 2 [NOSCRIPT LOADING] NONE Server "6.0.0"
            {Read OwnNode Movable [] []} "O(1)"
            ""
            "Returns the user of this connection.",
        Client "client" -2 [] NONE None "2.4.0"
            {Read OwnNode Movable [] []} "Depends on subcommand."
            ""
            "Manages connections.",
        ClientAck "client|ack" 3 [NOSCRIPT LOADING] NONE Connection "7.0.15"
            {Setting(Mode) OwnNode Pinned [] []} "O(1)"
            "<QUORUM|LEADER>"
            "Sets whether writes of this connection wait for a majority of the replicas or for the leader only.",
        ClientCapa "client|capa" -3 [NOSCRIPT LOADING ALLOW_BUSY] NONE Connection "8.0.0"
            {Setting(Capability) OwnNode Pinned [] []} "O(1)"
            "capability [capability ...]"
            "Declares what the client supports. No reply depends on that: nodes forward commands instead of redirecting.",
        ClientMaintNotifications "client|maint_notifications" -3 [NOSCRIPT LOADING ALLOW_BUSY] NONE Connection "8.0.0"
            {Setting(Mode) OwnNode Movable [] []} "O(1)"
            "<ON|OFF> [moving-endpoint-type type]"
            "Sets whether the connection gets the push message SMIGRATED when the masters or members change.",
        ClientImportSource "client|import-source" 3 [NOSCRIPT LOADING] NONE Connection "8.1.0"
            {Read OwnNode Movable [] []} "O(1)"
            "<OFF|ON>"
            "Accepts OFF: there is no import mode, because marline import postpones expiries itself.",
        ClientCaching "client|caching" 3 [NOSCRIPT LOADING] NONE Connection "6.0.0"
            {Setting(Caching) OwnNode Pinned [] []} "O(1)"
            "<YES|NO>"
            "Chooses whether the keys that the next command reads are tracked, in the modes OPTIN and OPTOUT.",
        ClientGetname "client|getname" 2 [NOSCRIPT LOADING] NONE Connection "2.6.9"
            {Read OwnNode Movable [] []} "O(1)"
            ""
            "Returns the name of this connection.",
        ClientGetredir "client|getredir" 2 [NOSCRIPT LOADING] NONE Connection "6.0.0"
            {Read OwnNode Pinned [] []} "O(1)"
            ""
            "Returns the id of the client that gets the invalidation messages of this one; 0: itself, -1: tracking is off.",
        ClientHelp "client|help" 2 [LOADING] NONE Connection "5.0.0"
            {Read OwnNode Movable [] []} "O(1)"
            ""
            "Lists the subcommands.",
        ClientId "client|id" 2 [NOSCRIPT LOADING] NONE Connection "5.0.0"
            {Read OwnNode Movable [] []} "O(1)"
            ""
            "Returns the id of this connection.",
        ClientInfo "client|info" 2 [NOSCRIPT LOADING] NONE Connection "6.2.0"
            {Read OwnNode Pinned [] [Varying]} "O(1)"
            ""
            "Returns this connection as one line.",
        ClientKill "client|kill" -3 [ADMIN NOSCRIPT LOADING] NONE Connection "2.4.0"
            {Admin OwnNode Pinned [] []} "O(N) where N is the number of connections"
            "<ip:port|<[ID client-id [client-id ...]]|[TYPE <NORMAL|PUBSUB|REPLICA>]|[USER username]|[ADDR ip:port]|[LADDR ip:port]|[IP ip]|\
             [NAME name]|[LIB-NAME name]|[LIB-VER version]|[DB index]|[FLAGS flags]|\
             [CAPA capa]|[MAXAGE seconds]|[IDLE seconds]|[SKIPME <YES|NO>]> ...>"
            "Closes the connections of all nodes that match the filters.",
        ClientList "client|list" -2 [ADMIN NOSCRIPT LOADING] NONE Connection "2.4.0"
            {Read OwnNode Pinned [] [Varying]} "O(N) where N is the number of connections"
            "[ID client-id [client-id ...]] [TYPE <NORMAL|PUBSUB|REPLICA>] [USER username] [ADDR ip:port] [LADDR ip:port] [IP ip] \
             [NAME name] [LIB-NAME name] [LIB-VER version] [DB index] [FLAGS flags] \
             [CAPA capa] [MAXAGE seconds] [IDLE seconds] [SKIPME <YES|NO>]"
            "Returns the connections of all nodes that match the filters, one line each.",
        ClientNoEvict "client|no-evict" 3 [ADMIN NOSCRIPT LOADING] NONE Connection "7.0.0"
            {Setting(Mode) OwnNode Pinned [] []} "O(1)"
            "<ON|OFF>"
            "Exempts the connection from `maxmemory-clients`.",
        ClientNoTouch "client|no-touch" 3 [NOSCRIPT LOADING] NONE Connection "7.2.0"
            {Setting(Mode) OwnNode Pinned [] []} "O(1)"
            "<ON|OFF>"
            "Sets whether reads of this connection update the access time of keys.",
        ClientPause "client|pause" -3 [ADMIN NOSCRIPT LOADING] NONE Connection "3.0.0"
            {Admin OwnNode Movable [] []} "O(1)"
            "timeout [WRITE|ALL]"
            "Suspends the commands of all clients for some milliseconds, on every node.",
        ClientReply "client|reply" 3 [NO_MULTI NOSCRIPT LOADING] NONE Connection "3.2.0"
            {Protocol OwnNode Pinned [] []} "O(1)"
            "<ON|OFF|SKIP>"
            "Sets whether this connection receives replies.",
        ClientSetinfo "client|setinfo" 4 [NOSCRIPT LOADING] NONE Connection "7.2.0"
            {Setting(Mode) OwnNode Pinned [] []} "O(1)"
            "<LIB-NAME libname|LIB-VER libver>"
            "Sets the name or the version of the client library.",
        ClientSetname "client|setname" 3 [NOSCRIPT LOADING] NONE Connection "2.6.9"
            {Setting(Mode) OwnNode Pinned [] []} "O(1)"
            "connection-name"
            "Sets the name of this connection.",
        ClientTracking "client|tracking" -3 [NOSCRIPT LOADING] NONE Connection "6.0.0"
            {Setting(Tracking) OwnNode Pinned [] []} "O(N*M) for N given prefixes and M prefixes of the connection"
            "<ON|OFF> [REDIRECT client-id] [PREFIX prefix [PREFIX prefix ...]] [BCAST] [OPTIN] [OPTOUT] [NOLOOP]"
            "Sets whether the server reports changes to keys that this connection has read, for client-side caching.",
        ClientTrackinginfo "client|trackinginfo" 2 [NOSCRIPT LOADING] NONE Connection "6.2.0"
            {Read OwnNode Pinned [] []} "O(N) where N is the number of prefixes"
            ""
            "Returns the options of client-side caching for this connection.",
        ClientUnblock "client|unblock" -3 [ADMIN NOSCRIPT LOADING] NONE Connection "5.0.0"
            {Admin OwnNode Pinned [] []} "O(N) where N is the number of connections"
            "client-id [TIMEOUT|ERROR]"
            "Ends the blocking command or WAIT of a client, as a timeout or with an error; returns 1 or 0.",
        ClientUnpause "client|unpause" 2 [ADMIN NOSCRIPT LOADING] NONE Connection "6.2.0"
            {Admin OwnNode Movable [] []} "O(N) where N is the number of paused clients"
            ""
            "Ends CLIENT PAUSE.",
        Wait "wait" 3 [WAITS] NONE Connection "3.0.0"
            {Read AnyNode Pinned [] []} "O(N) where N is the number of replicas"
            "numreplicas timeout"
            "Waits until replicas have this connection's writes; returns how many do.",
        Waitaof "waitaof" 4 [WAITS] NONE Connection "7.2.0"
            {Read AnyNode Pinned [] []} "O(N) where N is the number of replicas"
            "numlocal numreplicas timeout"
            "Waits until this connection's writes are synced; returns on how many leaders and other replicas they are.",
        Readonly "readonly" 1 [LOADING FAST] NONE Connection "3.0.0"
            {Setting(Mode) OwnNode Pinned [] []} "O(1)"
            ""
            "Allows reads from this node's own replicas, which may return old data.",
        Readwrite "readwrite" 1 [LOADING FAST] NONE Connection "3.0.0"
            {Setting(Mode) OwnNode Pinned [] []} "O(1)"
            ""
            "Ends READONLY: reads return all acknowledged writes.",
        Asking "asking" 1 [FAST] NONE Connection "3.0.0"
            {Read OwnNode Movable [] []} "O(1)"
            ""
            "Accepted without effect: a node never redirects a client with ASK.",
        Command "command" -1 [LOADING] NONE Connection "2.8.13"
            {Read AnyNode Movable [] [AnyOrder]} "O(N) where N is the number of commands"
            ""
            "Returns the specification of all commands.",
        CommandCount "command|count" 2 [LOADING] NONE Connection "2.8.13"
            {Read AnyNode Movable [] []} "O(1)"
            ""
            "Returns the number of commands.",
        CommandDocs "command|docs" -2 [LOADING] NONE Connection "7.0.0"
            {Read AnyNode Movable [] [AnyOrder]} "O(N) where N is the number of commands"
            "[command-name [command-name ...]]"
            "Returns syntax and summary of commands.",
        CommandGetkeys "command|getkeys" -3 [LOADING] NONE Connection "2.8.13"
            {Read AnyNode Movable [] []} "O(N) where N is the number of arguments"
            "command [arg [arg ...]]"
            "Returns the keys among the arguments of a command.",
        CommandGetkeysandflags "command|getkeysandflags" -3 [LOADING] NONE Connection "7.0.0"
            {Read AnyNode Movable [] []} "O(N) where N is the number of arguments"
            "command [arg [arg ...]]"
            "Returns the keys among the arguments of a command, and how it uses them.",
        CommandHelp "command|help" 2 [LOADING] NONE Connection "5.0.0"
            {Read AnyNode Movable [] []} "O(1)"
            ""
            "Lists the subcommands.",
        CommandInfo "command|info" -2 [LOADING] NONE Connection "2.8.13"
            {Read AnyNode Movable [] [AnyOrder]} "O(N) where N is the number of commands"
            "[command-name [command-name ...]]"
            "Returns arity, flags and key positions of commands.",
        CommandList "command|list" -2 [LOADING] NONE Connection "7.0.0"
            {Read AnyNode Movable [] [AnyOrder]} "O(N) where N is the number of commands"
            "[FILTERBY <MODULE name|ACLCAT category|PATTERN pattern>]"
            "Returns the names of the commands.",
        Help "help" -1 [LOADING FAST NO_AUTH] NONE Connection "7.0.0"
            {Read OwnNode Movable [] []} "O(N) where N is the number of commands"
            "[command|@group]"
            "Marline's own: shows the commands, as text for people.",
    ] $($rest)* } };
}
