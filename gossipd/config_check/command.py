"""`gossipd --check`: examines the settings, and the files that they name, without starting the daemon."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from contextlib import suppress
from pwd import getpwnam

from gossipd.base.paths import SERVICE_SETTINGS, SERVICE_USER
from gossipd.config.flags import Arguments
from gossipd.config.handlers import Handler
from gossipd.config.keyring import credential_key
from gossipd.config.loader import config_files, load
from gossipd.config_check.signers import SignersCheck
from gossipd.config_check.templates import HandlerTemplates
from gossipd.daemon.settings.validation import resolve_permissions
from gossipd.daemon.settings.warnings import is_service_user, needs_warnings, read_settings
from gossipd.daemon.system.sandbox import PRIVILEGED_PORTS, lowest_port, port_warnings, sandbox_warnings
from gossipd.errors import ConfigError

SYSTEMD_RUNTIME_DIRECTORY = "/run/systemd/system"
"""This directory exists only if the machine was booted with systemd."""
CREDENTIAL_STORE = "/etc/credstore"
"""The directory from which systemd loads the service's unencrypted credentials."""


def run_check(arguments: Arguments) -> None:
    """Run `gossipd --check`: read the settings as the service would, and print the warnings and a summary.

    If the command line gives no files or settings, the service's own files are checked. When called by root, this
    permanently switches the process to the service's user. Raises ConfigError if the settings are invalid, or if a
    handler's template does not compile.
    """
    paths = arguments.paths
    if not (paths or arguments.flags.values or arguments.flags.handler_specs):
        paths = [SERVICE_SETTINGS]
    credential_error = check_credential()  # This needs root, so it comes before the switch of user.
    for_service = any(SERVICE_SETTINGS in (path, os.path.dirname(path)) for path in paths)
    templates = HandlerTemplates("/" if for_service else ".")
    handlers: Sequence[Handler] = ()
    with suppress(ConfigError):  # `read_settings` raises it again.
        # A handler that names its user may have a template that the service's user cannot read.
        handlers = load(paths, arguments.flags).handlers
        templates.check(handler for handler in handlers if handler.user)
    signers = SignersCheck(handlers, for_service)
    unmet = [*needs_warnings(handlers, only_with_user=True)]  # The service's user may be unable to examine these.
    become_service_user()
    if is_service_user():
        print(f"checking as the service's user, {SERVICE_USER}, which must be able to read the files", flush=True)
    config = read_settings(paths, arguments.flags)
    resolve_permissions(config)
    if credential_error and not (config.encryption.key or config.encryption.keyring_file):
        raise ConfigError(credential_error)
    files = [file for path in paths for file in config_files(path)]
    templates.check(handler for handler in config.handlers if not handler.user)
    warnings = [*config.notices, *templates.warnings, *signers.warnings]
    warnings += [warning for warning in unmet if warning not in warnings]
    if is_service_user() and SERVICE_SETTINGS in paths and os.path.isdir(SYSTEMD_RUNTIME_DIRECTORY):
        warnings += sandbox_warnings(config, files)
    warnings += port_warnings(config, lowest_port() if is_service_user() else PRIVILEGED_PORTS)
    for warning in warnings:
        print(f"gossipd: warning: {warning}", file=sys.stderr, flush=True)
    for text in (*templates.skipped, *signers.skipped):
        print(f"not checked: {text}", flush=True)
    if templates.errors:
        raise ConfigError("\n".join(templates.errors))
    compiled = f", {_count_of(len(templates.compiled), 'template')} compiled" if templates.compiled else ""
    print(f"{_count_of(len(files), 'settings file')} read{compiled}: no errors, {_count_of(len(warnings), 'warning')}")


def check_credential() -> str:
    """Return an error message if the key that systemd would pass to the service is invalid, and otherwise "".

    The result is always "" for users other than root, because they cannot read the credential.
    """
    try:
        credential_key(CREDENTIAL_STORE)
    except ConfigError as error:
        if os.getuid() == 0:
            return f"{CREDENTIAL_STORE}: {error}"
    return ""


def become_service_user() -> None:
    """Switch permanently to the service's user and groups, if this process runs as root and that user exists."""
    if os.getuid() != 0:
        return
    try:
        user = getpwnam(SERVICE_USER)
    except KeyError:
        return
    os.initgroups(SERVICE_USER, user.pw_gid)
    os.setgid(user.pw_gid)
    os.setuid(user.pw_uid)


def _count_of(number: int, noun: str) -> str:
    """Format a count with its noun, as in "no warnings", "1 warning" or "2 warnings"."""
    return f"1 {noun}" if number == 1 else f"{number or 'no'} {noun}s"
