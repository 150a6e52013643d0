"""Transfers between accounts, by transactions and by a script. In a cluster, the accounts are in several shards."""

from endurance.client import expect
from endurance.loads import Load

PREFIX, OPENING_BALANCE = "account:", 1000
ACCOUNTS = [f"{PREFIX}{number}" for number in range(100)]
TOTAL = OPENING_BALANCE * len(ACCOUNTS)
SCRIPT = """return {redis.call('HINCRBY', KEYS[1], 'balance', -ARGV[1]),
                    redis.call('HINCRBY', KEYS[2], 'balance', ARGV[1])}"""


def read_balances(client):
    balances = list(map(int, client.transaction([("HGET", key, "balance") for key in ACCOUNTS])))
    expect(sum(balances), TOTAL, "the sum of all accounts")
    return dict(zip(ACCOUNTS, balances, strict=True))


class Transfers(Load):
    def prepare(self):
        self.client.pipeline([("HSET", key, "balance", OPENING_BALANCE) for key in ACCOUNTS])
        self.balances = dict.fromkeys(ACCOUNTS, OPENING_BALANCE)

    def step(self):
        balances, self.balances = self.balances or read_balances(self.client), None
        (payer, payee), amount = self.rng.sample(ACCOUNTS, 2), self.rng.randint(1, 50)
        balances[payer] -= amount
        balances[payee] += amount
        if self.steps % 2:
            reply = self.client.call("EVAL", SCRIPT, 2, payer, payee, amount)
        else:
            changes = [("HINCRBY", payer, "balance", -amount), ("HINCRBY", payee, "balance", amount)]
            reply = self.client.transaction(changes)
        expect(reply, [balances[payer], balances[payee]], f"{amount} from {payer} to {payee}")
        self.balances = balances
        if self.steps % 50 == 0:
            self.verify(self.client)

    def verify(self, client):
        stored = read_balances(client)
        expect(stored, self.balances or stored, "the accounts")
