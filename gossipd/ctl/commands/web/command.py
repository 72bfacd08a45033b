"""`gossipctl web`: shows the cluster on a web page, served on the loopback interface or written to a file."""

from __future__ import annotations

import os
import shlex
import signal
import sys
from contextlib import suppress
from pwd import getpwuid
from socket import gethostname
from time import monotonic, strftime, time

from gossipd.ctl.cli.arguments import Arguments, UsageError
from gossipd.ctl.commands.web.cluster import Cluster
from gossipd.ctl.commands.web.data import page_data
from gossipd.ctl.commands.web.feed import Feed
from gossipd.ctl.commands.web.history import History
from gossipd.ctl.commands.web.page import render_page
from gossipd.ctl.commands.web.saving import save
from gossipd.ctl.commands.web.server import HOST, Server
from gossipd.ctl.commands.web.sources import read_changes, read_daemon
from gossipd.ctl.since import future_warning, with_date
from gossipd.ctl.text.output import CommandFailed, Exit, warn
from gossipd.ctl.text.secrets import require_private_output

# Silence does not mean that the page is closed: the tunnel may not be up yet, and browsers freeze hidden tabs. The
# limit therefore only ends a server that has been forgotten.
IDLE_HOURS_MAX = 24
SSH_PORT = "22"
STOP_REASONS = {
    signal.SIGINT: "it was interrupted",
    signal.SIGHUP: "its terminal was closed (SIGHUP)",
    signal.SIGTERM: "it was terminated (SIGTERM)",
}


def run(arguments: Arguments) -> int:
    """Write the page to the --write file, or serve it until it is stopped, and return the exit status."""
    if arguments.flag("in_place") and not arguments.texts("write"):
        raise UsageError("option --in-place needs --write")
    if since := arguments.text("since"):
        arguments.values["since"] = with_date(since, time())  # the server may run past midnight
        if warning := future_warning(since, time()):
            warn(warning)
    # The server needs this too, so that a missing daemon or permission is reported on the terminal.
    history = History(Cluster(read_daemon(arguments)), read_changes(arguments))
    if paths := arguments.texts("write"):
        page = render_page(page_data(history, arguments.text("since"), live=False))
        for path in dict.fromkeys(paths):
            try:
                save(path, page.encode(), arguments.flag("in_place"))
            except BrokenPipeError:
                pass  # a reader such as `head` may stop early
            except OSError as error:
                raise CommandFailed(Exit.ERROR, f"cannot write {path}: {error.strerror}") from None
        return Exit.OK

    require_private_output()  # The URL contains the page's key.
    with Server(Feed(arguments, history)) as server:
        received = _serve(server)
    reason = STOP_REASONS[received] if received else f"no browser has asked for the page for {IDLE_HOURS_MAX} hours"
    warn(f"the server stopped at {strftime('%Y-%m-%d %H:%M:%S %Z')}, because {reason}")
    if received:
        signal.raise_signal(received)  # its usual effect sets the exit status
    return Exit.OK


def _serve(server: Server) -> signal.Signals | None:
    """Print the URL and handle requests. Return the signal that has stopped the server, or None if it was idle."""
    received: list[signal.Signals] = []
    handlers = {
        number: signal.signal(number, lambda number, _: received.append(signal.Signals(number)))
        for number in STOP_REASONS
        if signal.getsignal(number) != signal.SIG_IGN  # as under nohup
    }
    try:
        _announce(server)
        while not received and monotonic() < server.last_request_at + IDLE_HOURS_MAX * 3600:
            server.handle_request()
    finally:
        for number, handler in handlers.items():
            signal.signal(number, handler)
    return received[0] if received else None


def _announce(server: Server) -> None:
    """Print the URL on standard output, and how to reach it and when it ends on standard error."""
    port = server.server_port
    sys.stdout.write(f"http://{HOST}:{port}/?k={server.key}\n")
    sys.stdout.flush()
    tunnel = shlex.join(["ssh", "-L", f"{port}:{HOST}:{port}", "-N", *_ssh_destination()])
    warn("to open it on another machine, go there and run:", tunnel)
    warn(f"any local port will do: change the first {port}, and the URL to match")
    warn(f"serving until Ctrl-C, or for {IDLE_HOURS_MAX} hours after the last request")


def _ssh_destination() -> list[str]:
    """Return the arguments with which ssh logs in here, if possible in the way that this session did."""
    # The host's own name often does not resolve elsewhere. The fields are the client's address and port, and ours.
    connection = os.environ.get("SSH_CONNECTION", "").split()
    host, port = connection[2:] if len(connection) == 4 else (gethostname(), SSH_PORT)
    user = os.environ.get("SUDO_USER", "")
    with suppress(KeyError):  # in a container, the user may have no name
        user = user or getpwuid(os.getuid()).pw_name
    destination = f"{user}@{host}" if user else host
    return [destination] if port == SSH_PORT else ["-p", port, destination]
