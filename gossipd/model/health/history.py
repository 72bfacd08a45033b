"""The kinds of journal entries that are no member events, and the reasons of members that are taken off the list.

The daemon writes them, and ctl/history.py reads them.
"""

STARTED = "started"
STOPPED = "stopped"
OUTAGE = "outage"
OUTAGE_OVER = "outage-over"
TROUBLE = "trouble"  # It also stands for a change of state.
TROUBLE_OVER = "trouble-over"
ALERT = "alert"
SILENCE = "silence"
SILENCE_OVER = "silence-over"
JOB = "job"
COMMAND = "command"
COMMAND_OVER = "command-over"  # The history adds its result to the line of the command.

SENTENCE_KINDS = (STARTED, STOPPED, OUTAGE, OUTAGE_OVER, ALERT, SILENCE, SILENCE_OVER, JOB, COMMAND)
"""The reason of such an entry says all, so it is shown without a list of members."""

FORGOTTEN = "forgotten on request"
MARKED_AS_LEFT = "marked as left on request, or on late news of its leave"
"""A leave intent does not say whether the member itself has sent it, or a `force-leave` or `forget` elsewhere."""
