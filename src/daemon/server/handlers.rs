//! The handler of each command. Its type limits what the command can do.

use crate::cluster::catalog;
use crate::cluster::forwarding::{fence, serve, sessions};
use crate::cluster::members::{joining, repair};
use crate::cluster::peers::{busy, handshake, inbound, log_format};
use crate::cluster::pubsub::broadcast;
use crate::cluster::redirect::notices;
use crate::cluster::replicas::{failover, snapshot_receive};
use crate::command::id::ServerCommandId;
use crate::command::spec::CommandSpec;
use crate::exec::command::Handle;
use crate::exec::script::NOT_ALLOWED;
use crate::node::clients::client::Client;
use crate::node::context::{Context, Flow, Observer};
use crate::node::peers::ScriptKind;
use crate::node::stats::slowlog::LogType;
use crate::wire::reply::Reply;
use crate::wire::request::Args;

use super::commands::{
    acl, backup, client, cluster, command, config, connection, function, help, hotkeys, info, key,
    latency, marks, modules, pubsub, repl, script, search_config, sentinel, server, slot_stats,
    slowlog, sql, tracking, transaction,
};
use super::commands::{standby, sync};

/// The error of REPL ONCE with other arguments.
const NOT_ONCE: &str =
    "ERR REPL ONCE needs the number of the attempt, an id, and EXEC, a script or a command on keys";

/// The error of commands between nodes.
const ONLY_NODES: &str = "NOPERM only nodes may send this command, after REPL HELLO";

