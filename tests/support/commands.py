"""The table of commands."""


def rows(table):
    """(name, arity, first key, last key, step, flags) of all commands and subcommands that can be run."""
    for name, arity, flags, first, last, step, _categories, _tips, _keys, subcommands in table:
        if subcommands:
            yield from rows(subcommands)
        if not subcommands or name == b"command":
            yield name.decode(), arity, first, last, step, flags
