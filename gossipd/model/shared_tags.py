"""An alias of health/shared_tags.py, which a running `gossipctl members --watch` of 0.2 imports after an upgrade."""

from gossipd.model.health.shared_tags import find_shared_tags

__all__ = ["find_shared_tags"]
