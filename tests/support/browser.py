"""Headless Chromium, driven through chromedriver by the WebDriver protocol."""

from __future__ import annotations

import json
import os
import re
import subprocess
import tempfile
from base64 import b64decode
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from tests.support.processes import die_with_parent
from tests.support.require import need_program

FLAGS = [
    "--headless",
    "--hide-scrollbars",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--disable-dev-shm-usage",
]
# The deadline for one WebDriver request. The first one starts Chromium.
REPLY_S = 120.0
# WebDriver's codes for keys without a character.
TAB, ENTER, ESCAPE, PAGE_DOWN, END, HOME, DOWN = "\ue004", "\ue007", "\ue00c", "\ue00f", "\ue010", "\ue011", "\ue015"
_POINT_OF = """
const element = document.querySelector(arguments[0]);
element.scrollIntoView({block: "nearest"});
const {left, top, width, height} = element.getBoundingClientRect();
const point = [left + width / 2, top + height / 2];
if (!element.contains(document.elementFromPoint(...point))) throw Error(`${arguments[0]} is covered`);
return point;
"""


class Browser:
    """A browser window of the given size. The test is skipped if Chromium is not installed."""

    def __init__(self, width: int = 1200, height: int = 900, *options: str) -> None:
        program = need_program("chromium", "pages")
        driver = need_program("chromedriver", "pages")
        self._home = tempfile.TemporaryDirectory(prefix="browser-")
        self._driver = subprocess.Popen(
            [driver, "--port=0"],
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            text=True,
            preexec_fn=die_with_parent,
            env={**os.environ, "HOME": self._home.name},
        )
        assert self._driver.stdout is not None
        started = next(line for line in self._driver.stdout if "started successfully" in line)
        self._port = int(re.findall(r"\d+", started)[-1])
        flags = [*FLAGS, *options, f"--window-size={width},{height}"]
        if os.geteuid() == 0:
            flags.append("--no-sandbox")
        self._session = self._request(
            "POST",
            "/session",
            {
                "capabilities": {
                    "alwaysMatch": {
                        "goog:chromeOptions": {"binary": program, "args": flags},
                        "goog:loggingPrefs": {"browser": "ALL", "performance": "ALL"},
                    }
                }
            },
        )["sessionId"]

    def __enter__(self) -> Browser:
        return self

    def __exit__(self, *exception: object) -> None:
        self._request("DELETE", f"/session/{self._session}")
        self._driver.terminate()
        self._driver.wait(REPLY_S)
        self._home.cleanup()

    def _request(self, method: str, path: str, body: object = None) -> Any:
        """Send an HTTP request to chromedriver, and return the value in its reply."""
        connection = HTTPConnection("127.0.0.1", self._port, timeout=REPLY_S)
        connection.request(method, path, json.dumps(body or {}) if method == "POST" else None)
        value = json.loads(connection.getresponse().read())["value"]
        connection.close()
        assert not (isinstance(value, dict) and "error" in value), value
        return value

    def _command(self, command: str, **body: object) -> Any:
        """Run a WebDriver command in this browser's session."""
        return self._request("POST", f"/session/{self._session}/{command}", body)

    def open(self, address: str) -> None:
        self._command("url", url=address)

    def reload(self) -> None:
        self._command("refresh")

    def back(self) -> None:
        self._command("back")

    def run(self, script: str, *arguments: object) -> Any:
        """Run JavaScript in the page, where it has `arguments`, and return its result. A promise is awaited."""
        return self._command("execute/sync", script=script, args=arguments)

    def devtools(self, method: str, **parameters: object) -> Any:
        """Call a method of the Chrome DevTools Protocol."""
        return self._command("goog/cdp/execute", cmd=method, params=parameters)

    def resize(self, width: int, height: int) -> None:
        """Give the page exactly this size. A real window cannot be as narrow as a phone."""
        self.devtools(
            "Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=False
        )

    def click(self, selector: str) -> None:
        """Click on the first element that matches a CSS selector, with the mouse."""
        # WebDriver's own click would scroll the element to the window's edge, where a sticky header covers it.
        x, y = self.run(_POINT_OF, selector)
        for kind in ("mousePressed", "mouseReleased"):
            self.devtools("Input.dispatchMouseEvent", type=kind, x=x, y=y, button="left", clickCount=1)

    def text(self) -> str:
        return str(self.run("return document.body.innerText"))

    def type(self, *keys: str) -> None:
        """Press and release each key in turn."""
        actions = [{"type": kind, "value": key} for key in keys for kind in ("keyDown", "keyUp")]
        self._command("actions", actions=[{"type": "key", "id": "keyboard", "actions": actions}])

    def complaints(self) -> list[str]:
        """Return the console messages since the last call."""
        return [entry["message"] for entry in self._command("se/log", type="browser")]

    def hosts(self) -> set[str]:
        """Return the hosts to which the page has sent requests since the last call."""
        sent = [json.loads(entry["message"])["message"] for entry in self._command("se/log", type="performance")]
        urls = [event["params"]["request"]["url"] for event in sent if event["method"] == "Network.requestWillBeSent"]
        return {match[1] for url in urls if (match := re.match(r"\w+://([^/:]+)", url))}

    def dark(self, on: bool) -> None:
        """Make the browser prefer the dark color scheme, or the light one."""
        features = [{"name": "prefers-color-scheme", "value": "dark" if on else "light"}]
        self.devtools("Emulation.setEmulatedMedia", features=features)

    def time_zone(self, name: str) -> None:
        """Put the browser into a time zone, such as Europe/Berlin."""
        self.devtools("Emulation.setTimezoneOverride", timezoneId=name)

    def picture(self, path: Path) -> None:
        """Save a screenshot as a PNG file."""
        path.write_bytes(b64decode(self._request("GET", f"/session/{self._session}/screenshot")))
