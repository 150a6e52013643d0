"""One netcat session for the whole run, which types lines and counts. Each line gets one line as its reply."""

import select
import subprocess

from endurance.client import STALL_SECONDS, expect
from endurance.faults import Failure
from endurance.loads import Load


class Netcat(Load):
    seconds = 0.5
    process = count = None

    def type(self, line):
        name = line.split()[0]
        try:
            self.process.stdin.write(f"{line}\n".encode())
            is_answered = select.select([self.process.stdout], [], [], STALL_SECONDS)[0]
            reply = self.process.stdout.readline().decode() if is_answered else None
        except BrokenPipeError:
            reply = ""
        if not reply:
            self.close()
            raise Failure("disconnect" if reply == "" else "stall", f"no reply to {name}")
        return reply.rstrip("\n")

    def connect(self):
        command = ["nc", "127.0.0.1", str(self.site.port)]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        expect(self.type(f"AUTH {' '.join(self.site.logins['app'])}"), "+OK\r", "AUTH")
        self.type("HELLO LINE")

    def step(self):
        if not self.process:
            self.connect()
        former, self.count = self.count, None
        reply = self.type("INCR visits")
        if not reply.isdigit():
            raise Failure(f"error {reply.removeprefix('-').split()[0]}", f"INCR visits: {reply}")
        if former is not None:
            expect(int(reply), former + 1, "INCR visits")
        self.count = int(reply)
        expect(self.type("GET visits").strip('"'), reply, "GET visits")

    def log_in(self, login):
        if self.process:
            expect(self.type(f"AUTH {' '.join(login)}"), "OK", "AUTH")

    def verify(self, client):
        if self.count is not None:
            expect(client.call("GET", "visits"), b"%d" % self.count, "visits")

    def close(self):
        process, self.process = self.process, None
        if process:
            process.kill()
            process.wait()
