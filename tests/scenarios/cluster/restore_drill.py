"""The restore drill of docs/production.md, in the shell whose variables are those of the cluster."""

from support.harness import equal, scenario
from support.named_hosts import current_hosts
from support.systems import systems
from support.walk_through import Application, blocks, start_cluster


@scenario(only_marline=True, seconds=300)
def the_drill_counts_the_keys_of_an_encrypted_backup():
    with systems(current_hosts()) as boot:
        operator, _ = start_cluster(boot)
        with Application(operator.login("app")) as application:
            application.acknowledged()
        operator.follow("Schedule backups")
        operator.wait_for_backups(1)
        output = operator.machine.run(*blocks("docs/production.md", "Restore drill"))
        equal(output.splitlines()[-1], str(len(application.keys())), "number of keys")
        equal(operator.machine.run("marline cli -h node-1 ping"), "PONG\n")
