"""A node's console in Chromium. Every page that is shown is checked for script errors, CSP violations and injected elements."""
import contextlib
import shutil
import threading
import urllib.parse
from collections.abc import Callable, Iterator
from typing import Any

from . import places
from .broker import Broker
from .wait import until

# It ends an attribute and a text area, runs a script in two ways, and is a path, a query and a fragment.
MARKUP = """"'></textarea><img id=injected src=x onerror=alert(1)><script>alert(2)</script>/../?a=b#c&lt;"""
FLAGS = ["--disable-background-networking", "--disable-component-update", "--disable-sync", "--no-first-run", "--disable-quic", "--disable-gpu",
         "--disable-site-isolation-trials"]
WATCH_POLICY = "document.addEventListener('securitypolicyviolation', event => console.error('CSP violation: ' + event.violatedDirective))"
COUNT_INJECTED = "document.querySelectorAll('#injected, main img, body script, [onerror]').length"
# The texts of the table cells and record summaries that a user cannot read without scrolling sideways, or cannot read at all.
CLIPPED = """[...document.querySelectorAll('main td:not(:empty), .record summary .unclipped')].filter(it => {
  const [box, frame] = [it, it.closest('.scroll, .code')].map(each => each.getBoundingClientRect());
  return !it.checkVisibility() || box.right > Math.min(frame.right, innerWidth) + 1 || it.scrollWidth > it.clientWidth + 1;
}).map(it => it.textContent.trim())"""
# Playwright's locators load a large script into every page, which doubles the CPU time of the tests.
FILL_AND_CLICK = """([name, row, fields]) => {
  const find = (scope, selector, test = () => true) => {
    const found = [...scope.querySelectorAll(selector)].findLast(it => it.checkVisibility() && !it.disabled && test(it));
    if (!found) throw new Error(`No visible ${selector} for ${name} in: ${scope.innerText}`);
    return found;
  };
  const main = document.querySelector('main');
  for (const [key, value] of Object.entries(fields)) {
    const field = find(main, `[name='${key}']`);
    field[typeof value === 'boolean' ? 'checked' : 'value'] = value;
    field.dispatchEvent(new Event('change'));
  }
  const target = find(row ? find(main, 'tbody tr', it => it.textContent.includes(row)) : main, 'a, button', it => it.textContent === name);
  target.click();
}"""
# Loading axe-core takes longer than a check, so each page replaces the content of one document that has it.
RUN_AXE = """async url => {
  if (url) {
    const response = await fetch(url);
    if (!response.ok) return [`status ${response.status}`];
    const page = new DOMParser().parseFromString(await response.text(), 'text/html');
    [document.title, document.body] = [page.title, page.body];
  }
  document.querySelectorAll('tbody tr:nth-child(n+6), .record:nth-child(n+6)').forEach(it => it.remove());
  document.querySelectorAll('details').forEach(it => it.open = true);
  const [findings, themes, styles] = [[], [['light', {}]], window.checkedStyles ??= new Set()];
  // The dark theme changes only colours, so it is checked where a page has a new kind of element.
  const known = styles.size;
  document.querySelectorAll('body *').forEach(it => styles.add(`${it.parentElement.classList} > ${it.tagName}.${it.classList}`));
  if (styles.size > known) themes.push(['dark', {runOnly: ['color-contrast', 'link-in-text-block']}]);
  for (const [theme, rules] of themes) {
    document.documentElement.dataset.theme = theme;
    const {violations} = await axe.run({...rules, resultTypes: ['violations'], preload: false});
    findings.push(...violations.map(it => `${it.id} (${theme}): ${it.nodes[0].html} ${it.nodes[0].failureSummary}`));
  }
  return findings;
}"""


@contextlib.contextmanager
def chromium() -> Iterator[Any]:
    from playwright.sync_api import sync_playwright

    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"), args=FLAGS)
        yield browser
        browser.close()


