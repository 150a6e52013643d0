"""The states that a database may be in after a crash.

Each key is written by one connection, so its possible states are a list: the one at the start, and one for every write
that was sent. After the crash it must be in one of them, not before the last that was acknowledged or read. A write to
several keys (MSET, DEL, RENAME, MULTI) must be in effect for all of them or for none.

    states     s0  s1  s2  s3  s4  s5      s = (value, expiry in ms); a missing key is (None, None)
    oldest             ^ acknowledged, or read       after the crash: one of s2 .. s5

Two kinds of keys have many writers. *Accounts* are only changed by transfers, a MULTI that also writes a receipt, one
of the writer's own keys: the receipts show which transfers were executed, and so the balance of every account. All
balances add up to 0. *Counters* are only changed by INCR: their value is between the number of acknowledged and of sent
INCRs, and no two INCRs return the same number.
"""

import collections

MISSING = (None, None)

# `kind`: lost, never written, partial, phantom or duplicate; `lost`: number of lost acknowledged writes.
Problem = collections.namedtuple("Problem", "kind key text lost")


class Key:
    """The states of a key that one connection writes."""
    __slots__ = ("name", "states", "acknowledged", "seen")

    def __init__(self, name):
        self.name = name
        self.reset(MISSING)

    def reset(self, state):
        self.states, self.acknowledged, self.seen = [state], 0, 0

    @property
    def oldest(self):
        """Index of the oldest state that the key may be in."""
        return max(self.acknowledged, self.seen)

    @property
    def newest(self):
        """The state after the last write that was sent."""
        return self.states[-1]

    def read(self, value, oldest):
        """Records a value read by another connection: a crash must not undo it. `oldest` is from before the read was
        sent. Returns False if the value is stale or was never written."""
        for index in range(oldest, len(self.states)):
            if self.states[index][0] == value:
                self.seen = max(self.seen, index)
                return True
        return False


class Write:
    """A command or transaction, with its effect on keys, accounts and counters."""
    __slots__ = ("text", "effects", "transfers", "counter", "acknowledged")

    def __init__(self, text, effects=(), transfers=(), counter=None):
        """`effects`: (Key, its new state); `transfers`: (account, amount); `counter`: the one that is incremented."""
        self.text, self.transfers, self.counter, self.acknowledged = text, transfers, counter, False
        self.effects = []
        for key, state in effects:
            key.states.append(state)
            self.effects.append((key, len(key.states) - 1))

    def acknowledge(self):
        self.acknowledged = True
        for key, index in self.effects:
            key.acknowledged = max(key.acknowledged, index)


class Counter:
    """A counter that all connections increment."""

    def __init__(self, name):
        self.name, self.start, self.replies = name, 0, []

    def problems(self, value, sent):
        context = f"started at {self.start}, {len(self.replies)} INCRs were acknowledged, {sent} sent"
        least = max([self.start + len(self.replies), *self.replies])
        if value < least:
            yield Problem("lost", self.name, f"is {value}, must be at least {least}: {context}", least - value)
        if value > self.start + sent:
            yield Problem("duplicate", self.name, f"is {value}: {context}", 0)
        if len(set(self.replies)) < len(self.replies) or self.replies and min(self.replies) <= self.start:
            yield Problem("duplicate", self.name, f"two INCRs returned the same number: {context}", 0)


