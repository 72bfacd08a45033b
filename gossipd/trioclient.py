"""An alias of `gossipd.client.trio`, kept for programs that import the client by this name."""

from gossipd.client.trio import *  # noqa: F403
