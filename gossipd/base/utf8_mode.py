"""Keeps a locale such as Latin-1 from changing text on its way to and from the operating system.

Settings and the protocol are UTF-8, but Python converts paths, arguments and variables with the locale's encoding. Its
UTF-8 mode can be chosen only at start-up, so the program starts again. The environment, and therefore the locale of
scripts, stays the same.
"""

from __future__ import annotations

import os
import sys

_NAME_OPTION = "gossipd_process_name"  # This -X option marks the second start.


def enter_utf8_mode() -> None:
    """Replace this process with the same command in UTF-8 mode, unless it uses UTF-8 already."""
    if _NAME_OPTION in sys._xoptions:
        _restore_process_name()
    elif sys.getfilesystemencoding() != "utf-8":
        name = os.path.basename(sys.executable if sys.argv[0].endswith(".py") else sys.argv[0])
        os.execv(sys.executable, [sys.executable, "-Xutf8", f"-X{_NAME_OPTION}={name}", *sys.orig_argv[1:]])


def _restore_process_name() -> None:
    """Give the process the name that it had at the first start, by which pkill and pidof find it."""
    try:
        with open("/proc/self/comm", "w") as file:
            file.write(str(sys._xoptions[_NAME_OPTION]))
    except OSError:
        pass


def accept_utf8_arguments() -> None:
    """Enter UTF-8 mode if the arguments are valid UTF-8, as those from a handler's script are."""
    try:
        os.fsencode(" ".join(sys.argv)).decode()
    except UnicodeError:
        return  # They were typed in the locale's encoding.
    enter_utf8_mode()


def typed_text(value: str) -> str:
    """Return the text that an argument stands for if it is not UTF-8, but in the locale's encoding."""
    if _NAME_OPTION not in sys._xoptions or not any("\udc80" <= character <= "\udcff" for character in value):
        return value
    from locale import getencoding

    return os.fsencode(value).decode(getencoding(), "surrogateescape")
