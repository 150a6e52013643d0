//! The [catalog](crate::catalog) of a node: the commands that change it, and how it takes effect.

pub mod admission;
pub mod lease;
pub mod renewal;
pub mod standby_mark;
pub mod state;

use std::borrow::Cow;
use std::time::Duration;

use crate::access::users;
use crate::catalog::{Catalog, settings, standby};
use crate::command::id::CommandId;
use crate::command::spec::flag;
use crate::command::table;
use crate::config::values::Values;
use crate::config::{Options, ignored_settings};
use crate::node::catalog::state::CatalogState;
use crate::reactor::net::Net;
use crate::script::functions::Functions;
use crate::script::{Scripts, library};
use crate::topology::map::Map;
use crate::topology::plan;
use crate::wire::request::Args;

use super::auth::login::Login;
use super::clients::answer;
use super::clients::message::TaskResult;
use super::peers::frames;
use super::{Node, Waiting, functions};

/// Whether a command of a client, or the request that its node makes of it, changes the catalog.
pub fn is_change(command: CommandId) -> bool {
    functions::is_change(command)
        || matches!(
            command,
            CommandId::AclSetuser
                | CommandId::AclDeluser
                | CommandId::ReplSetuser
                | CommandId::ReplDeluser
                | CommandId::ReplStandby
                | CommandId::ConfigSet
                | CommandId::FtConfigSet
                | CommandId::Table
        )
}

/// The catalog after a request: `REPL SETUSER` with hashed passwords, `REPL DELUSER`, `CONFIG SET` with valid shared
/// settings, `REPL STANDBY`, `TABLE DROP`, or a command of `FUNCTION`. A library with the engine `sql` defines a
/// table.
///
/// # Errors
/// The reply if the change cannot be made.
pub fn changed(
    functions: &mut Functions,
    mut catalog: Catalog,
    command: CommandId,
    args: Args<'_>,
) -> Result<Catalog, String> {
    let words: Vec<_> = args.skip(2).iter().map(String::from_utf8_lossy).collect();
    let name = words.first().map_or("", |name| &**name);
    if command == CommandId::ReplSetuser {
        let rules: Vec<Cow<'_, [u8]>> = args.iter().skip(3).map(Cow::Borrowed).collect();
        let users = users::with_rules(&catalog.users, name, &rules);
        catalog.users = users.map_err(|invalid| users::error_text(&invalid))?;
    } else if command == CommandId::ReplDeluser {
        let is_named = |user: &String| words.iter().any(|name| name == user);
        catalog.users.retain(|user, _| !is_named(user));
    } else if command == CommandId::ConfigSet {
        for [name, value] in words.as_chunks().0 {
            settings::store(&mut catalog.settings, name, value);
        }
    } else if command == CommandId::ReplStandby {
        match words.as_slice() {
            [_] => _ = catalog.settings.remove(standby::FENCED_BY),
            [_, id] => standby::fence_source(&mut catalog.settings, id)?,
            [_, expected, next] => standby::replace(&mut catalog.settings, expected, next)?,
            [_, id, least, next] => standby_mark::raise(&mut catalog.settings, id, least, next)?,
            _ => return Err("ERR syntax error".to_owned()),
        }
    } else if standby::fenced_by(&catalog.settings).is_some() {
        // Tables and functions are data of the application, which the standby would lack.
        return Err(standby::SOURCE_FENCED.to_owned());
    } else if command == CommandId::Table {
        let dropped = catalog.tables.remove(name);
        dropped.ok_or_else(|| format!("ERR there is no table {}", name.escape_debug()))?;
    } else {
        catalog = functions::change(functions, catalog, command, args)?;
    }
    catalog.check().map_err(|reason| format!("ERR {reason}"))?;
    Ok(catalog)
}

/// The map after a change, as the leader of the meta shard.
///
/// # Errors
/// The reply if the change cannot be made.
pub fn changed_map(
    scripts: &mut Scripts,
    map: &Map,
    command: CommandId,
    args: Args<'_>,
) -> Result<Map, String> {
    let current = map.catalog.clone().with_own_tables();
    let next = changed(&mut scripts.functions, current, command, args)?;
    plan::with_catalog(map, next).map_err(|reason| format!("ERR {reason}"))
}

