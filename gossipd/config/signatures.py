"""The constants of signed queries, shared by gossipctl, which signs them, and by the members, which verify them.

gossipd-handlers(7) describes the format. This module imports nothing, so that gossipctl starts fast.
"""

from __future__ import annotations

NAMESPACE = "gossipd-query"
"""The namespace for `ssh-keygen -Y`. It keeps signatures that a key has made for git or for files from counting."""
EXEC_QUERY = "exec"
"""The name of the query that `gossipctl exec` sends."""
VALID_S = 300
"""gossipctl signs a query for this long, unless it runs in batches."""
VALID_MAX_S = 3600
"""A member refuses a statement that expires more than this long after it was signed."""
CLOCK_SKEW_S = 300
"""A member accepts a statement that was signed up to this far in the future, by its own clock."""
