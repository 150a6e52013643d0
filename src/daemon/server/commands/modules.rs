//! The modules of Redis whose commands Marline has. Libraries look for them in MODULE LIST, HELLO and INFO.

use crate::command::modules::{MODULE_TYPES, ModuleType};
use crate::command::spec::CommandSpec;
use crate::wire::reply::Reply;

/// The name and the version of each.
pub fn all() -> impl Iterator<Item = (&'static str, i64)> {
    MODULE_TYPES
        .chunk_by(|one, next| one.module == next.module)
        .map(|types| types[0].module)
}

/// The name of the module that has a command.
pub fn name_of(spec: &CommandSpec) -> Option<&'static str> {
    let of_type = ModuleType::of_command(spec.name.as_bytes()).map(|it| it.module.0);
    of_type.or(spec.name.starts_with("ft.").then_some("search"))
}

/// MODULE LIST.
pub fn list(reply: &mut Reply<'_>) {
    reply.array(all().count());
    for (name, version) in all() {
        reply.map(4);
        ["name", name, "ver"]
            .iter()
            .for_each(|it| reply.bulk(it.as_bytes()));
        reply.int(version);
        ["path", "", "args"]
            .iter()
            .for_each(|it| reply.bulk(it.as_bytes()));
        reply.array(0);
    }
}
