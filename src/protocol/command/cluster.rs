//! The rows of commands on the cluster, also those of Redis Sentinel.

macro_rules! cluster_commands {
    ([$($rows:tt)*] $next:ident $($rest:ident)*) => { $next! { [$($rows)*
        Cluster "cluster" -2 [] NONE None "3.0.0"
            {Read OwnNode Movable [] []} "Depends on subcommand."
            ""
            "Shows and changes the cluster, as in Redis Cluster.",
        ClusterCrossings "cluster|crossings" 2 [ADMIN NOSCRIPT NO_MULTI] NONE Cluster "7.0.15"
            {Read OwnNode Movable [] [Varying]} "O(1)"
            "" "Returns the prefixes, commands and scripts of the recent writes across shards.",
        ClusterFailover "cluster|failover" -2 [ADMIN NOSCRIPT NO_MULTI] NONE Cluster "3.0.0"
            {Admin OwnNode Movable [] []} "O(N) where N is the size of the cluster map"
            "[FORCE]"
            "Makes this node the leader of all shards of which it has a replica.",
        ClusterForget "cluster|forget" 3 [ADMIN] NONE Cluster "3.0.0"
            {Admin OwnNode Movable [] []} "O(N) where N is the size of the cluster map"
            "node-id"
            "Removes a node, reachable or not: its replicas are rebuilt on other nodes first.",
        ClusterGather "cluster|gather" -3 [ADMIN NOSCRIPT NO_MULTI] NONE Cluster "7.0.15"
            {Admin OwnNode Movable [] []} "O(N) where N is the number of shards"
            "prefix [FORCE]" "Moves the keys with a prefix into the first shard, and keeps them there.",
        ClusterHelp "cluster|help" 2 [LOADING] NONE Cluster "5.0.0"
            {Read OwnNode Movable [] []} "O(1)"
            ""
            "Lists the subcommands.",
        ClusterId "cluster|id" -2 [ADMIN NOSCRIPT NO_AUTH NO_MULTI LOADING ALLOW_BUSY] NONE Cluster "7.0.15"
            {Read OwnNode Movable [] []} "O(1)"
            "[DETAILS]"
            "Returns the id of the cluster, or of a standalone node. Needs no login.",
        ClusterInfo "cluster|info" 2 [] NONE Cluster "3.0.0"
            {Read OwnNode Movable [] [Varying]} "O(N) where N is the number of nodes and shards"
            ""
            "Returns the state of the cluster as this node sees it.",
        ClusterKeyslot "cluster|keyslot" 3 [LOADING] NONE Cluster "3.0.0"
            {Read AnyNode Movable [] []} "O(N) where N is the length of the key"
            "key"
            "Returns the slot of a key.",
        ClusterLeave "cluster|leave" 2 [ADMIN NOSCRIPT] NONE Cluster "7.0.15"
            {Admin OwnNode Movable [] []} "O(N) where N is the size of the cluster map"
            ""
            "Removes this node from the cluster: its replicas are rebuilt on other nodes first.",
        ClusterMap "cluster|map" 2 [] NONE Cluster "7.0.15"
            {Read OwnNode Movable [] [Varying]} "O(N) where N is the number of nodes and shards"
            ""
            "Returns the cluster map as text: its nodes, and the replicas of each shard.",
        ClusterMeet "cluster|meet" -4 [ADMIN] NONE Cluster "3.0.0"
            {Admin OwnNode Movable [] []} "O(N) where N is the size of the cluster map"
            "ip port [cluster-bus-port]"
            "Adds a node that is in no cluster yet.",
        ClusterMyid "cluster|myid" 2 [] NONE Cluster "3.0.0"
            {Read OwnNode Movable [] []} "O(1)"
            ""
            "Returns the name of this node.",
        ClusterNodes "cluster|nodes" 2 [] NONE Cluster "3.0.0"
            {Read OwnNode Movable [] [Varying]} "O(N) where N is the number of nodes and shards"
            ""
            "Returns the nodes, one line each, with the slots that they lead.",
        ClusterPrefixes "cluster|prefixes" -2 [ADMIN NOSCRIPT NO_MULTI] NONE Cluster "7.0.15"
            {Read OwnNode Movable [] [Varying]} "O(N) where N is the number of shards"
            "[prefix]" "Returns the largest key prefixes or the given one, and whether they are worth spreading.",
        ClusterRanges "cluster|ranges" 2 [ADMIN NOSCRIPT NO_MULTI] NONE Cluster "7.0.15"
            {Read OwnNode Movable [] [Varying]} "O(N) where N is the number of shards"
            "" "Returns the ranges of keys with their sizes, and the progress of their moves.",
        ClusterReshard "cluster|reshard" -3 [ADMIN NOSCRIPT NO_MULTI] NONE Cluster "7.0.15"
            {Admin OwnNode Movable [] []} "O(N) where N is the number of shards"
            "shards [FORCE]" "Changes the number of shards over which keys are spread.",
        ClusterShards "cluster|shards" 2 [] NONE Cluster "7.0.0"
            {Read OwnNode Movable [] [Varying]} "O(N) where N is the number of nodes and shards"
            ""
            "Returns the shards with their slots and replicas.",
        ClusterSlotStats "cluster|slot-stats" -4 [] NONE Cluster "8.2.0"
            {Read OwnNode Movable [] [Varying ToShards]} "O(N) where N is the number of keys in the shards of the slots"
            "<SLOTSRANGE start-slot end-slot|ORDERBY metric [LIMIT limit] [ASC|DESC]>"
            "Returns the number of keys and other statistics for slots of this node; scans their shards.",
        ClusterSlots "cluster|slots" 2 [] NONE Cluster "3.0.0"
            {Read OwnNode Movable [] [Varying]} "O(N) where N is the number of nodes and shards"
            ""
            "Returns the ranges of slots with their leader and followers.",
        ClusterSpread "cluster|spread" -3 [ADMIN NOSCRIPT NO_MULTI] NONE Cluster "7.0.15"
            {Admin OwnNode Movable [] []} "O(N) where N is the number of shards"
            "prefix [FORCE]" "Distributes the keys with a prefix over all nodes.",
        Failover "failover" -1 [ADMIN NOSCRIPT NO_MULTI] NONE Cluster "6.2.0"
            {Admin OwnNode Movable [] []} "O(N) where N is the size of the cluster map"
            "[TO host port [FORCE]|BALANCE|ABORT] [TIMEOUT milliseconds]"
            "Moves the leadership to other nodes, and replies when they lead.",
        Sentinel "sentinel" -2 [] NONE None "2.8.4"
            {Read OwnNode Movable [] []} "Depends on subcommand."
            ""
            "Answers clients of Redis Sentinel.",
        SentinelCkquorum "sentinel|ckquorum" 3 [NOSCRIPT LOADING] NONE Cluster "2.8.4"
            {Read OwnNode Movable [] []} "O(N) where N is the number of nodes and shards"
            "master-name"
            "Returns an error if this node reaches no majority.",
        SentinelFailover "sentinel|failover" 3 [ADMIN NOSCRIPT NO_MULTI] NONE Cluster "2.8.4"
            {Admin OwnNode Movable [] []} "O(N) where N is the size of the cluster map"
            "master-name"
            "The same as FAILOVER.",
        SentinelGetMasterAddrByName "sentinel|get-master-addr-by-name" 3 [NOSCRIPT LOADING] NONE Cluster "2.8.4"
            {Read OwnNode Movable [] []} "O(N) where N is the number of nodes and shards"
            "master-name"
            "Returns host and port of the leader; nil if this node reaches no majority.",
        SentinelHelp "sentinel|help" 2 [LOADING] NONE Cluster "2.8.4"
            {Read OwnNode Movable [] []} "O(1)"
            ""
            "Lists the subcommands.",
        SentinelMaster "sentinel|master" 3 [NOSCRIPT LOADING] NONE Cluster "2.8.4"
            {Read OwnNode Movable [] []} "O(N) where N is the number of nodes and shards"
            "master-name"
            "Returns address and state of the leader.",
        SentinelMasters "sentinel|masters" 2 [NOSCRIPT LOADING] NONE Cluster "2.8.4"
            {Read OwnNode Movable [] []} "O(N) where N is the number of nodes and shards"
            ""
            "Returns address and state of the leader, for each name in `sentinel-name`.",
        SentinelMyid "sentinel|myid" 2 [NOSCRIPT LOADING] NONE Cluster "2.8.4"
            {Read OwnNode Movable [] []} "O(1)"
            ""
            "Returns the name of this node.",
        SentinelReplicas "sentinel|replicas" 3 [NOSCRIPT LOADING] NONE Cluster "2.8.4"
            {Read OwnNode Movable [] []} "O(N) where N is the number of nodes and shards"
            "master-name"
            "Returns all members but the leader.",
        SentinelSentinels "sentinel|sentinels" 3 [NOSCRIPT LOADING] NONE Cluster "2.8.4"
            {Read OwnNode Movable [] []} "O(N) where N is the number of nodes and shards"
            "master-name"
            "Returns all members but this node.",
        SentinelSlaves "sentinel|slaves" 3 [NOSCRIPT LOADING] NONE Cluster "2.8.4"
            {Read OwnNode Movable [] []} "O(N) where N is the number of nodes and shards"
            "master-name"
            "The same as SENTINEL REPLICAS.",
    ] $($rest)* } };
}
