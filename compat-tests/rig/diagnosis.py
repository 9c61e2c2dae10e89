"""The finding codes in the four views of a cluster's diagnosis. The node needs `prometheus.enable_http` and no login."""
import json
import re
import subprocess
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from . import places
from .broker import Broker
from .prometheus import node_get
from .wait import until


def command_codes(node: Broker, *command: str, problem_status: int = 3) -> set[str]:
    """The codes that a command prints, which must match its exit status. A failure gives `COMMAND_FAILED`."""
    done = subprocess.run([str(places.OTTLA), *command, "--json", "-b", node.bootstrap], capture_output=True, text=True, timeout=90)
    result = json.loads(done.stdout)
    if "findings" not in result:
        return {"COMMAND_FAILED"}
    fails = result.get("problems") or any(it["severity"] == "problem" for it in result["findings"])
    assert done.returncode == (problem_status if fails else 0), done
    return {it["code"] for it in result["findings"]} - {"HEALTHY"}


def route_codes(node: Broker) -> set[str]:
    response = node_get(node, "/health/cluster")
    findings = response.json()["findings"]
    assert response.status == (503 if any(it["severity"] == "problem" for it in findings) else 200), response
    return {it["code"] for it in findings}


def console_codes(node: Broker, path: str = "/console") -> set[str]:
    response = node_get(node, path, {"Accept": "text/html"})
    if response.status != 200:
        return {"PAGE_FAILED"}
    return set(re.findall(r'<span class="code muted">([A-Z_]+)</span>', response.body.decode()))


def finding_codes(node: Broker) -> dict[str, set[str]]:
    """The codes by view. Every set is empty if the cluster is healthy and has nothing to report."""
    with ThreadPoolExecutor(4) as pool:
        views = {
            "health": pool.submit(command_codes, node, "cluster", "health", problem_status=1),
            "explain": pool.submit(command_codes, node, "explain", "cluster"),
            "route": pool.submit(route_codes, node),
            "console": pool.submit(console_codes, node),
        }
        return {name: view.result() for name, view in views.items()}


def until_diagnosed(node: Broker, *codes: str, without: Iterable[str] = ()) -> set[str]:
    """Waits until all views have the same codes, which include `codes` and none of `without`, and returns them."""
    last: dict[str, set[str]] = {}
    unwanted = set(without)

    def agree() -> bool:
        last.update(finding_codes(node))
        found = last["health"]
        return all(view == found for view in last.values()) and found >= set(codes) and not found & unwanted

    try:
        until(f"all views agree on {codes}", agree, every=0.2)
    except AssertionError as error:
        raise AssertionError(f"{error}\nlast codes: {last}") from None
    return last["health"]


def until_shown(node: Broker, *patterns: str) -> None:
    """Waits until the text of each view matches all patterns."""
    def shows(view: str) -> bool:
        if view.startswith("/"):
            text = node_get(node, view, {"Accept": "text/html"}).body.decode()
        else:
            command = [str(places.OTTLA), *view.split(), "--json", "-b", node.bootstrap]
            text = subprocess.run(command, capture_output=True, text=True, timeout=90).stdout
        return all(re.search(pattern, text) for pattern in patterns)

    for view in ("cluster health", "explain cluster", "/health/cluster", "/console"):
        until(f"{view} shows {patterns}", partial(shows, view), every=0.2)
