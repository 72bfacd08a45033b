"""The URL of `gossipctl web` in a browser, as a link on another site and through a tunnel to another port."""

from __future__ import annotations

import select
import socket
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from socketserver import ThreadingTCPServer
from threading import Thread
from urllib.parse import urlsplit

from tests.support.browser import Browser
from tests.support.processes import GOSSIPCTL, ROOT, WAIT_S, die_with_parent, wait_until
from tests.unit.ctl.daemon import running_fake_daemon


@contextmanager
def listening(handle: Callable[[socket.socket], None]) -> Iterator[int]:
    """Call `handle` for each connection to a loopback port, and return that port."""

    def handler(connection, *_):
        with suppress(OSError):
            handle(connection)

    with ThreadingTCPServer(("127.0.0.1", 0), handler) as server:
        server.daemon_threads = True
        Thread(target=server.serve_forever, args=(0.05,)).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()


def forward(near: socket.socket, port: int) -> None:
    """Do what `ssh -L` does with a connection."""
    with socket.create_connection(("127.0.0.1", port)) as far:
        while ready := select.select([near, far], [], [], WAIT_S)[0]:
            if not (data := ready[0].recv(65536)):
                return
            (far if ready[0] is near else near).sendall(data)


def show_link(connection: socket.socket, url: str) -> None:
    connection.recv(65536)
    connection.sendall(f'HTTP/1.0 200 OK\r\nContent-Type: text/html\r\n\r\n<a href="{url}">chat</a>'.encode())


def test_a_link_on_another_site_opens_the_page_through_a_tunnel_and_leaves_no_key_behind(tmp_path):
    with running_fake_daemon(tmp_path / "rpc.sock") as daemon:
        argv = [*GOSSIPCTL, "web", f"--rpc-socket={daemon.path}"]
        with subprocess.Popen(argv, cwd=ROOT, text=True, stdout=subprocess.PIPE, preexec_fn=die_with_parent) as web:
            try:
                follow_link(web.stdout.readline().strip())
            finally:
                web.terminate()


def follow_link(printed: str) -> None:
    url = urlsplit(printed)
    with (
        listening(lambda connection: forward(connection, url.port)) as tunnel,
        listening(lambda connection: show_link(connection, f"http://localhost:{tunnel}/?{url.query}")) as chat,
        Browser() as browser,
    ):

        def shown() -> str:
            return browser.run("return `${location.href}: ${document.body?.innerText}`")

        browser.open(f"http://127.0.0.1:{chat}/")
        browser.type("\ue004", "\ue007")  # Tab and Enter
        wait_until(lambda: "alpha" in shown(), shown)
        assert url.query not in browser.run("return location.href + document.referrer + document.cookie")
        browser.reload()
        wait_until(lambda: "alpha" in shown(), shown)
        browser.back()
        wait_until(lambda: "chat" in shown(), shown)
