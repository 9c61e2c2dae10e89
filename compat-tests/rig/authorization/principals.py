"""The principals and their ACLs. Resources whose names start with `app-` are granted; those with `other-` mostly are not."""
from ..messages import Message

RESOURCE_TYPES = {"topic": 2, "group": 3, "cluster": 4, "txn": 5, "token": 6, "user": 7}
OPERATIONS = {"all": 2, "read": 3, "write": 4, "create": 5, "delete": 6, "alter": 7, "describe": 8, "action": 9, "describeconfigs": 10,
              "alterconfigs": 11, "idempotentwrite": 12, "createtokens": 13, "describetokens": 14, "twophasecommit": 15}
LITERAL, PREFIXED = 3, 4
DENY, ALLOW = 2, 3
GRANTED = {"cluster": "kafka-cluster", "token": "*", "user": "User:app-*"}

SUPER_USER = "admin"
SINGLE = {
    "topic": "read write create delete alter describe describeconfigs alterconfigs all",
    "group": "read delete describe describeconfigs alterconfigs",
    "cluster": "create delete alter describe action describeconfigs alterconfigs idempotentwrite all",
    "txn": "write describe twophasecommit",
    "token": "describe",
    "user": "createtokens describetokens",
}
# For the APIs that check more than one resource.
COMBINED = [
    "group.read+topic.read", "group.read+topic.describe", "group.delete+topic.read", "group.describe+topic.describe",
    "group.read+topic.describe+topic.create", "group.read+topic.describe+cluster.create", "topic.create+topic.describeconfigs",
    "txn.write+topic.write", "txn.write+group.read", "txn.write+group.read+topic.read",
]


def acl(grant: str, name: str | None = None, permission: int = ALLOW, host: str = "*") -> Message:
    """`grant` has the form `topic.read`. A name such as `app-*` is a prefix."""
    kind, operation = grant.split(".")
    name = name or GRANTED.get(kind, "app-*")
    is_prefix = name != "*" and name.endswith("*")
    return {"ResourceType": RESOURCE_TYPES[kind], "ResourceName": name[:-1] if is_prefix else name, "ResourcePatternType": PREFIXED if is_prefix else LITERAL,
            "Host": host, "Operation": OPERATIONS[operation], "PermissionType": permission}


NAMED = ("topic", "group", "txn")
WILDCARDS = [acl(f"{kind}.all", "*") for kind in NAMED]

PRINCIPALS: dict[str, list[Message]] = {
    "none": [],
    SUPER_USER: [acl(f"{kind}.all", "*", DENY) for kind in NAMED],
    # It has no ACLs, but may renew a delegation token.
    "renewer": [],
    **{f"{kind}.{operation}": [acl(f"{kind}.{operation}")] for kind, operations in SINGLE.items() for operation in operations.split()},
    **{grants: [acl(grant) for grant in grants.split("+")] for grants in COMBINED},
    "literal": [acl("topic.all", "app-topic"), acl("group.all", "app-offsets"), acl("txn.all", "app-txn")],
    "wildcard": WILDCARDS,
    "deny.all": [*WILDCARDS, *(acl(f"{kind}.all", "other-*", DENY) for kind in NAMED)],
    "deny.read": [*WILDCARDS, acl("topic.read", permission=DENY), acl("group.read", permission=DENY)],
    "deny.write": [*WILDCARDS, acl("topic.write", "*", DENY), acl("txn.write", permission=DENY)],
    "deny.describe": [*WILDCARDS, *(acl(f"{kind}.describe", permission=DENY) for kind in NAMED)],
    "deny.topics": [acl("cluster.all"), *WILDCARDS, acl("topic.all", "*", DENY)],
    "this.host": [acl(f"{kind}.all", host="127.0.0.1") for kind in NAMED],
    "another.host": [acl(f"{kind}.all", host="127.0.0.2") for kind in (*NAMED, "cluster")],
}
