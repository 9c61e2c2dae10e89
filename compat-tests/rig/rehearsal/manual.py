"""Reads commands, settings and finding codes from a section of the manual, so that a wrong page fails the rehearsal."""
import re
import textwrap
from collections.abc import Mapping

from ..runbook import DOCS, FINDINGS

QUOTE = re.compile(r"^ *```\w*\n(.*?)^ *```$|`([^`]+)`", re.MULTILINE | re.DOTALL)
# Maps a name, path, address or duration of the manual to the one that replaces it.
Values = Mapping[str, object]


def substitute(text: str, values: Values | None) -> str:
    """Replaces whole words, all at once. A placeholder that the text lacks is an error."""
    if not values:
        return text
    pattern = re.compile("|".join(rf"(?<![\w/]){re.escape(it)}(?!\w)" for it in sorted(values, key=len, reverse=True)))
    assert set(pattern.findall(text)) == set(values), f"{text!r} lacks one of {list(values)}"
    return pattern.sub(lambda found: str(values[found[0]]), text)


def parse_properties(text: str) -> dict[str, str]:
    return dict(line.split("=", 1) for line in text.splitlines() if line)


class Section:
    """The text between a heading and the next one."""

    def __init__(self, page: str, title: str) -> None:
        self.name = f"{page}.md, {title!r}"
        sections = re.split(r"^#+ ", (DOCS / f"{page}.md").read_text(), flags=re.MULTILINE)
        found = [it for it in sections if it.startswith(f"{title}\n")]
        assert len(found) == 1, f"the manual has {len(found)} sections {self.name}"
        self.quotes = [textwrap.dedent(block).strip() or " ".join(span.split()) for block, span in QUOTE.findall(found[0])]

    def _first(self, among: list[str], fragment: str, values: Values | None) -> str:
        found = [it for it in among if fragment in it]
        assert found, f"{self.name} quotes nothing with {fragment!r}"
        return substitute(found[0], values)

    def block(self, fragment: str, values: Values | None = None) -> str:
        """The first code block or inline code that has `fragment`."""
        return self._first(self.quotes, fragment, values)

    def line(self, fragment: str, values: Values | None = None) -> str:
        """The first line of code that has `fragment`, without its comment."""
        return self._first([line.partition(" # ")[0].strip() for it in self.quotes for line in it.splitlines()], fragment, values)

    def settings(self, fragment: str, values: Values | None = None) -> dict[str, str]:
        return parse_properties(self.block(fragment, values))

    def codes(self) -> set[str]:
        """The findings that the section announces."""
        return set(self.quotes) & {code for code, *_ in FINDINGS}
