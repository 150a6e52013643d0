"""Drives faulty_disk.c, and leaves in a data directory what a power failure would have left.

Durable is what the strictest reading of POSIX guarantees, as src/storage/disk/mod.rs assumes: bytes after a sync of their file
that began after they were written, names after a sync of the directory. Of everything else any subset may survive, in
any order, and a write may be torn at any sector.
"""

import collections
import mmap
import os
import pathlib
import struct

from support.harness import compile_c

# The control page: 64-bit numbers in this order, which faulty_disk.c describes.
FIELDS = ["fail_sync", "fail_write", "limited", "free_bytes", "slow_sync_ms", "ignore_syncs", "journal",
          "syncs", "writes", "faults", "rejected"]
HEADER = struct.Struct("<c7xQQQII")
KINDS = [b"W", b"T", b"C", b"R", b"U", b"B", b"S", b"F"]
SECTOR = 512
# What survives of the unsynced changes.
SURVIVORS = ["nothing", "everything", "a prefix", "any subset", "any subset"]

Record = collections.namedtuple("Record", "position kind inode offset old_size old new")
# What a power failure discarded.
Loss = collections.namedtuple("Loss", "writes_lost names_lost")


class FaultyDisk:
    """A data directory on the faulty disk. The fields of the control page are attributes: `disk.slow_sync_ms = 2`."""

    def __init__(self, directory, control, tears=True):
        """`tears`: a power failure may leave holes and torn writes; without it, it only cuts off ends."""
        self.tears = tears
        self.directory, self.control = pathlib.Path(directory).resolve(), pathlib.Path(control).resolve()
        (self.control / "inodes").mkdir(parents=True)
        (self.control / "control").write_bytes(bytes(8 * len(FIELDS)))
        (self.control / "journal").touch()
        with open(self.control / "control", "r+b") as file:
            self.page = mmap.mmap(file.fileno(), 8 * len(FIELDS))

    def environment(self):
        """The environment of a server that uses this disk."""
        library = compile_c(pathlib.Path(__file__).with_name("faulty_disk.c"),
                            "-O1", "-Werror", "-shared", "-fPIC", "-ldl", "-lpthread")
        return {"LD_PRELOAD": library, "FAULTY_DISK_DIR": str(self.directory), "FAULTY_DISK_CTL": str(self.control)}

    def __getattr__(self, name):
        if name not in FIELDS:
            raise AttributeError(name)
        return struct.unpack_from("<q", self.page, 8 * FIELDS.index(name))[0]

    def __setattr__(self, name, value):
        if name in FIELDS:
            struct.pack_into("<q", self.page, 8 * FIELDS.index(name), value)
        else:
            super().__setattr__(name, value)

    def files(self):
        """{name: inode} of the regular files in the directory."""
        return {entry.name: entry.inode() for entry in os.scandir(self.directory)
                if entry.is_file(follow_symlinks=False)}

    def inode_path(self, inode):
        """The second name of a file, under which its content survives a removal."""
        return self.control / "inodes" / str(inode)

    def begin_journal(self):
        """Declares the present state of the directory durable, and records all changes from now on. The server must not
        run."""
        self.directory.mkdir(parents=True, exist_ok=True)
        for path in (self.control / "inodes").iterdir():
            path.unlink()
        os.truncate(self.control / "journal", 0)
        self.names = self.files()
        for name, inode in self.names.items():
            os.link(self.directory / name, self.inode_path(inode))
        self.journal = 1

    def complete_journal(self):
        """Repairs the journal after a kill. A kill within a record leaves a part of it, which is removed: its change
        was not made yet. A kill between a change of a name and its record loses the record, which is added."""
        if not self.journal:
            return
        end, recorded = 0, dict(self.names)
        for record in self.records():
            end = record.position + HEADER.size + len(record.old) + len(record.new)
            if record.kind in "CRU":
                apply_name_change(recorded, record)
        os.truncate(self.control / "journal", end)
        files = self.files()
        missing = {inode: name for name, inode in recorded.items() if name not in files}
        with open(self.control / "journal", "ab") as journal:
            for name, inode in files.items():
                if recorded.get(name) == inode:
                    continue
                old_name = missing.pop(inode, None)
                if old_name is None and not self.inode_path(inode).exists():
                    os.link(self.directory / name, self.inode_path(inode))
                old, new = (old_name or name).encode(), name.encode() if old_name else b""
                journal.write(HEADER.pack(b"R" if old_name else b"C", inode, 0, 0, len(old), len(new)) + old + new)
            for inode, name in missing.items():
                journal.write(HEADER.pack(b"U", inode, 0, 0, len(name.encode()), 0) + name.encode())

    def records(self):
        with open(self.control / "journal", "rb") as journal:
            while True:
                position, header = journal.tell(), journal.read(HEADER.size)
                if len(header) < HEADER.size:
                    return
                kind, inode, offset, old_size, old_length, new_length = HEADER.unpack(header)
                if kind not in KINDS:
                    raise RuntimeError(f"invalid record in the faulty disk's journal at byte {position}: {header}")
                old, new = journal.read(old_length), journal.read(new_length)
                if len(old) + len(new) == old_length + new_length:
                    yield Record(position, kind.decode(), inode, offset, old_size, old, new)

    def lose_power(self, rng):
        """Discards a random part of what was not synced. The server must have been killed."""
        writes, name_changes, names = self.unsynced()
        self.check_all_files_seen()
        survivors = rng.choice(SURVIVORS if self.tears else SURVIVORS[:3])
        writes_lost = 0
        for inode, pending in writes.items():
            kept = choose(pending, survivors, rng)
            writes_lost += len(pending) - len(kept)
            self.rewrite(inode, pending, kept, rng)
        kept = choose(name_changes, survivors, rng)
        for change in kept:
            apply_name_change(names, change)
        for name in self.files():
            os.unlink(self.directory / name)
        for name, inode in names.items():
            os.link(self.inode_path(inode), self.directory / name)
        return Loss(writes_lost, len(name_changes) - len(kept))

    def unsynced(self):
        """({inode: its unsynced writes}, unsynced changes of names, {name: inode} of the durable names)"""
        writes, failed = collections.defaultdict(list), collections.defaultdict(list)
        name_changes, names = [], dict(self.names)
        for record in self.records():
            if record.kind in "WT":
                writes[record.inode].append(record)
            elif record.kind in "CRU":
                name_changes.append(record)
            elif record.kind == "S" and record.inode == 0:
                # `offset` is the position in the journal at which the sync began.
                for change in name_changes:
                    if change.position < record.offset:
                        apply_name_change(names, change)
                name_changes = [change for change in name_changes if change.position > record.offset]
            elif record.kind == "S":
                writes[record.inode] = [write for write in writes[record.inode] if write.position > record.offset]
            elif record.kind == "F":
                # Writes that a failed sync covered stay lost, even if later syncs succeed.
                failed[record.inode] += writes.pop(record.inode, [])
        for inode, lost in failed.items():
            writes[inode] = sorted(lost + writes[inode])
        return {inode: pending for inode, pending in writes.items() if pending}, name_changes, names

    def check_all_files_seen(self):
        """Fails if a file was created without the faulty disk: `lose_power` would lose it, the server did not."""
        for name, inode in self.files().items():
            if not self.inode_path(inode).exists() and (self.directory / name).stat().st_size:
                raise RuntimeError(f"{name} was created without the faulty disk")

    def rewrite(self, inode, pending, kept, rng):
        """Undoes all pending writes of a file, then repeats those that are kept."""
        with open(self.inode_path(inode), "r+b", buffering=0) as file:
            for write in reversed(pending):
                os.pwrite(file.fileno(), write.old, write.offset)
                os.ftruncate(file.fileno(), write.old_size)
            for write in kept:
                if write.kind == "T":
                    os.ftruncate(file.fileno(), write.offset)
                    continue
                first, last = 0, len(write.new)
                if self.tears and rng.random() < 0.3:
                    cuts = range(-write.offset % SECTOR, last, SECTOR)
                    first, last = sorted((rng.choice([0, *cuts]), rng.choice([*cuts, last])))
                os.pwrite(file.fileno(), write.new[first:last], write.offset + first)


def choose(pending, survivors, rng):
    """The changes that reached the disk, in the order in which they were issued."""
    if survivors == "nothing":
        return []
    if survivors == "everything":
        return list(pending)
    if survivors == "a prefix":
        return pending[:rng.randint(0, len(pending))]
    return [change for change in pending if rng.random() < 0.5]


def apply_name_change(names, change):
    """Applies a creation (C), a renaming (R) or a removal (U) to {name: inode}."""
    name, new_name = change.old.decode(), change.new.decode()
    if change.kind != "U":
        names[new_name or name] = change.inode
    if change.kind in "RU" and names.get(name) == change.inode:
        del names[name]


def written_to_files(pid):
    """The bytes that a node has written to files. Its main thread writes to the sockets, and the other ones to files."""

    def written(path):
        return int(dict(line.split(": ") for line in pathlib.Path(path).read_text().splitlines())["wchar"])

    return written(f"/proc/{pid}/io") - written(f"/proc/{pid}/task/{pid}/io")
