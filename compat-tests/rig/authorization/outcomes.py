"""Reduces a response to what authorization decides, and stores these outcomes in a text file."""
import pathlib
import re
from collections.abc import Iterator
from typing import Any

from ..messages import Message
from .principals import PRINCIPALS

# By request, such as `Metadata (all)`, then by version, then by principal.
Outcomes = dict[str, dict[int, dict[str, str]]]

DENIALS = {29: "TOPIC", 30: "GROUP", 31: "CLUSTER", 53: "TXN", 65: "TOKEN"}
RESOURCE_NAME = re.compile(r"(app-|other-|__)[\w -]+")
# Only the presence of these fields' content is compared.
CONTENT = ("Records", "Configs", "Members", "Brokers", "CurrentVoters", "CredentialInfos", "Values", "Acls")
NOT_REQUESTED = -2**31
EVERYONE_ELSE = "*"


def outcome(response: Message, topic_names: dict[bytes, str], denials_only: bool) -> str:
    """Lists each resource that the response names with its error codes, its authorized operations and the content it reveals.

    `app-topic#` stands for a name and an id, `#app-topic` for an id alone, and `/` for nesting. Order is ignored.
    """

    def walk(node: Message, path: str) -> Iterator[str]:
        names = [value for value in node.values() if isinstance(value, str) and RESOURCE_NAME.fullmatch(value)]
        topic = topic_names.get(node.get("TopicId", b""))
        label = ",".join(names) + ("" if topic is None else "#" if names else f"#{topic}")
        path = "/".join(filter(None, [path, label]))
        facts = [fact for field, value in node.items() if (fact := fact_of(field, value, denials_only))]
        below = [line for child in children(node) for line in walk(child, path)]
        if facts or (label and not below and not denials_only):
            yield ":".join([path, *facts])
        yield from below

    return " ".join(sorted({line.replace(" ", "_") for line in walk(response, "")})) or "ok"


def children(node: Message) -> Iterator[Message]:
    for value in node.values():
        yield from (child for child in (value if isinstance(value, list) else [value]) if isinstance(child, dict))


def fact_of(field: str, value: Any, denials_only: bool) -> str | None:
    if field.endswith("ErrorCode"):
        # The field is named where a struct has a second error code.
        prefix = "" if field in ("ErrorCode", "PartitionErrorCode") else field.removesuffix("ErrorCode") + "="
        return prefix + DENIALS[value] if value in DENIALS else f"{prefix}{value}" if value and not denials_only else None
    if denials_only:
        return None
    if field.endswith("AuthorizedOperations") and value != NOT_REQUESTED:
        return f"ops={value:x}"
    if field == "StatusDetail" and (denial := re.search("Unauthorized to CREATE.*", value)):
        return denial[0]
    return field if field in CONTENT and value else None


def write(path: pathlib.Path, heading: str, outcomes: Outcomes) -> None:
    """Versions with the same outcomes share a block, and principals with the same outcome share a line."""
    lines = [f"# {heading}"]
    for request, by_version in outcomes.items():
        blocks: dict[str, list[int]] = {}
        for version, by_principal in by_version.items():
            principals: dict[str, list[str]] = {}
            for principal, result in by_principal.items():
                principals.setdefault(result, []).append(principal)
            usual = max(principals.values(), key=len)
            block = "\n".join(f"  {EVERYONE_ELSE if names is usual else ' '.join(names)} -> {result}" for result, names in principals.items())
            blocks.setdefault(block, []).append(version)
        lines += [f"{request} v{','.join(map(str, versions))}\n{block}" for block, versions in blocks.items()]
    path.write_text("\n".join(lines) + "\n")


def read(path: pathlib.Path) -> Outcomes:
    outcomes: Outcomes = {}
    for heading, block in re.findall(r"^(\w.*)\n((?:  .*\n)+)", path.read_text(), re.M):
        rows = [line.strip().split(" -> ") for line in block.splitlines()]
        listed = {principal: result for principals, result in rows for principal in principals.split()}
        request, _, versions = heading.rpartition(" v")
        for version in versions.split(","):
            outcomes.setdefault(request, {})[int(version)] = {principal: listed.get(principal, listed[EVERYONE_ELSE]) for principal in PRINCIPALS}
    return outcomes
