"""Counts operations, for tests of costs that must not depend on the machine."""

import gc
import sys


def lines_run(function, *arguments) -> int:
    """Call a function, and return how many lines of gossipd it has executed."""
    count = 0

    def trace(frame, event, argument):
        nonlocal count
        count += event == "line"
        return trace if frame.f_globals.get("__name__", "").startswith("gossipd.") else None

    gc.collect()  # The finalizers of earlier garbage would count if a collection began during the call.
    previous = sys.gettrace()
    sys.settrace(trace)
    try:
        function(*arguments)
    finally:
        sys.settrace(previous)
    return count
