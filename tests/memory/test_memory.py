"""The tests: that the cases are complete and valid, a fixed sample of trials, and the trials of --seed."""

import dataclasses
import random

import pytest

from memory import data, forms
from memory.cases import CASES, commands_without_case
from memory.known import known_kind
from memory.run import run
from memory.trial import draw
from support.harness import check, equal
from support.server import Server

# (seed, case): short trials, one in each place, and two of them with the tools.
SAMPLE = [(4391, "hget"), (125, "append+set"), (746, "setbit"), (2407, "mget"), (118, "setbit"), (240, "strlen")]


@pytest.fixture(scope="module")
def table():
    with Server() as node:
        return forms.command_table(node)


def pytest_generate_tests(metafunc):
    if metafunc.function is test_trial:
        option = metafunc.config.option
        shuffled = random.Random(option.seed).sample(sorted(CASES), len(CASES))
        metafunc.parametrize("name", option.case or shuffled[: option.trials or None])


def check_trial(trial, table):
    """Fails with the new failures of a trial. If all are known, it is an expected failure, except with --runxfail."""
    failures = run(trial, table)
    kinds = [known_kind(trial, it) for it in failures]
    if failures and all(kinds):
        pytest.xfail(f"known: {', '.join(dict.fromkeys(kinds))}")
    if failures:
        texts = [f"{kind or 'NEW'}: {it.describe(trial)}" for it, kind in zip(failures, kinds, strict=True)]
        pytest.fail("\n\n".join(sorted(texts)), pytrace=False)


@pytest.mark.core
def test_each_command_has_a_case_or_a_reason(server):
    names = [name.decode() for name in server.call("COMMAND", "LIST")]
    equal(commands_without_case(names), [], "commands that tests/memory/cases.py lacks")


@pytest.mark.core
def test_each_case_runs_on_small_values_without_an_error(table, seed):
    """Trials accept errors, so an invalid case would pass them."""
    with Server(options=["--sync", "never"], data="data") as node, node.connect() as client:
        for case in CASES.values():
            trial = dataclasses.replace(draw(seed, case, table), keys=2, value_bytes=1000, elements=3, repeats=1)
            if trial.form == "clients":
                trial = dataclasses.replace(trial, form="pipelined")
            client.call("FLUSHALL")
            data.write_keys(data.Writer(client), trial)
            errors = forms.send_case(node.connect, trial, table, client.call("DUMP", "hash"))
            check(not errors, f"{trial}: {errors}")


@pytest.mark.core
@pytest.mark.parametrize(("own_seed", "name"), SAMPLE)
def test_sample(own_seed, name, table):
    check_trial(draw(own_seed, CASES[name], table), table)


def test_trial(name, table, seed):
    check_trial(draw(seed, CASES[name], table), table)
