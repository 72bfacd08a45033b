"""Runs scripts as children of this process."""

from __future__ import annotations

import os
import time
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from importlib import import_module
from typing import Protocol

from gossipd.base.text import to_text
from gossipd.config.handlers import Handler
from gossipd.core.guard import Guard
from gossipd.daemon.handlers.launch.environment import RPC_VARIABLE, SIGNER_VARIABLE, inheritable_variables
from gossipd.daemon.handlers.launch.launcher import Finish, Launcher, ReportResult
from gossipd.daemon.handlers.launch.process import OUTPUT_BYTES_MAX, RESULT_BYTES_MAX, ScriptProcess
from gossipd.daemon.handlers.launch.running_commands import RunningCommands
from gossipd.daemon.handlers.launch.user import HandlerError, User
from gossipd.daemon.handlers.signatures.claim import CannotVerify, Claim, Refused, missing_signature
from gossipd.daemon.system.threads import in_thread
from gossipd.model.advice import Advice
from gossipd.model.command_list import RunningCommand
from gossipd.model.exec_payload import is_list_request, listed_command, run_to_cancel
from gossipd.model.handlers import EXEC_QUERY
from gossipd.model.live_output import Piece, PieceRequest
from gossipd.model.statement import run_id_of


class SignatureVerifier(Protocol):
    """The methods of `verifier.Verifier`, whose module is imported only when a handler has `signers`."""

    def verify_setup(self, path: str) -> object: ...

    async def admit(
        self, handler: Handler, variables: Mapping[bytes, bytes], stdin: bytes, claim: Claim
    ) -> dict[bytes, bytes]: ...


class LocalLauncher(Launcher):
    """A launcher whose scripts share this process's sandbox and environment.

    The handler service uses it, and so does a daemon that runs without the service.
    """

    outlives_daemon = False

    def __init__(self, rpc_address: str = "", *, for_service: bool = False) -> None:
        """Scripts receive `rpc_address`, unless it is empty, as the address at which gossipctl reaches the daemon.

        In the handler service, signers count only in files that root alone can change, and scripts are not told of the
        state directory, which is the service's own.
        """
        self._for_service = for_service
        self._verifier: SignatureVerifier | None = None
        self._has_signed_handlers = False
        self._commands = RunningCommands()
        self._environment = inheritable_variables(os.environb)
        if for_service:
            self._environment.pop(b"STATE_DIRECTORY", None)
        if rpc_address:
            self._environment[RPC_VARIABLE] = os.fsencode(rpc_address)

    def validate(self, handler: Handler) -> None:
        """Raise HandlerError if this process cannot switch to the handler's user, or cannot verify its signatures."""
        if handler.user:
            User(handler.user).command_prefix()
        if handler.signers:
            self._has_signed_handlers = True
            if self._verifier:
                try:
                    self._verifier.verify_setup(handler.signers)
                except Refused as refusal:
                    raise HandlerError(refusal.reason) from None

    def review_signers(self) -> None:
        """Do nothing, because `validate` reads the file each time."""

    def unavailable_reason(self) -> Advice:
        """Return (), because this launcher depends on no other program."""
        return ()

    async def watch_availability(self) -> None:
        """Do nothing, because this launcher is always available."""

    async def accept_settings(self) -> None:
        """Load the verifier, if `validate` has seen a handler with `signers`."""
        if self._has_signed_handlers:
            with suppress(CannotVerify):  # The next signed query tries again.
                await self.load_verifier()

    async def load_verifier(self) -> SignatureVerifier:
        """Return the verifier, whose module is imported in a thread at the first call. Raises CannotVerify."""
        if self._verifier is None:
            try:
                module = await in_thread(import_module, "gossipd.daemon.handlers.signatures.verifier")
            except (ImportError, OSError) as error:
                raise CannotVerify(f"cannot load the code that verifies signatures: {error}") from None
            self._verifier = self._verifier or module.Verifier(trusts_only_root=self._for_service)
        return self._verifier

    async def start(
        self, handler: Handler, variables: Mapping[bytes, bytes], stdin: bytes, token: bytes = b""
    ) -> Finish:
        """Start the script as a child process, and return a function that waits for it. Raises HandlerError."""
        if handler.signers:
            raise missing_signature()
        return self._spawn(handler, variables, stdin, token).finish

    async def start_signed(
        self, handler: Handler, variables: Mapping[bytes, bytes], stdin: bytes, token: bytes, claim: Claim
    ) -> Finish:
        """Verify the signature, and start the script, or list or cancel commands. Raises Refused or HandlerError."""
        verifier = await self.load_verifier()
        admitted = await verifier.admit(handler, variables, stdin, claim)
        query_name = to_text(admitted.get(b"SERF_QUERY_NAME", b""))
        if run_id := run_to_cancel(query_name, stdin):
            return lambda timeout_s, on_near_timeout: self._commands.cancel(run_id, handler, admitted[SIGNER_VARIABLE])
        if is_list_request(query_name, stdin):
            return lambda timeout_s, on_near_timeout: self._commands.describe()
        spawn = partial(self._spawn, handler, admitted, stdin, token)
        if query_name == EXEC_QUERY and (own_id := run_id_of(claim.signature)):
            signer = to_text(admitted[SIGNER_VARIABLE])
            command = RunningCommand(own_id, signer, int(time.time()), listed_command(stdin))
            return self._commands.start(command, handler, spawn)
        return spawn().finish

    async def read_output(self, request: PieceRequest) -> Piece:
        return self._commands.read(request)

    def _spawn(self, handler: Handler, variables: Mapping[bytes, bytes], stdin: bytes, token: bytes) -> ScriptProcess:
        """Start the script without further checks. Raises HandlerError."""
        kept_bytes = RESULT_BYTES_MAX if token else OUTPUT_BYTES_MAX
        user = User(handler.user) if handler.user else None
        user_variables = user.variables if user else {}
        environment = {**self._environment, **user_variables, **variables}
        try:
            return ScriptProcess(
                handler.script, environment, stdin, user=user, kept_bytes=kept_bytes, keeps_jobs=handler.is_signed_exec
            )
        except (OSError, ValueError) as error:
            # Memory or descriptors have run out, or the environment is too large or contains a NUL.
            raise HandlerError(str(error)) from error

    async def discard_result(self, token: bytes) -> None:
        """Do nothing, because this launcher keeps no results."""

    async def resume_queries(self, report: ReportResult, guard: Guard) -> None:
        """Do nothing, because the scripts of a previous daemon ended with it."""