/// The reply to a client's command after the request `args` has succeeded.
pub fn result(command: CommandId, args: Args<'_>) -> TaskResult {
    if command == CommandId::AclDeluser {
        return TaskResult::Count(args.len() - 2);
    }
    let code = args.at(args.len() - 1);
    match library::split(code) {
        Ok((name, _)) if command == CommandId::FunctionLoad => TaskResult::Bulk(name.into_bytes()),
        _ => TaskResult::Ok,
    }
}

impl Node {
    /// Puts a catalog into effect.
    pub fn apply_catalog(&mut self, catalog: Catalog, net: &mut Net<'_, Node>) {
        let catalog = catalog.with_own_tables();
        let before = std::mem::replace(&mut self.catalog.current, catalog.clone());
        if before.users != catalog.users {
            self.access.users.store(catalog.users);
            self.update_logins(net);
            self.drop_unverified_settings();
        }
        if before.settings != catalog.settings {
            let record = standby::Record::of(&catalog.settings);
            self.catalog.is_standby = record.is_some_and(|it| it.phase != standby::Phase::Promoted);
            self.catalog.is_fenced = standby::fenced_by(&catalog.settings).is_some();
            if self.catalog.is_fenced {
                self.waiting.close_blocked_writers(net);
            }
            self.fence_standby_services(net);
            self.catalog.expect_standby_reports(net.now());
        }
        if self.catalog.has_been_current {
            let mut names = settings::newly_set(&before.settings, &catalog.settings);
            if self.catalog.is_standby {
                // The others come from its source, whose operator has not chosen to give up this node's options.
                names.retain(|name| standby::SITE_SETTINGS.contains(name));
            }
            self.catalog.set_since_start.extend(names);
        }
        if before.libraries != catalog.libraries {
            self.scripts.functions.replace(catalog.libraries);
        }
        // Also without a change: a member learns its name, which its ceiling depends on, after its stored catalog.
        if !before.settings.is_empty() || !catalog.settings.is_empty() {
            self.apply_settings();
        }
        let values = &self.config.values;
        let ignored = ignored_settings(values).unwrap_or_default();
        for (setting, own, origin) in self.config.own.iter() {
            let (name, value) = (setting.name, values.get(setting.name));
            let is_new = before.settings.get(name) != catalog.settings.get(name);
            if !is_new {
                continue;
            }
            let stored = catalog.settings.get(name);
            if let Some(stored) = stored
                && ignored.contains(&name)
            {
                log::warn!(
                    "{name} is '{own}' by ignore-settings instead of '{stored}'; CONFIG SET {name} default removes \
                     the stored value"
                );
            } else if let Some(stored) = stored
                && self.catalog.keeps_own(&self.config.own, name)
            {
                log::info!(
                    "{name} is '{own}' ({origin}) instead of the stored '{stored}', until the next \
                     CONFIG SET {name}"
                );
            } else if value != own && self.config.own.is_given(name) {
                log::info!(
                    "{name} is '{value}' by CONFIG SET instead of '{own}' ({origin}); CONFIG SET {name} default \
                     reverts that"
                );
            }
        }
    }

    /// Puts the current and the deferred settings into effect.
    pub fn apply_settings(&mut self) {
        let own = self.config.own.clone();
        match Options::read(&own) {
            Ok(options) => self.apply_config(own, options),
            Err((name, reason)) => log::error!("the settings are unchanged: {name}: {reason}"),
        }
    }

    /// Queues the change that lets the other members obey a safer eviction policy of this node, or that withdraws it.
    /// The catalog must be current.
    pub fn publish_policy(&mut self) {
        let stored = &self.catalog.current.settings;
        if self.cluster.place().is_none() || !stored.contains_key(settings::POLICY) {
            return;
        }
        let own = &self.config.own;
        let is_only_for_itself =
            ignored_settings(own).is_ok_and(|it| it.contains(&settings::POLICY));
        let wanted = match self.catalog.keeps_own(own, settings::POLICY) && !is_only_for_itself {
            true => own.get(settings::POLICY),
            false => settings::DEFAULT,
        };
        let entry = settings::of_node(settings::POLICY, self.name_in_catalog());
        if stored.get(&entry).map_or(settings::DEFAULT, String::as_str) != wanted {
            self.catalog.deferred.insert(entry, wanted.to_owned());
        }
    }

