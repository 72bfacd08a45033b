"""Headless Chromium, driven through chromedriver by the WebDriver protocol."""

from __future__ import annotations

import json
import os
import re
import subprocess
import tempfile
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
REPLY_S = 60.0


class Browser:
    def __init__(self, width: int = 1200, height: int = 900) -> None:
        program, driver = need_program("chromium", "pages"), need_program("chromedriver", "pages")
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
        flags = [*FLAGS, f"--window-size={width},{height}", *["--no-sandbox"] * (os.geteuid() == 0)]
        self._session = self._ask(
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
        self._ask("DELETE", f"/session/{self._session}")
        self._driver.terminate()
        self._driver.wait(10)
        self._home.cleanup()

    def _ask(self, method: str, path: str, body: object = None) -> Any:
        connection = HTTPConnection("127.0.0.1", self._port, timeout=REPLY_S)
        connection.request(method, path, json.dumps(body or {}) if method == "POST" else None)
        value = json.loads(connection.getresponse().read())["value"]
        connection.close()
        assert not (isinstance(value, dict) and "error" in value), value
        return value

    def _do(self, command: str, **body: object) -> Any:
        return self._ask("POST", f"/session/{self._session}/{command}", body)

    def open(self, address: str) -> None:
        self._do("url", url=address)

    def run(self, script: str) -> Any:
        """What this JavaScript returns."""
        return self._do("execute/sync", script=script, args=[])

    def text(self) -> str:
        return str(self.run("return document.body.innerText"))

    def type(self, *keys: str) -> None:
        actions = [{"type": kind, "value": key} for key in keys for kind in ("keyDown", "keyUp")]
        self._do("actions", actions=[{"type": "key", "id": "keyboard", "actions": actions}])

    def complaints(self) -> list[str]:
        """What the console got since the last call."""
        return [entry["message"] for entry in self._do("se/log", type="browser")]

    def hosts(self) -> set[str]:
        """To which the page has sent requests since the last call."""
        sent = [json.loads(entry["message"])["message"] for entry in self._do("se/log", type="performance")]
        found = [one["params"]["request"]["url"] for one in sent if one["method"] == "Network.requestWillBeSent"]
        return {match[1] for url in found if (match := re.match(r"\w+://([^/:]+)", url))}

    def dark(self, on: bool) -> None:
        self._do(
            "goog/cdp/execute",
            cmd="Emulation.setEmulatedMedia",
            params={"features": [{"name": "prefers-color-scheme", "value": "dark" if on else "light"}]},
        )

    def picture(self, path: Path) -> None:
        from base64 import b64decode

        path.write_bytes(b64decode(self._ask("GET", f"/session/{self._session}/screenshot")))
