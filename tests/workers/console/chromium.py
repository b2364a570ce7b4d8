"""Controls Debian's Chromium with the WebDriver protocol.

    with chromium(tmp_path) as page:
        page.open("http://127.0.0.1:7480/jobs")
        page.click("button", "Retry")
        page.wait_for("main", "ready")

Waiting means to check the page repeatedly, up to a deadline. With KEYBOARD=1 in the environment,
everything is done by keyboard alone.
"""

import base64
import contextlib
import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime, time
from pathlib import Path
from time import monotonic
from typing import TYPE_CHECKING, Any

from tests.waiting import until

if TYPE_CHECKING:
    import httpx

DRIVER = shutil.which("chromedriver")
BROWSER = shutil.which("chromium")
# The same engine without a browser's interface, which costs more than the pages. Debian's script in
# /usr/bin would leave it running when the driver ends that script.
_SHELL = shutil.which("chromium-headless-shell", path="/usr/lib/chromium")
_POLL_S = 0.08  # each check passes through three processes
_TABS_MAX = 400
_DOUBLE_TAP_S = 0.5  # Chromium counts a tap that follows a nearby one sooner as a double tap
_KEYS = {
    "Backspace": "\ue003", "Tab": "\ue004", "Enter": "\ue007", "Control": "\ue009", "Space": " ",
    "Home": "\ue011", "ArrowLeft": "\ue012", "ArrowDown": "\ue015",
}  # fmt: skip
_PICKER_KEYS = {"time": "%I%M%p", "date": "%m%d%Y", "datetime-local": "%m%d00%Y%I%M%p"}  # in en-US
_CLICKS = 5  # attempts, because an element can be replaced between being found and clicked
_ELEMENT = "element-6066-11e4-a52e-4f735466cecf"  # the key of element references in the protocol
_PHONE = {"width": 390, "height": 844, "pixelRatio": 2.0}
_FIND = """
    const [selector, text] = arguments;
    return [...document.querySelectorAll(selector)].find((each) =>
        each.checkVisibility() && each.innerText.includes(text)) ?? null;"""
_ARGUMENTS = (
    "--headless=new",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--disable-gpu",
    "--hide-scrollbars",
    "--disable-dev-shm-usage",
    "--no-first-run",
    # Or each page that a test opens starts a process.
    "--disable-site-isolation-trials",
    "--disable-features=BackForwardCache,ProactivelySwapBrowsingInstance,SpareRendererForSitePerProcess",
)


class StaleError(RuntimeError):
    """An element is no longer on the page."""