/// How a command that is not on keys runs.
pub enum Handler {
    /// It reports the state of the node and cannot change it.
    Report(fn(&Observer<'_, '_>, Args<'_>, &mut Reply<'_>)),
    /// It concerns the clients of all nodes.
    Survey,
    /// It changes the client's own record only.
    Connection(fn(&mut Client, Args<'_>, &mut Reply<'_>) -> Flow),
    /// It runs the queued commands of a transaction.
    Transaction(fn(&mut Context<'_, '_, '_>, Handle) -> Flow),
    /// It runs for other nodes only, after the handshake.
    Peer(fn(&mut Context<'_, '_, '_>, Args<'_>) -> Flow),
    /// Anything else.
    Admin(fn(&mut Context<'_, '_, '_>, Args<'_>) -> Flow),
}

use Handler::{Admin, Connection, Peer, Report, Survey, Transaction};

/// Runs a command that is neither on keys nor a script.
pub fn handle(ctx: &mut Context<'_, '_, '_>, spec: &'static CommandSpec, args: Args<'_>) -> Flow {
    if ctx.in_script && !spec.effect.is_for_scripts() {
        return ctx.error(NOT_ALLOWED);
    }
    // The only commands of a module without a parser are its containers and their HELP.
    match spec
        .id
        .server_command()
        .map_or(Report(help::subcommands), handler)
    {
        Report(report) => {
            report(
                &Observer {
                    node: ctx.node,
                    net: ctx.net,
                    conn: ctx.conn,
                },
                args,
                &mut ctx.reply,
            );
            Flow::Continue
        }
        Survey => broadcast::survey(ctx, spec.id, args),
        Connection(run) => {
            let client = ctx.node.clients.get_mut(ctx.conn);
            client.map_or(Flow::Close, |client| run(client, args, &mut ctx.reply))
        }
        Transaction(run) => run(ctx, handle),
        Peer(_) if ctx.client().peer.is_none() => ctx.error(ONLY_NODES),
        Peer(run) | Admin(run) => run(ctx, args),
    }
}

/// The handler of a command.
#[rustfmt::skip]
pub fn handler(id: ServerCommandId) -> Handler {
    use ServerCommandId as Id;
    match id {
        // Transactions.
        Id::Multi => Connection(transaction::multi),
        Id::Exec => Transaction(transaction::exec),
        Id::Discard => Admin(transaction::discard),
        Id::Watch => Admin(transaction::watch),
        Id::Unwatch => Admin(transaction::unwatch),
        // Channels.
        Id::Subscribe => Admin(pubsub::subscribe),
        Id::Psubscribe => Admin(pubsub::psubscribe),
        Id::Unsubscribe => Admin(pubsub::unsubscribe),
        Id::Punsubscribe => Admin(pubsub::punsubscribe),
        Id::Publish => Admin(pubsub::publish),
        Id::Ssubscribe => Admin(pubsub::ssubscribe),
        Id::Sunsubscribe => Admin(pubsub::sunsubscribe),
        Id::Spublish => Admin(pubsub::spublish),
        Id::PubsubChannels | Id::PubsubNumpat | Id::PubsubNumsub | Id::PubsubShardchannels | Id::PubsubShardnumsub => Survey,
        // Connections.
        Id::Ping => Connection(connection::ping),
        Id::Echo => Report(|_, args, reply| reply.bulk(args.at(1))),
        Id::Quit => Connection(connection::quit),
        Id::Hello => Admin(connection::hello),
        Id::Auth => Admin(connection::auth),
        Id::Reset => Admin(connection::reset),
        Id::Select => Connection(connection::select),
        Id::Readonly => Admin(connection::readonly),
        Id::Readwrite => Admin(connection::readwrite),
        Id::Asking => Admin(connection::asking),
        Id::Monitor => Admin(connection::monitor),
        Id::AclCat => Report(acl::categories),
        Id::AclDeluser => Admin(acl::delete_users),
        Id::AclDryrun => Report(acl::dry_run),
        Id::AclGenpass => Admin(acl::generate_password),
        Id::AclGetuser => Report(acl::get_user),
        Id::AclList => Report(acl::list),
        Id::AclLoad => Admin(acl::load),
        Id::AclLog => Admin(acl::log),
        Id::AclSave => Report(|_, _, reply| reply.ok()),
        Id::AclSetuser => Admin(acl::set_user),
        Id::AclUsers => Report(acl::names),
        Id::AclWhoami => Connection(acl::who_am_i),
        Id::ClientAck => Connection(client::ack),
        Id::ClientMaintNotifications => Admin(notices::listen),
        Id::ClientCapa => Connection(client::capabilities),
        Id::ClientImportSource => Report(client::import_source),
        Id::ClientCaching => Connection(tracking::caching),
        Id::ClientGetname => Connection(client::get_name),
        Id::ClientGetredir => Connection(tracking::get_redirect),
        Id::ClientId => Connection(client::id),
        Id::ClientInfo => Report(client::info),
        Id::ClientKill => Survey,
        Id::ClientList => Survey,
        Id::ClientNoEvict => Connection(client::no_evict),
        Id::ClientNoTouch => Connection(client::no_touch),
        Id::ClientPause => Admin(client::pause),
        Id::ClientReply => Connection(client::reply),
        Id::ClientSetinfo => Connection(client::set_info),
        Id::ClientSetname => Admin(standby::set_name),
        Id::ClientTracking => Admin(tracking::tracking),
        Id::ClientTrackinginfo => Connection(tracking::info),
        Id::ClientUnblock => Survey,
        Id::ClientUnpause => Admin(client::unpause),
        // Documentation.
        Id::Command => Report(|_, _, reply| command::all(reply)),
        Id::CommandCount => Report(command::count),
        Id::CommandDocs => Report(command::write_all_docs),
        Id::CommandGetkeys => Report(command::get_keys),
        Id::CommandGetkeysandflags => Report(command::get_keys),
        Id::CommandInfo => Report(command::info),
        Id::CommandList => Report(command::list),
        Id::Help => Report(help::help),
        // The node.
        Id::ConfigGet => Report(config::get),
        Id::ConfigResetstat => Admin(config::reset_stats),
        Id::ConfigRewrite => Report(config::rewrite),
        Id::ConfigSet => Admin(config::set),
        Id::FtConfigGet | Id::FtConfigHelp => Report(search_config::get),
        Id::FtConfigSet => Admin(search_config::set),
        Id::Info => Report(info::info),
        Id::Time => Admin(server::time),
        Id::Role => Report(server::role),
        Id::ModuleList => Report(|_, _, reply| modules::list(reply)),
        Id::Save => Admin(server::save),
        Id::Bgrewriteaof => Admin(server::shorten_log),
        Id::Bgsave => Admin(server::bgsave),
        Id::Lastsave => Report(|it, _, reply| reply.int((it.node.last_save_ms() / 1000).cast_signed())),
        Id::Shutdown => Admin(server::shutdown),
        Id::Wait => Admin(server::wait),
        Id::Waitaof => Admin(server::wait_for_sync),
        Id::DebugSleep => Admin(server::debug_sleep),
        Id::MemoryDoctor => Report(server::memory_doctor),
        Id::MemoryMallocStats => Report(server::memory_malloc_stats),
        Id::MemoryPurge => Admin(server::memory_purge),
        Id::MemoryStats => Report(server::memory_stats),
        Id::ScriptDebug => Report(script::debug),
        Id::ScriptExists => Report(script::exists),
        Id::ScriptFlush => Admin(script::flush),
        Id::ScriptKill => Admin(|ctx, _| script::kill(ctx, ScriptKind::Script)),
        Id::ScriptLoad => Admin(script::load),
        Id::ScriptShow => Report(script::show),
        Id::FunctionDelete => Admin(function::delete),
        Id::FunctionDump => Report(function::dump),
        Id::FunctionFlush => Admin(function::flush),
        Id::FunctionKill => Admin(|ctx, _| script::kill(ctx, ScriptKind::Function)),
        Id::FunctionList => Report(function::list),
        Id::FunctionLoad => Admin(function::load),
        Id::FunctionRestore => Admin(function::restore),
        Id::FunctionStats => Report(function::stats),
        Id::Replconf => Admin(sync::replconf),
        Id::Sync => Admin(sync::sync),
        Id::Backup => Admin(backup::backup),
        Id::KeyRotate => Admin(key::rotate),
        Id::KeyStatus => Admin(key::status),
        Id::SlowlogGet => Report(slowlog::get),
        Id::SlowlogLen => Report(|it, _, reply| reply.count(it.node.metrics.command_logs[LogType::Slow].commands.len())),
        Id::SlowlogReset => Admin(slowlog::reset),
        Id::CommandlogGet => Report(slowlog::get_of_type),
        Id::CommandlogLen => Report(slowlog::len_of_type),
        Id::CommandlogReset => Admin(slowlog::reset_of_type),
        Id::HotkeysGet => Report(hotkeys::get),
        Id::HotkeysReset => Admin(hotkeys::reset),
        Id::HotkeysStart => Admin(hotkeys::start),
        Id::HotkeysStop => Admin(hotkeys::stop),
        Id::Lolwut => Report(server::lolwut),
        Id::LatencyDoctor => Report(latency::doctor),
        Id::LatencyGraph => Report(latency::graph),
        Id::LatencyHistogram => Report(latency::histogram),
        Id::LatencyHistory => Report(latency::history),
        Id::LatencyLatest => Report(latency::latest),
        Id::LatencyReset => Admin(latency::reset),
        // The cluster.
        Id::ClusterFailover => Admin(failover::cluster_failover),
        Id::ClusterSpread | Id::ClusterGather | Id::ClusterReshard => Admin(cluster::on_moves),
        Id::ClusterRanges | Id::ClusterPrefixes | Id::ClusterCrossings => Admin(cluster::on_moves),
        Id::ClusterForget => Admin(cluster::forget),
        Id::ClusterInfo => Report(cluster::info),
        Id::ClusterKeyslot => Report(cluster::key_slot),
        Id::ClusterLeave => Admin(cluster::leave),
        Id::ClusterMap => Report(cluster::map),
        Id::ClusterMeet => Admin(cluster::meet),
        Id::ClusterId => Report(cluster::id),
        Id::ClusterMyid => Report(cluster::my_id),
        Id::ClusterNodes => Report(cluster::nodes),
        Id::ClusterShards => Report(cluster::shards),
        Id::ClusterSlotStats => Admin(slot_stats::slot_stats),
        Id::ClusterSlots => Report(cluster::slots),
        Id::ReplDigest => Admin(repl::digest),
        Id::ReplStandby => Admin(standby::standby),
        Id::ReplStatus => Report(repl::status),
        Id::ReplTail => Admin(repl::tail),
        Id::Failover => Admin(failover::failover),
        Id::SentinelCkquorum => Report(sentinel::check_quorum),
        Id::SentinelFailover => Admin(sentinel::fail_over),
        Id::SentinelGetMasterAddrByName => Report(sentinel::master_address),
        Id::SentinelMaster => Report(sentinel::master),
        Id::SentinelMasters => Report(sentinel::masters),
        Id::SentinelMyid => Report(sentinel::my_id),
        Id::SentinelReplicas | Id::SentinelSlaves => Report(sentinel::replicas),
        Id::SentinelSentinels => Report(sentinel::sentinels),
        // SQL.
        Id::Sql | Id::Table => Admin(sql::query),
        Id::ReplSql => Admin(sql::engine),
        // The executor runs scripts.
        Id::Eval | Id::EvalRo | Id::Evalsha | Id::EvalshaRo | Id::Fcall | Id::FcallRo => Admin(|ctx, _| ctx.error(NOT_ALLOWED)),
        // The dispatcher runs the command that it contains.
        Id::ReplOnce => Admin(|ctx, _| ctx.error(NOT_ONCE)),
        Id::ReplScript => Admin(|ctx, _| ctx.error("ERR REPL SCRIPT needs LOAD or EVAL, a script, and its call")),
        Id::ReplShare => Admin(|ctx, _| ctx.error("ERR REPL SHARE needs a frame of commands, and a connection of its own in RESP")),
        Id::ReplLost => Admin(|ctx, _| ctx.error("ERR REPL LOST needs PUBLISH or SPUBLISH, and a channel")),
        Id::ReplCommands => Connection(marks::note_commands),
        Id::ReplMarks => Connection(marks::begin),
        Id::ReplRelogin => Connection(marks::note_relogin),
        Id::ReplRaw => Admin(|ctx, _| ctx.error("ERR REPL RAW needs an earlier REPL MARKS")),
        Id::ReplTakeover => Admin(|ctx, _| {
            ctx.error("ERR REPL TAKEOVER needs session:number, and a subscriber of a balancer")
        }),
        Id::ReplAck => Admin(sessions::receive),
        Id::ReplFence => Admin(fence::receive),
        Id::ReplGuard => Admin(fence::guard),
        // Between nodes.
        Id::ReplHello => Admin(handshake::hello),
        Id::ReplProve => Admin(handshake::prove),
        Id::ReplAddress => Peer(inbound::address),
        Id::ReplPlan => Peer(inbound::plan),
        Id::ReplOpen => Peer(inbound::open),
        Id::ReplPart => Peer(inbound::part),
        Id::ReplClock => Peer(inbound::clock),
        Id::ReplBusy => Peer(busy::receive),
        Id::ReplFormat => Peer(log_format::receive),
        Id::ReplLease => Peer(catalog::lease::receive),
        Id::ReplRaft => Peer(inbound::messages),
        Id::ReplForward => Peer(|ctx, args| serve::requests(ctx, args, handle)),
        Id::ReplSnapshot => Peer(snapshot_receive::frame),
        Id::ReplJoin => Peer(joining::receive),
        Id::ReplReplace => Peer(repair::request),
        Id::ReplMap => Peer(inbound::map),
        Id::ReplBootstrap => Peer(inbound::first_map),
        // Requests to the leader of the meta shard, which nodes forward to it.
        Id::ReplLeaders => Peer(|ctx, _| ctx.error(serve::NOT_DIRECT)),
        Id::ReplComplete | Id::ReplLeave | Id::ReplCancel | Id::ReplSetuser | Id::ReplDeluser => Peer(|ctx, _| ctx.error(serve::NOT_DIRECT)),
        // Containers of subcommands, and their HELP.
        Id::Acl | Id::AclHelp | Id::Client | Id::ClientHelp | Id::Cluster | Id::ClusterHelp | Id::CommandHelp | Id::Config | Id::ConfigHelp
        | Id::Debug | Id::DebugHelp | Id::Function | Id::FunctionHelp | Id::Key | Id::KeyHelp | Id::Latency
        | Id::Module | Id::ModuleHelp | Id::Script | Id::ScriptHelp | Id::LatencyHelp | Id::Memory | Id::MemoryHelp | Id::Object | Id::ObjectHelp | Id::Xgroup | Id::XgroupHelp | Id::Xinfo | Id::XinfoHelp | Id::Pubsub | Id::PubsubHelp
        | Id::FtConfig | Id::Commandlog | Id::CommandlogHelp | Id::Hotkeys | Id::HotkeysHelp
        | Id::Sentinel | Id::SentinelHelp
        | Id::Repl | Id::ReplHelp | Id::Slowlog | Id::SlowlogHelp => Report(help::subcommands),
    }
}