    /// The node's own values and options with the shared settings; `None` if there are none.
    pub(super) fn with_settings(&self, own: &Values) -> Option<(Values, Options)> {
        let mut shared = self.catalog.current.settings.clone();
        for (name, value) in &mut shared {
            if self.catalog.keeps_own(own, name) {
                own.get(name).clone_into(value);
            }
        }
        let is_member = |name: &str| {
            self.cluster
                .place()
                .is_none_or(|(map, _)| map.node_by_name(name).is_some())
        };
        settings::obey_published_policies(&mut shared, is_member);
        for (name, value) in &self.catalog.deferred {
            settings::set(&mut shared, name, value);
        }
        if shared.is_empty() {
            return None;
        }
        let values = settings::in_effect(&shared, own, self.name_in_catalog());
        let read = Options::read(&values).inspect_err(|(name, reason)| {
            log::error!("the shared settings have no effect on this node: {name}: {reason}");
        });
        Some((values, read.ok()?))
    }

    /// The name under which the catalog has the ceiling of this node.
    pub fn name_in_catalog(&self) -> &str {
        match self.is_clustered() {
            true => &self.lifecycle.name,
            false => "standalone",
        }
    }

    /// The node has its first map, and with it the users of the cluster. Drops the deferred settings of clients without
    /// a password, unless such clients may change settings there.
    pub fn drop_anonymous_settings(&mut self) {
        let names = std::mem::take(&mut self.catalog.anonymous);
        let login = Login::of_new_client(self.access.users.default_user());
        let request = frames::command(&[b"CONFIG", b"SET"]);
        let checked = login.check(table::spec(CommandId::ConfigSet), request.args());
        if names.is_empty() || login.is_authenticated && checked.is_ok() {
            return;
        }
        for name in names {
            self.catalog.deferred.remove(&name);
            log::warn!(
                "dropped CONFIG SET {name}: its client had no password, which the cluster requires"
            );
        }
        self.apply_settings();
    }

    /// Drops the deferred settings of users that the node has turned out to know in an outdated form.
    fn drop_unverified_settings(&mut self) {
        let (state, users) = (&mut self.catalog, &self.access.users);
        let count = state.deferred.len();
        for (name, user) in &state.unverified {
            if users.get(&user.name) != Some(user) && state.deferred.remove(name).is_some() {
                let user = &user.name;
                log::warn!(
                    "dropped CONFIG SET {name}: user {user} was changed while this node was away"
                );
            }
        }
        if state.deferred.len() < count {
            self.apply_settings();
        }
    }

    /// The attempt to store the deferred settings has ended. `request`: its `CONFIG SET`, if it has succeeded.
    pub fn on_deferred_stored(&mut self, request: Option<Args<'_>>) {
        self.catalog.is_storing_deferred = false;
        let Some(request) = request else { return };
        let words: Vec<&[u8]> = request.skip(2).iter().collect();
        let stored = words.as_chunks().0;
        let deferred = &mut self.catalog.deferred;
        deferred.retain(|name, value| !stored.contains(&[name.as_bytes(), value.as_bytes()]));
        self.apply_settings();
    }
}

impl Waiting {
    /// Disconnects the clients that wait for an element, which a fenced cluster will never get.
    fn close_blocked_writers(&self, net: &mut Net<'_, Node>) {
        for (&conn, command) in &self.blocked.commands {
            if table::spec(command.ticket.command).is(flag::WRITE) {
                // Not at once: a change of the catalog may be applied in the middle of a reply.
                net.call_later(Duration::ZERO, move |cx| {
                    answer::disconnect(cx.app, &mut cx.net, conn);
                });
            }
        }
    }
}

impl CatalogState {
    /// Whether the node's own value of a setting holds instead of the stored one, until the next `CONFIG SET`.
    fn keeps_own(&self, own: &Values, name: &str) -> bool {
        !self.set_since_start.contains(name)
            && settings::has_safer_option(&self.current.settings, own, name)
    }
}