class Page:
    """One browser window."""

    def __init__(self, http: "httpx.Client", session: str) -> None:
        self._http = http
        self._session = f"/session/{session}"

    def open(self, address: str) -> None:
        """Open a URL."""
        self._ask("url", url=address)

    def resize(self, width: int, height: int) -> None:
        """Set the size of the window."""
        self._ask("window/rect", width=width, height=height)

    def emulate(self, width: int, height: int, scale: float = 1) -> None:
        """Set the exact size of the visible part, and the pixels of a screenshot per CSS pixel."""
        size = {"width": width, "height": height, "deviceScaleFactor": scale, "mobile": False}
        self._tell("Emulation.setDeviceMetricsOverride", **size)

    def run(self, script: str, *arguments: Any) -> Any:
        """Run a script in the page and return its result."""
        return self._ask("execute/sync", script=script, args=arguments)

    def run_with_module(self, name: str, body: str, *arguments: Any) -> Any:
        """Like `run`, with a script of the console as `module`."""
        url = f'document.querySelector("script").src.replace("main.js", "{name}")'
        return self.run(f"return import({url}).then((module) => {{ {body} }});", *arguments)

    def evaluate(self, source: str) -> None:
        """Run a script regardless of the content security policy of the page."""
        self._tell("Runtime.evaluate", expression=source)

    def picture(self, path: Path) -> None:
        """Write a screenshot of the visible part as PNG."""
        found = self._http.get(f"{self._session}/screenshot").json()["value"]
        path.write_bytes(base64.b64decode(found))

    def whole_picture(self, path: Path) -> None:
        """Write a screenshot of the whole page as PNG."""
        height = self.run("return document.documentElement.scrollHeight")
        width = self.run("return document.documentElement.clientWidth")
        clip = {"x": 0, "y": 0, "width": width, "height": height, "scale": 1}
        found = self._tell("Page.captureScreenshot", captureBeyondViewport=True, clip=clip)
        path.write_bytes(base64.b64decode(found["data"]))

    def prefer(self, scheme: str) -> None:
        """Set the preferred colour scheme, "light" or "dark"."""
        feature = {"name": "prefers-color-scheme", "value": scheme}
        self._tell("Emulation.setEmulatedMedia", features=[feature])

    def set_headers(self, headers: dict[str, str]) -> None:
        """Add these headers to all further requests, as a proxy would."""
        self._tell("Network.enable")
        self._tell("Network.setExtraHTTPHeaders", headers=headers)

    def heap_mb(self) -> float:
        """Return what the page's scripts keep in memory, after a collection of garbage."""
        self._tell("HeapProfiler.collectGarbage")
        return float(self._tell("Runtime.getHeapUsage")["usedSize"]) / 1024**2

    def cpu_ms(self) -> float:
        """Return the CPU time of the page's main thread. Only differences are meaningful."""
        self._tell("Performance.enable")
        metrics = self._tell("Performance.getMetrics")["metrics"]
        return 1000 * float(next(row["value"] for row in metrics if row["name"] == "ThreadTime"))

    def complaints(self) -> list[str]:
        """Return the errors that the browser has logged since the last call."""
        told = self._ask("se/log", type="browser")
        return [each["message"] for each in told if each["level"] == "SEVERE"]

    def shows(self, selector: str, text: str = "") -> bool:
        """Whether the page now has a visible element for a selector that contains a text."""
        return self.run(_FIND, selector, text) is not None

    def wait_for(self, selector: str, text: str = "") -> Any:
        """Return the first element that `shows` would find."""

        def explain() -> str:
            seen = self.run("return document.body.innerText")
            return f"no {selector} with {text!r} in:\n{seen}"

        return until(lambda: self.run(_FIND, selector, text), explain, pause_s=_POLL_S)

    def click(self, selector: str, text: str = "") -> None:
        """Wait for an element and click it."""
        for _ in range(_CLICKS):
            element = self.wait_for(selector, text)
            with contextlib.suppress(StaleError):  # it was replaced
                self.run("arguments[0].scrollIntoView({block: 'center'})", element)
                self._ask(f"element/{element[_ELEMENT]}/click")
                return
        raise TimeoutError(f"{selector} with {text!r} is replaced all the time")

    def press_mouse(self, x: float, y: float, count: int = 1) -> None:
        """Click at a place of the visible part; `count` is 2 for the second of a double click."""
        for kind in ("mouseMoved", "mousePressed", "mouseReleased"):
            button = {} if kind == "mouseMoved" else {"button": "left", "clickCount": count}
            self._tell("Input.dispatchMouseEvent", type=kind, x=x, y=y, **button)

    def centre(self, selector: str, text: str = "") -> list[float]:
        """Wait for an element, and return the place of its centre."""
        script = (
            "const r = arguments[0].getBoundingClientRect(); return [r.x, r.y, r.width, r.height]"
        )
        x, y, width, height = self.run(script, self.wait_for(selector, text))
        return [x + width / 2, y + height / 2]

    def until(self, condition: str) -> None:
        """Wait until an expression is true in the page."""
        until(lambda: self.run(f"return Boolean({condition})"), condition, pause_s=_POLL_S)

    def confirm(self, selector: str, text: str) -> None:
        """Press a button, agree to its question, and wait for the dialog to close."""
        self.click(selector, text)
        dialog = self.wait_for("dialog")
        self.click("dialog button", text)
        # Until then, its plan shows the same texts as the changed page will.
        until(lambda: self.run(_FIND, "dialog", "") != dialog, "the dialog stays", pause_s=_POLL_S)

    def type(self, selector: str, text: str) -> None:
        """Replace the text of a field."""
        element = self.wait_for(selector)[_ELEMENT]
        self._ask(f"element/{element}/clear")
        self._ask(f"element/{element}/value", text=text)

    def press(self, key: str) -> None:
        """Press a key of `_KEYS`, or type a text, wherever the focus is."""
        keys = _KEYS.get(key, key.replace("\n", _KEYS["Enter"]))
        self._strike([(kind, each) for each in keys for kind in ("keyDown", "keyUp")])

    def tab_to(self, selector: str, text: str = "") -> None:
        """Wait for an element, and press Tab until it has the focus."""
        for _ in range(_TABS_MAX):
            if self.wait_for(selector, text) == self.run("return document.activeElement"):
                return
            self.press("Tab")
        raise TimeoutError(f"Tab does not reach {selector} with {text!r}")

    def choose(self, selector: str, value: str) -> None:
        """Set the value of a field, with the events that a user would cause."""
        script = """
            const [field, value] = arguments;
            field.value = value;
            field.dispatchEvent(new Event("input", {bubbles: true}));
            field.dispatchEvent(new Event("change", {bubbles: true}));"""
        self.run(script, self.wait_for(selector), value)

    def _strike(self, strokes: list[tuple[str, str]]) -> None:
        actions = [{"type": kind, "value": value} for kind, value in strokes]
        self._ask("actions", actions=[{"type": "key", "id": "keyboard", "actions": actions}])

    def _tell(self, command: str, **parameters: Any) -> Any:
        """Send a command of the Chrome DevTools Protocol."""
        return self._ask("goog/cdp/execute", cmd=command, params=parameters)

    def _ask(self, what: str, **body: Any) -> Any:
        reply = self._http.post(f"{self._session}/{what}", json=body).json()["value"]
        if isinstance(reply, dict) and "error" in reply:
            kind = StaleError if reply["error"] == "stale element reference" else RuntimeError
            raise kind(f"{reply['error']}: {reply['message'][:500]}")
        return reply


