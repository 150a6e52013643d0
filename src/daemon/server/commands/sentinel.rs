//! SENTINEL: what clients of Redis Sentinel ask, see [`sentinel`].

use crate::cluster::replicas::{failover, sentinel};
use crate::command::id::CommandId;
use crate::config::address::{self, Address};
use crate::node::Config;
use crate::node::clients::client::ClientAddress;
use crate::node::context::{Context, Flow, Observer};
use crate::topology::map::{Member, NodeId};
use crate::wire::reply::Reply;
use crate::wire::request::Args;

const UNKNOWN_NAME: &str = "ERR No such master with that name";
/// The channels of Sentinel. Clients subscribe to several of them in one command, although only some have messages.
const EVENTS: &str = "+switch-master +reset-master +slave +replica +sentinel -dup-sentinel +sdown -sdown +odown -odown \
    +new-epoch +try-failover +elected-leader +vote-for-leader +selected-slave +promoted-slave +convert-to-slave \
    +fix-slave-config +failover-detected +failover-state-select-slave +failover-state-send-slaveof-noone \
    +failover-state-reconf-slaves +failover-end +failover-end-for-timeout +slave-reconf-sent +slave-reconf-inprog \
    +slave-reconf-done +replica-reconf-done +config-update-from +role-change -role-change +reboot +monitor -monitor \
    +tilt -tilt";

/// The patterns to which clients subscribe, besides the names of those channels.
const PATTERNS: [&[u8]; 4] = [b"*", b"switch-master", b"[-+]sdown", b"[-+]odown"];

/// A node as Sentinel reports it.
struct Instance<'n> {
    name: &'n str,
    address: Address,
    is_up: bool,
    is_own: bool,
}

/// The cluster as one node sees it.
struct View<'n> {
    /// If there is none, this node, which is reported as down.
    master: Instance<'n>,
    /// The other members.
    replicas: Vec<Instance<'n>>,
    /// Number of nodes that an election needs.
    quorum: usize,
    epoch: u64,
}

type Fields = Vec<(&'static str, String)>;

impl<'n> View<'n> {
    fn of(it: &Observer<'n, '_>) -> View<'n> {
        let (node, master) = (it.node, sentinel::master(it.node));
        let mut view = View {
            master: Instance {
                name: &node.lifecycle.name,
                address: own_address(it),
                is_up: node.cluster.is_none() && !node.engine.is_loading(),
                is_own: true,
            },
            replicas: Vec::new(),
            quorum: 1,
            epoch: 0,
        };
        let Some(peers) = node.cluster.peers() else {
            return view;
        };
        let Some(map) = &peers.map else { return view };
        (view.quorum, view.epoch) = (map.voters(0).len() / 2 + 1, node.engine.keyspace.term(0));
        let instance = |id: NodeId, member: &'n Member| Instance {
            name: &member.name,
            address: member.address.clone(),
            is_up: match id == peers.own.node {
                true => master.is_some(),
                false => peers.is_reachable(id),
            },
            is_own: id == peers.own.node,
        };
        for (&id, member) in map.nodes.iter().filter(|(_, member)| !member.is_lost) {
            match id == master.unwrap_or(peers.own.node) {
                true => view.master = instance(id, member),
                false => view.replicas.push(instance(id, member)),
            }
        }
        view
    }

    /// The view for the name in the arguments; replies with an error if it is not one of this cluster.
    fn named(it: &Observer<'n, '_>, args: Args<'_>, reply: &mut Reply<'_>) -> Option<View<'n>> {
        let view = is_known(&it.node.config, args.at(2)).then(|| View::of(it));
        if view.is_none() {
            reply.error(UNKNOWN_NAME);
        }
        view
    }

    fn instances(&self) -> impl Iterator<Item = &Instance<'n>> {
        [&self.master].into_iter().chain(&self.replicas)
    }

    fn master_fields(&self, name: &str) -> Fields {
        let mut fields = self.master.fields(name.to_owned(), "master");
        let others = self.replicas.len().to_string();
        fields.extend([
            ("role-reported", "master".to_owned()),
            ("config-epoch", self.epoch.to_string()),
            ("num-slaves", others.clone()),
            ("num-other-sentinels", others),
            ("quorum", self.quorum.to_string()),
        ]);
        fields
    }

    fn replica_fields(&self, replica: &Instance<'_>) -> Fields {
        let (address, master) = (&replica.address, &self.master);
        let name = format!("{}:{}", address.host(), address.port());
        let link = if replica.is_up && master.is_up {
            "ok"
        } else {
            "err"
        };
        let mut fields = replica.fields(name, "slave");
        fields.extend([
            ("role-reported", "slave".to_owned()),
            ("master-link-status", link.to_owned()),
            ("master-host", master.address.host().to_owned()),
            ("master-port", master.address.port().to_string()),
            ("slave-priority", "100".to_owned()),
            ("replica-announced", "1".to_owned()),
        ]);
        fields
    }
}

impl Instance<'_> {
    /// The fields that all roles have.
    fn fields(&self, name: String, role: &str) -> Fields {
        let flags = match (self.is_up, role) {
            (true, _) => role.to_owned(),
            (false, "master") => "s_down,o_down,master".to_owned(),
            (false, _) => format!("s_down,{role},disconnected"),
        };
        vec![
            ("name", name),
            ("ip", self.address.host().to_owned()),
            ("port", self.address.port().to_string()),
            ("runid", self.name.to_owned()),
            ("flags", flags),
        ]
    }
}