class Console:
    """One tab with cookies of its own. `options` are those of Playwright's `new_context`."""

    def __init__(self, browser: Any, node: Broker, **options: Any) -> None:
        self.base = f"http://{node.properties['http.listener']}/console"
        self.context = browser.new_context(**{"viewport": {"width": 1024, "height": 600}, **options})
        self.context.set_default_timeout(60_000)
        self.context.add_init_script(WATCH_POLICY)
        self.page = self.context.new_page()
        self.faults: list[str] = []
        # The origins that the tab may visit besides the console.
        self.other_sites: list[str] = []
        self.page.on("pageerror", lambda error: self.faults.append(f"script error: {error}"))
        self.page.on("dialog", self._on_dialog)
        self.page.on("console", self._on_message)
        self.page.on("request", self._on_request)

    def _on_dialog(self, dialog: Any) -> None:
        self.faults.append(f"dialog: {dialog.message}")
        dialog.dismiss()

    def _on_message(self, message: Any) -> None:
        # Chromium logs the status of a rejected form as an error.
        is_status = message.text.startswith("Failed to load resource") and "/assets/" not in message.location["url"]
        if message.type == "error" and not is_status:
            self.faults.append(message.text)

    def _on_request(self, request: Any) -> None:
        if not request.url.startswith((self.base, "blob:", *self.other_sites)):
            self.faults.append(f"request outside the console: {request.url}")

    def text(self) -> str:
        """The text of the page, once it has passed the checks."""
        text, injected = self.page.evaluate(f"[document.querySelector('main').innerText, {COUNT_INJECTED}]")
        assert not injected and not self.faults, (self.page.url, injected, self.faults)
        return str(text)

    def open(self, path: str = "", **query: object) -> str:
        self.page.goto(self.base + path + ("?" + urllib.parse.urlencode(query) if query else ""))
        return self.text()

    def click(self, name: str, row: str | None = None) -> str:
        """Follows the link or presses the button with this text, in the table row that contains `row` if one is given."""
        return self._act(name, row, {})

    def submit(self, button: str, **fields: object) -> str:
        return self._act(button, None, fields)

    def _act(self, name: str, row: str | None, fields: dict[str, object]) -> str:
        with self.page.expect_navigation():
            self.page.evaluate(FILL_AND_CLICK, [name, row, fields])
        return self.text()

    def log_in(self, user: str, password: str) -> str:
        self.open()
        return self.submit("Log in", user=user, password=password)

    def rows(self, selector: str = "main tbody tr") -> list[list[str]]:
        script = "rows => rows.map(row => [...row.children].map(cell => cell.textContent.trim().replace(/\\s+/g, ' ')))"
        return list(self.page.eval_on_selector_all(selector, script))

    def records(self) -> list[tuple[int, int, str, str]]:
        """The partition, offset, key and value in the summary of each listed record."""
        return [(int(partition.split()[1]), int(offset.split()[1]), key, value) for _, partition, offset, key, value in self.rows(".record summary")]

    def clipped(self) -> list[str]:
        return list(self.page.evaluate(CLIPPED))

    def labelled_rows(self) -> list[dict[str, str]]:
        """The cells of each row by the label that a narrow screen shows above them."""
        script = "rows => rows.map(row => [...row.children].map(cell => [getComputedStyle(cell, '::before').content, cell.textContent.trim()]))"
        return [{label.strip('"'): text for label, text in row} for row in self.page.eval_on_selector_all("main tbody tr", script)]

    def tiles(self) -> dict[str, str]:
        return {label: value for label, value in self.rows(".tiles > div")}

    def axe_findings(self, path: str | None = None, **query: object) -> list[str]:
        """The violations of axe-core's rules in both themes, on the current page or at `path`. Lists are checked up to their fifth row."""
        if not self.page.evaluate("'axe' in window"):
            self.page.evaluate(places.AXE.read_text() + ";0")
        return list(self.page.evaluate(RUN_AXE, path and f"{self.base}{path}?{urllib.parse.urlencode(query)}"))

    def shows(self, text: str) -> None:
        """Waits until the script has put a text on the page."""
        until(f"the page shows {text}", lambda: text in self.text())

    def reload_until(self, what: str, condition: Callable[[str], object]) -> None:
        def check() -> object:
            if condition(self.text()):
                return True
            self.page.goto(self.page.url)
            return False

        until(what, check, every=0.1)

    def close(self) -> None:
        self.context.close()
        assert not self.faults, self.faults


class Background:
    """Repeats a step of a client in a thread."""

    def __init__(self, step: Callable[[], object], close: Callable[[], object]) -> None:
        self.stopping = threading.Event()

        def run() -> None:
            while not self.stopping.is_set():
                step()
            close()

        self.thread = threading.Thread(target=run, daemon=True)
        self.thread.start()

    def end(self) -> None:
        self.stopping.set()
        self.thread.join()
