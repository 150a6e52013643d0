"""Exports through cursors: of all documents with FT.AGGREGATE, and of the accounts with SCAN.

Each key is returned with consistent content. An aggregation may begin again if the leader of shard 0 has changed.
"""

from endurance.client import expect, pairs
from endurance.faults import Failure
from endurance.loads import Load, documents, transfers


class Cursors(Load):
    seconds = 10

    def step(self):
        [self.export_numbers, self.export_documents, self.scan_accounts][self.rng.randrange(3)]()

    def export_numbers(self):
        self.export(1, "@number")

    def export_documents(self):
        for row in self.export("*")[::50]:
            expect(row, documents.document(int(row[b"number"]), int(row[b"version"])), "an exported document")

    def export(self, *fields):
        """Returns the rows; none if the cursor has gone with its leader."""
        leadership = self.site.leadership()
        (_, *rows), cursor = self.client.call(
            "FT.AGGREGATE", documents.INDEX, "*", "LOAD", *fields, "WITHCURSOR", "COUNT", 500
        )
        while cursor:
            self.stopped.wait(0.1)
            try:
                (_, *page), cursor = self.client.call("FT.CURSOR", "READ", documents.INDEX, cursor)
            except Failure as failure:
                if "cursor not found" in failure.text.lower() and self.site.leadership() != leadership:
                    return []
                raise
            rows += page
        rows, count = [pairs(row) for row in rows], documents.document_count(self.site.sizes)
        expect(sorted(int(row[b"number"]) for row in rows), list(range(count)), "the exported documents")
        return rows

    def scan_accounts(self):
        keys, cursor = set(), 0
        while cursor != b"0":
            cursor, page = self.client.call("SCAN", cursor, "MATCH", f"{transfers.PREFIX}*", "COUNT", 1000)
            keys.update(key.decode() for key in page)
        expect(keys, set(transfers.ACCOUNTS), "the scanned accounts")