class Model:
    def __init__(self):
        self.keys, self.accounts, self.counters, self.writes = {}, {}, {}, []

    def key(self, name):
        return self.keys.setdefault(name, Key(name))

    def account(self, name):
        self.accounts.setdefault(name, 0)
        return name

    def counter(self, name):
        return self.counters.setdefault(name, Counter(name))

    def names(self):
        return [*self.keys, *self.accounts, *self.counters]

    def unacknowledged(self):
        return [write for write in self.writes if not write.acknowledged]

    def problems(self, database):
        """What is wrong with {name: state} of all keys in the database."""
        known = set(self.names())
        problems = [Problem("phantom", name, f"is {show(state)}, but was never written", 0)
                    for name, state in database.items() if name not in known]
        # {key: indices of the states that it may be in}
        possible = {}
        for key in self.keys.values():
            state = database.get(key.name, MISSING)
            possible[key] = [at for at in range(key.oldest, len(key.states)) if key.states[at] == state]
            if not possible[key]:
                problems.append(self.explain(key, state))
        problems = problems or self.partial_writes(possible) or list(self.wrong_balances(database, possible))
        for counter in self.counters.values():
            sent = sum(write.counter is counter for write in self.writes)
            problems += counter.problems(number(database, counter.name), sent)
        return problems

    def explain(self, key, state):
        """The problem of a key that is in none of its possible states."""
        expected = f"must be {show(key.states[key.oldest])}"
        if len(key.states) - 1 > key.oldest:
            expected += f" or one of {len(key.states) - 1 - key.oldest} later states, up to {show(key.newest)}"
        earlier = [at for at in range(key.oldest) if key.states[at] == state]
        if not earlier:
            kind = "lost" if state == MISSING else "never written"
            return Problem(kind, key.name, f"is {show(state)}, which was never its state; {expected}", 1)
        lost = [write.text for write in self.writes if write.acknowledged
                and any(changed is key and earlier[-1] < at <= key.oldest for changed, at in write.effects)]
        return Problem("lost", key.name, f"is {show(state)}; {expected}; lost although acknowledged or read: "
                       f"{', '.join(lost[:3]) or 'a read value'}", max(1, len(lost)))

    def partial_writes(self, possible):
        """Finds writes to several keys that took effect for some of them. Removes from `possible` the states that
        contradict other keys."""
        writes = [write for write in self.unacknowledged() if len(write.effects) > 1]
        problems, changed = [], True
        while changed and not problems:
            changed = False
            for write in writes:
                # For each key: whether the write may be, and may not be, in effect.
                effects = [{at >= index for at in possible[key]} for key, index in write.effects]
                common = set.intersection(*effects)
                if not common:
                    parts = ", ".join(f"{key.name}: {'executed' if effect == {True} else 'not executed'}"
                                      for (key, _), effect in zip(write.effects, effects))
                    problems.append(Problem("partial", write.effects[0][0].name, f"{write.text}: {parts}", 0))
                elif len(common) == 1:
                    for key, index in write.effects:
                        consistent = [at for at in possible[key] if (at >= index) in common]
                        changed |= len(consistent) < len(possible[key])
                        possible[key] = consistent
        return problems

    def wrong_balances(self, database, possible):
        expected = dict(self.accounts)
        for write in self.writes:
            if write.transfers and all(at >= index for key, index in write.effects for at in possible[key]):
                for account, amount in write.transfers:
                    expected[account] += amount
        balances = {name: number(database, name) for name in expected}
        if sum(balances.values()):
            yield Problem("partial", "accounts", f"the balances add up to {sum(balances.values())}, not 0", 0)
        for name in expected:
            if balances[name] != expected[name]:
                yield Problem("partial", name, f"is {balances[name]}, must be {expected[name]} by the receipts", 0)

    def reset(self, database):
        """Continues from the state that was found after a crash."""
        for key in self.keys.values():
            key.reset(database.get(key.name, MISSING))
        for name in self.accounts:
            self.accounts[name] = number(database, name)
        for counter in self.counters.values():
            counter.start, counter.replies = number(database, counter.name), []
        self.writes = []


def number(database, name):
    return int(database.get(name, MISSING)[0] or 0)


def show(state):
    value, expiry = state
    if value is None:
        return "missing"
    text = repr(value) if len(value) <= 60 else f"{value[:40]!r}... ({len(value)} bytes)"
    return text + (f" expiring at {expiry}" if expiry else "")