/// The address of a node without a cluster map: the announced one, or the one at which the client has reached it.
fn own_address(it: &Observer<'_, '_>) -> Address {
    let client = it.node.clients.get(it.conn);
    let reached = match client.map(|client| &client.connection.local) {
        Some(ClientAddress::Tcp(local)) => *local,
        _ => it.node.lifecycle.listening,
    };
    let announced = it.node.config.options.announce.clone();
    announced.unwrap_or_else(|| address::to_connect(reached).into())
}

fn is_known(config: &Config, name: &[u8]) -> bool {
    sentinel::names(config).any(|known| known.as_bytes() == name)
}

fn write_fields(fields: &Fields, reply: &mut Reply<'_>) {
    reply.map(fields.len());
    for (name, value) in fields {
        reply.bulk(name.as_bytes());
        reply.bulk(value.as_bytes());
    }
}

fn write_list(list: impl Iterator<Item = Fields>, reply: &mut Reply<'_>) {
    let list: Vec<Fields> = list.collect();
    reply.array(list.len());
    list.iter().for_each(|fields| write_fields(fields, reply));
}

/// Whether a client may send this command without a password: with `sentinel-auth no`, those with which clients of
/// Sentinel connect and find the master.
pub fn is_open(config: &Config, command: CommandId, args: Args<'_>) -> bool {
    let is_for_discovery = matches!(
        command,
        CommandId::SentinelGetMasterAddrByName
            | CommandId::SentinelMaster
            | CommandId::SentinelMasters
            | CommandId::SentinelReplicas
            | CommandId::SentinelSentinels
            | CommandId::SentinelSlaves
            | CommandId::Hello
            | CommandId::Ping
            | CommandId::Unsubscribe
            | CommandId::Punsubscribe
            | CommandId::ClientMaintNotifications
            | CommandId::ClientSetinfo
            | CommandId::ClientSetname
    );
    let is_event = |channel: &[u8]| EVENTS.split_whitespace().any(|it| it.as_bytes() == channel);
    let mut names = args.skip(1).iter();
    let is_for_events = match command {
        CommandId::Subscribe => names.all(is_event),
        CommandId::Psubscribe => names.all(|it| is_event(it) || PATTERNS.contains(&it)),
        _ => false,
    };
    (is_for_discovery || is_for_events) && config.values.get("sentinel-auth") == "no"
}

/// SENTINEL GET-MASTER-ADDR-BY-NAME name: nil for an unknown name, and on a node without a majority.
pub fn master_address(it: &Observer<'_, '_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let master = View::of(it).master;
    if !is_known(&it.node.config, args.at(2)) || !master.is_up {
        return reply.nil_array();
    }
    reply.array(2);
    reply.bulk(master.address.host().as_bytes());
    reply.bulk(master.address.port().to_string().as_bytes());
}

/// SENTINEL MASTERS.
pub fn masters(it: &Observer<'_, '_>, _: Args<'_>, reply: &mut Reply<'_>) {
    let (view, names) = (View::of(it), sentinel::names(&it.node.config));
    write_list(names.map(|name| view.master_fields(name)), reply);
}

/// SENTINEL MASTER name.
pub fn master(it: &Observer<'_, '_>, args: Args<'_>, reply: &mut Reply<'_>) {
    if let Some(view) = View::named(it, args, reply) {
        let name = String::from_utf8_lossy(args.at(2));
        write_fields(&view.master_fields(&name), reply);
    }
}

/// SENTINEL REPLICAS name, SENTINEL SLAVES name.
pub fn replicas(it: &Observer<'_, '_>, args: Args<'_>, reply: &mut Reply<'_>) {
    if let Some(view) = View::named(it, args, reply) {
        let replicas = view.replicas.iter();
        write_list(replicas.map(|it| view.replica_fields(it)), reply);
    }
}

/// SENTINEL SENTINELS name: all members but this one.
pub fn sentinels(it: &Observer<'_, '_>, args: Args<'_>, reply: &mut Reply<'_>) {
    if let Some(view) = View::named(it, args, reply) {
        let others = view.instances().filter(|it| !it.is_own);
        let fields = |it: &Instance<'_>| it.fields(it.name.to_owned(), "sentinel");
        write_list(others.map(fields), reply);
    }
}

/// SENTINEL CKQUORUM name.
pub fn check_quorum(it: &Observer<'_, '_>, args: Args<'_>, reply: &mut Reply<'_>) {
    if let Some(view) = View::named(it, args, reply) {
        let usable = view.instances().filter(|it| it.is_up || it.is_own).count();
        match view.master.is_up {
            true => reply.simple(&format!(
                "OK {usable} usable Sentinels. Quorum and failover authorization can be reached"
            )),
            false => reply.error(&format!(
                "NOQUORUM {usable} usable Sentinels. This node reaches no majority of the replicas"
            )),
        }
    }
}

/// SENTINEL MYID.
pub fn my_id(it: &Observer<'_, '_>, _: Args<'_>, reply: &mut Reply<'_>) {
    reply.bulk(it.node.lifecycle.name.as_bytes());
}

/// SENTINEL FAILOVER name.
pub fn fail_over(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    match is_known(&ctx.node.config, args.at(2)) {
        true => failover::to_others(ctx),
        false => ctx.error(UNKNOWN_NAME),
    }
}
