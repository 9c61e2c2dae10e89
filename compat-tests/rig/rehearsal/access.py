"""The users of docs/guides/teams.md, whose rights come only from ACLs on their groups."""
import random

from ..wait import until
from .checkers import Attempt, check_access
from .machines import Operator
from .manual import Section
from .workloads import ACKS_ALL, Connection, NumberProducer

# The application of the team `payments`, that of `search`, and a person who has left `search`.
USERS = MEMBER, OUTSIDER, FORMER_MEMBER = "checkout", "indexer", "alice"
GRANTED = {(MEMBER, "Write"), (MEMBER, "Read"), (OUTSIDER, "Read")}


class MemberProducer(NumberProducer):
    def __init__(self, rng: random.Random) -> None:
        super().__init__("payments.ledger", ACKS_ALL, rng)

    def start(self, connection: Connection) -> None:
        super().start(connection.as_user(MEMBER))

    def check(self, connection: Connection) -> list[str]:
        return super().check(connection.as_user(MEMBER))


def attempts(operator: Operator, user: str) -> list[Attempt]:
    """Writes to the guide's topic and reads it. Health does not report the denials of ottla's own commands."""
    guide = Section("guides/teams", "3. Work as a team")
    commands = {"Write": guide.line("ottla produce"), "Read": guide.line("ottla consume", {"--group search.indexer": ""})}
    done = {operation: operator.attempt(code, user=user) for operation, code in commands.items()}
    return [Attempt(user, operation, it.returncode, it.stdout + it.stderr) for operation, it in done.items()]


def check_groups(operator: Operator) -> None:
    problems = check_access(GRANTED, [it for user in USERS for it in attempts(operator, user)])
    assert not problems, "\n".join(problems)
    acls = operator.run("ottla acls list")
    assert "Group:payments" in acls and not any(f"User:{user}" in acls for user in USERS), acls


def join_and_leave(operator: Operator) -> None:
    """Each broker applies a change of a group when the metadata reaches it, so the test waits for that."""
    guide = Section("guides/teams", "4. Add people")
    operator.run(guide.line("users join"))
    until("the new member may read", lambda: not check_access({(FORMER_MEMBER, "Read")}, attempts(operator, FORMER_MEMBER)))
    assert "Group:search" in operator.run(guide.line("explain access"))
    operator.run(guide.line("users leave"))
    until("the former member may not read", lambda: not check_access(GRANTED, attempts(operator, FORMER_MEMBER)))
