"""The engine without optimisation, which scripts/install sql-trial builds."""

import shutil

from support.harness import contains, equal, run, scenario
from support.resp import ErrorReply
from support.server import Server, eventually, marline_binary
from support.sql import ask, rows

WARNING = "the SQL engine is not optimised"


@scenario(only_marline=True, seconds=1200, alone=True)
def node_finds_the_trial_engine_and_warns_once_that_it_is_slow(tmp_path):
    printed = run("env", f"CARGO_TARGET_DIR={tmp_path}", "scripts/install", "sql-trial", timeout=1200)
    contains(printed, "not optimised")
    binary = shutil.copy(marline_binary(), tmp_path / "release/marline")
    with Server(binary, environment={"MARLINE_SQL_ENGINE": ""}) as node:
        eventually(lambda: not isinstance(node.call("SQL", "SELECT 1"), ErrorReply), "no engine", 30)
        equal(node.call("MSET", "a", 1, "b", 2), "OK")
        equal(rows(ask(node, "SELECT count(*) FROM keys")), [[2]])
        eventually(lambda: WARNING in node.process_log(), "no warning")
        equal(node.process_log().count(WARNING), 1, "warnings")


@scenario(only_marline=True)
def trial_engine_does_not_replace_the_optimised_one(tmp_path):
    optimised = tmp_path / "marline/sql/release/marline-sql"
    link = tmp_path / "target/release/marline-sql"
    for path in (optimised, link):
        path.parent.mkdir(parents=True)
    optimised.touch()
    link.symlink_to(optimised)
    places = (f"XDG_CACHE_HOME={tmp_path}", f"CARGO_TARGET_DIR={tmp_path}/target")
    contains(run("env", *places, "scripts/install", "sql-trial"), "installed already")
    equal(link.readlink(), optimised, "the engine")