class TouchPage(Page):
    """The window of a phone, whose user never taps twice by accident."""

    _last_tap_s = 0.0

    def click(self, selector: str, text: str = "") -> None:
        """Wait for an element and tap it. A dialog would ignore the second tap of a double tap."""
        until(lambda: monotonic() > self._last_tap_s + _DOUBLE_TAP_S, pause_s=_POLL_S)
        super().click(selector, text)
        self._last_tap_s = monotonic()


class KeyboardPage(Page):
    """A window whose user has no pointer."""

    def click(self, selector: str, text: str = "") -> None:
        """Go to an element with Tab, and press it."""
        self.tab_to(selector, text)
        self.press(
            "Space" if self.run("return document.activeElement.matches('input')") else "Enter"
        )

    def type(self, selector: str, text: str) -> None:
        """Go to a field with Tab, select its text, and type over it."""
        self.tab_to(selector)
        keys = (_KEYS["Control"], "a")
        self._strike([(kind, key) for kind in ("keyDown", "keyUp") for key in keys])
        self.press("Backspace")
        self.press(text)

    def choose(self, selector: str, value: str) -> None:
        """Choose an option with the arrow keys, or type a value."""
        field = self.wait_for(selector)
        if not self.run("return arguments[0].matches('select')", field):
            kind = self.run("return arguments[0].type", field)
            if kind in _PICKER_KEYS:
                self.tab_to(selector)
                parsed = (time if kind == "time" else datetime).fromisoformat(value)
                self.press(parsed.strftime(_PICKER_KEYS[kind]).removesuffix("M"))
            else:
                self.type(selector, value)
            return
        self.tab_to(selector)
        self.press("Home")
        for _ in range(self.run("return arguments[0].length", field)):
            if self.run("return document.activeElement.value") == value:
                return
            self.press("ArrowDown")
        raise TimeoutError(f"the arrow keys do not reach {value!r} in {selector}")


@contextmanager
def chromium(folder: Path, *, phone: bool = False) -> Iterator[Page]:
    """Start a browser that only requests the pages it is told to; its files are in `folder`."""
    import httpx  # tests with a browser are skipped without it

    assert DRIVER is not None
    arguments = [*_ARGUMENTS, f"--user-data-dir={folder / 'chromium'}"]
    if os.getuid() == 0:
        arguments.append("--no-sandbox")
    options: dict[str, Any] = {"binary": _SHELL or BROWSER, "args": arguments}
    wanted = {
        "browserName": "chrome-headless-shell" if _SHELL else "chrome",
        "goog:chromeOptions": options,
        "goog:loggingPrefs": {"browser": "ALL"},
    }
    page_class = Page
    if phone:
        options["mobileEmulation"] = {"deviceMetrics": _PHONE}
        page_class = TouchPage
    if os.environ.get("KEYBOARD"):
        page_class = KeyboardPage
    driver = subprocess.Popen([DRIVER, "--port=0"], stdout=subprocess.PIPE, text=True)
    try:
        assert driver.stdout is not None
        port = next(
            found[1]
            for line in driver.stdout
            if (found := re.search(r"successfully on port (\d+)", line))
        )
        with httpx.Client(base_url=f"http://127.0.0.1:{port}", timeout=60, trust_env=False) as http:
            body = {"capabilities": {"alwaysMatch": wanted}}
            made = http.post("/session", json=body).json()["value"]
            assert "sessionId" in made, made
            try:
                yield page_class(http, made["sessionId"])
            finally:
                http.delete(f"/session/{made['sessionId']}")
    finally:
        driver.terminate()
        driver.wait(20)
        if driver.stdout is not None:
            driver.stdout.close()
