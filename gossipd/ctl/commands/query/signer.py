"""Signs a query with an SSH key, by running ssh-keygen. gossipd-handlers(7) describes what members check."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from contextlib import ExitStack
from hashlib import sha256
from time import time

from gossipd.client.blocking import Client
from gossipd.client.calls import BODY_BYTES_MAX
from gossipd.client.filters import anchored
from gossipd.ctl.cli.arguments import Arguments
from gossipd.ctl.commands.query.options import QueryOptions
from gossipd.ctl.commands.query.signing_key import SigningKey, cannot_sign, key_file_advice, select_key, sudo_advice
from gossipd.ctl.text.output import CommandFailed, Exit, warn
from gossipd.ctl.text.progress import Progress
from gossipd.model.statement import CLOCK_SKEW_S, NAMESPACE, VALID_MAX_S
from gossipd.text import to_text

VALID_S = 300
ATTEMPTS_MAX = 3  # how often a statement is signed if each one has aged too much at the prompt
NONCE_BYTES = 16
TOUCH_PROMPT = "Confirm user presence"  # ssh-keygen writes this to standard error, and other prompts to the terminal


class Signer:
    """Holds the signature of one command's query, and renews it when it is about to expire."""

    def __init__(self, client: Client, arguments: Arguments, options: QueryOptions, payload: bytes) -> None:
        """Select the key. Raises ClientError if the daemon cannot send signed queries, and CommandFailed."""
        require_signature_support(client)
        if shutil.which("ssh-keygen") is None:
            raise cannot_sign("ssh-keygen is not installed; it is in the package openssh-client (on Fedora, openssh)")
        self._key = select_key(arguments.text("key"))
        script_input = payload if not payload or payload.endswith(b"\n") else payload + b"\n"
        self._subject = {
            "query": arguments.words[0],
            "input_sha256": sha256(script_input).hexdigest(),
            "cluster": client.stats()["serf"].get("cluster", ""),
            "tags": {tag: anchored(expression) for tag, expression in options.tags.items()},
        }
        self._payload_bytes = len(payload)
        self._valid_s = VALID_MAX_S if options.batch else VALID_S
        # The time that must be left when the query is sent, because a member's clock may be ahead.
        self._margin_s = min(CLOCK_SKEW_S, self._valid_s // 2)
        self._expires = 0
        self.signature = b""

    def is_due(self) -> bool:
        """Return True if `sign` must be called before the query is sent."""
        return time() + self._margin_s >= self._expires

    def sign(self, nodes: list[str]) -> None:
        """Set `signature` to a new one for these members. It may prompt the user. Raises CommandFailed."""
        for _ in range(ATTEMPTS_MAX):
            signed = int(time())
            expires = signed + self._valid_s
            nonce = os.urandom(NONCE_BYTES).hex()
            fields = {**self._subject, "nodes": nodes, "signed": signed, "expires": expires, "nonce": nonce}
            statement = json.dumps(fields).encode()
            self.signature = statement + b"\n" + _run_ssh_keygen(self._key, statement)
            self._expires = expires
            self._check_size()
            if not self.is_due():
                return
            with Progress(None):
                warn("the signature has expired, or nearly so, while it was being made")
        raise cannot_sign(f"each of {ATTEMPTS_MAX} attempts took too long")

    def _check_size(self) -> None:
        if self._payload_bytes + len(self.signature) > BODY_BYTES_MAX:
            raise CommandFailed(
                Exit.ERROR,
                f"the payload ({self._payload_bytes} bytes) and its signature ({len(self.signature)} bytes) together "
                f"exceed the limit of {BODY_BYTES_MAX} bytes",
            )


def require_signature_support(client: Client) -> None:
    """Raise ClientError if the daemon is Serf's agent or an earlier gossipd, which would drop the signature."""
    client.outputs([])


def _run_ssh_keygen(key: SigningKey, statement: bytes) -> bytes:
    """Return the armored signature of `statement`. Raises CommandFailed."""
    with ExitStack() as stack:
        # An agent prompts elsewhere, if at all. For a key file, ssh-keygen needs the line for its own prompts.
        stack.enter_context(Progress(_describe_agent_wait if key.public else None))
        public = [_memory_file(key.public, stack)] if key.public else []
        path = f"/dev/fd/{public[0]}" if public else key.name
        try:
            process = subprocess.Popen(
                ["ssh-keygen", "-q", "-Y", "sign", "-n", NAMESPACE, "-f", path],
                stdin=_memory_file(statement, stack),
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                pass_fds=public,
                env=_environment(key),
            )
        except OSError as error:
            raise cannot_sign(f"ssh-keygen: {error.strerror}") from None
        stack.enter_context(process)
        stack.callback(process.terminate)  # after Ctrl-C or SIGTERM; unlike SIGKILL, this lets it restore the echo
        assert process.stdout is not None and process.stderr is not None
        complaints = []
        for line in map(to_text, process.stderr):
            if line.startswith(TOUCH_PROMPT):
                warn(line)
            elif line.strip():
                complaints.append(line.strip().replace(path, key.name))
        signature = process.stdout.read()
        status = process.wait()
    if status or not signature:
        why = "; ".join(complaints) or f"it exited with status {status}"
        advice = ("" if key.public else key_file_advice(key.name)) or sudo_advice()
        if not advice and "passphrase" in why and not _has_terminal():
            advice = "without a terminal for the passphrase, add the key to an ssh-agent"
        raise cannot_sign(f"ssh-keygen failed with {key.name}: {why}" + (f"; {advice}" if advice else ""))
    return signature


def _describe_agent_wait() -> str:
    return "waiting for the ssh-agent to sign; it may need a touch or a confirmation"


def _memory_file(content: bytes, stack: ExitStack) -> int:
    """Return the descriptor of a file in memory, which works even if the disks are full. `stack` closes it."""
    file = stack.enter_context(open(os.memfd_create("gossipctl"), "w+b"))
    file.write(content)
    file.seek(0)
    return file.fileno()


def _environment(key: SigningKey) -> dict[str, str]:
    """Return the environment for ssh-keygen."""
    environment = dict(os.environ)
    if not key.may_use_agent:
        environment.pop("SSH_AUTH_SOCK", None)
    if _has_terminal():
        # As its standard input is the statement, ssh-keygen would otherwise prefer a dialog wherever DISPLAY is set.
        environment.setdefault("SSH_ASKPASS_REQUIRE", "never")
    return environment


def _has_terminal() -> bool:
    """Return True if this process has a controlling terminal, on which ssh-keygen can prompt."""
    try:
        os.close(os.open("/dev/tty", os.O_RDWR))
    except OSError:
        return False
    return True
