"""`gossipctl web`: shows the cluster on a web page, served on the loopback interface or written to a file."""

from __future__ import annotations

import sys
from pathlib import Path
from socket import gethostname
from time import monotonic

from gossipd.ctl.arguments import Arguments
from gossipd.ctl.commands.web.data import fetch_data, read_changes
from gossipd.ctl.commands.web.document import render_page
from gossipd.ctl.commands.web.server import HOST, Server
from gossipd.ctl.output import Exit, warn

IDLE_TIMEOUT_S = 60.0  # after this long without a request, the page is taken to be closed and the server exits


def run(arguments: Arguments) -> int:
    """Write the page to the --write file, or serve it until it is closed, and return the exit status."""
    if path := arguments.text("write"):
        Path(path).write_text(
            render_page(fetch_data(arguments) | {"live": False, "changes": read_changes(arguments)}), "utf-8"
        )
        return Exit.OK
    # Fetch everything once, so that a missing daemon or permission is reported on the terminal.
    fetch_data(arguments)
    read_changes(arguments)
    server = Server(arguments)
    port = server.server_port
    sys.stdout.write(f"http://{HOST}:{port}/?k={server.key}\n")
    sys.stdout.flush()
    warn(f"to open it on another machine, first run there: ssh -L {port}:{HOST}:{port} {gethostname()}")
    while monotonic() < server.last_request_at + IDLE_TIMEOUT_S:
        server.handle_request()
    return Exit.OK
