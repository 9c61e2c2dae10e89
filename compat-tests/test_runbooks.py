"""Every runbook has a test in runbooks_*.py, which `cargo dev test --all` runs."""
import re
from pathlib import Path

from rig.runbook import DOCS


def test_every_runbook_has_a_test():
    pages = {page.stem for page in (DOCS / "runbooks").glob("*.md")} - {"README"}
    sources = "".join(file.read_text() for file in Path(__file__).parent.glob("runbooks_*.py"))
    tested = {name.replace("_", "-") for name in re.findall(r"^def test_(\w+)\(book\b", sources, re.MULTILINE)}
    assert pages and tested == pages
