"""Draws the tags of members with services, in all the forms that gossipd can announce."""

from gossipd.model.services.tags import Announcement, ServiceState, service_tags

HOSTS = ["", "", "", "", "10.0.0.1", "10.0.0.9", "fd00::9"]
REASONS = ["", "", "", "starting", "refused", "tls", "flapping", "http-503", "http-999", "exit-1", "exit-255"]


def draw_instances(rng, name, is_plain=False):
    count = 1 if is_plain else rng.choice((1, 1, 2, 4))
    hosts = [""] if is_plain else HOSTS
    return [
        Announcement(name, port, ServiceState.UP, "", rng.choice(hosts)).with_reason(rng.choice(REASONS))
        for port in rng.sample([1, 80, 443, 8080, 65535], count)
    ]


def draw_services(rng, count, is_plain=False):
    """Return the names and the tags of some services."""
    names = [f"{number}{'s' * rng.choice((0, 2, 7, 7, 30))}" for number in range(count)]
    tags = service_tags(one for name in names for one in draw_instances(rng, name, is_plain))
    return names, tags | {f"tags:{name}": "canary,v2" for name in names if rng.random() < 0.3}


def draw_drains(rng, names):
    share = rng.choice((0, 0.3, 1))
    return {key: "yes" for key in ["drain", *(f"drain:{name}" for name in names)] if rng.random() < share}
