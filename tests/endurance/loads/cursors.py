"""Exports through cursors: of the documents with FT.AGGREGATE, and of the accounts with SCAN.

Each key is returned with consistent content. An aggregation may begin again if the leader of shard 0 has changed, or
a node has gone during a read. That of all documents keeps the views of all shards, so it also may after a change of
any leader, and when a spread gives its documents other leaders.
"""

from endurance.client import expect, pairs
from endurance.faults import Failure
from endurance.loads import Load, documents, transfers


class Cursors(Load):
    seconds = 3

    def prepare(self):
        self.numbers = range(documents.document_count(self.site.sizes))

    def step(self):
        steps = [self.export_tenant, self.export_numbers, self.export_tenant, self.scan_accounts, self.export_documents]
        steps[self.attempts % len(steps)]()

    def export_tenant(self):
        tenant = self.rng.randrange(documents.TENANTS)
        self.export(f"@tenant:{{t{tenant}}}", ["*"], self.numbers[tenant :: documents.TENANTS], page_rows=30)

    def export_numbers(self):
        self.export("*", [1, "@number"], self.numbers, page_rows=500)

    def export_documents(self):
        self.export("*", ["*"], self.numbers, page_rows=500)

    def export(self, query, fields, numbers, page_rows):
        """Checks that the rows are those of these documents, unless the cursor has gone with its leader."""
        is_large = query == "*" and fields == ["*"]
        leadership, was_moving = self.site.leadership(is_large), self.site.spreading == documents.PREFIX
        (_, *rows), cursor = self.client.call(
            "FT.AGGREGATE", documents.INDEX, query, "LOAD", *fields, "WITHCURSOR", "COUNT", page_rows
        )
        while cursor:
            # A node no longer counts as running shortly before it ends, so this precedes the pause.
            running = self.site.running()
            self.stopped.wait(0.1)
            try:
                (_, *page), cursor = self.client.call("FT.CURSOR", "READ", documents.INDEX, cursor)
            except Failure as failure:
                # The balancer cannot repeat a read that was in flight: it would skip a page.
                is_closed = failure.kind == "disconnect" or "the connection is being closed" in failure.text
                if is_closed:
                    self.client.close()
                is_lost = is_closed or "cursor not found" in failure.text.lower()
                has_moved = is_large and (was_moving or self.site.spreading == documents.PREFIX)
                has_gone = running - self.site.running() or self.site.leadership(is_large) != leadership
                if is_lost and (not leadership or has_gone or has_moved):
                    return
                raise
            rows += page
        rows = [pairs(row) for row in rows]
        expect(sorted(int(row[b"number"]) for row in rows), list(numbers), "the exported documents")
        for row in rows[::50] if fields == ["*"] else []:
            expect(row, documents.document(int(row[b"number"]), int(row[b"version"])), "an exported document")

    def scan_accounts(self):
        keys, cursor = set(), 0
        while cursor != b"0":
            cursor, page = self.client.call("SCAN", cursor, "MATCH", f"{transfers.PREFIX}*", "COUNT", 1000)
            keys.update(key.decode() for key in page)
        expect(keys, set(transfers.ACCOUNTS), "the scanned accounts")
