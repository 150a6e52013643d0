"""SQL through the balancer. Each query sees whole transfers, so the sum of the accounts never changes."""

from endurance.client import expect
from endurance.loads import Load, transfers

QUERY = f"SELECT count(*), sum(balance) FROM 'hash:{transfers.PREFIX}*'"
RESULT = [len(transfers.ACCOUNTS), transfers.TOTAL]


class Sql(Load):
    seconds = 3

    def step(self):
        _, *rows = self.client.call("SQL", QUERY)
        expect([list(map(int, row)) for row in rows], [RESULT], QUERY)
