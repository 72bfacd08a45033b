"""An alias of `gossipd.client.trio`, kept because the manual of 0.4 shows it."""

from gossipd.client.trio import *  # noqa: F403
