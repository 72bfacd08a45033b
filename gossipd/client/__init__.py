"""Python clients for gossipd and for Serf's agent.

`gossipd.client.Client` is the blocking client, and `gossipd.client.trio.Client` is the same client for trio.
docs/python-client.md introduces both.
"""

from gossipd.client.blocking import *  # noqa: F403
