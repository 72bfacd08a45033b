"""Lists of instances, and the shorter forms of tags that do not fit."""

from bisect import bisect_left
from random import Random

import pytest

from gossipd.core.serf.tags import (
    decode_instance_tags,
    decode_services,
    decode_tags,
    encode_map,
    encode_tags,
    has_full_drain,
    hidden_services,
    require_room,
    sent_tags,
    validate_change,
)
from gossipd.daemon.handlers.service.server import CHECKS_MAX
from gossipd.errors import CommandError
from gossipd.model.members.tag_size import TAGS_BYTES_MAX, encoded_size
from gossipd.model.services.packing import PACKED_TAG, restored
from gossipd.model.services.tags import announced_instances, published_tags, value_for, with_reason
from tests.support.service_tags import draw_drains, draw_instances, draw_services

SEEDS = range(1, 61)


def lacks_room(tags, managed):
    try:
        require_room(tags, managed, 5)
    except CommandError:
        return True
    return False


def largest_filler(is_too_large):
    """Return the longest tag that is not too large, or None."""
    length = bisect_left(range(TAGS_BYTES_MAX), True, key=lambda length: is_too_large({"x": "x" * length})) - 1
    return {"x": "x" * length} if length >= 0 else None


def test_a_list_is_read_back_and_its_summary_gives_no_wrong_port():
    for seed in range(1, 501):
        instances = draw_instances(Random(seed), "web")
        value = value_for(instances)
        assert [one[:5] for one in announced_instances({"service:web": value})] == [one[:5] for one in instances]
        port, state, *_ = *value.split(":"), ""
        up = [one for one in instances if not one.reason]
        assert int(port) in ([one.port for one in up or instances if not one.host] or [0]) and bool(up) != bool(state)


@pytest.mark.parametrize("value", ["80:down:error:503", "80:::81,82", "80:::80,80", "80:::80,81@host", "80:::80,0"])
def test_a_fourth_field_that_is_no_matching_list_is_ignored(value):
    assert [(one.id, one.port) for one in announced_instances({"service:web": value})] == [("web", 80)]


@pytest.mark.parametrize("is_managed", [True, False])
def test_a_full_member_can_announce_every_state_and_drain(is_managed):
    packed = 0
    for rng in map(Random, SEEDS):
        names, services = draw_services(rng, rng.choice((1, 2, 8)), is_plain=not is_managed)
        tags, managed = ({}, services) if is_managed else (services, {})
        if filler := largest_filler(lambda filler, tags=tags, managed=managed: lacks_room(tags | filler, managed)):
            tags = tags | filler | draw_drains(rng, names)
            assert not lacks_room(tags, managed)
            meta = encode_tags(sent_tags(tags, managed), 5)
            plain = encode_map(published_tags(tags, managed))
            for read in (decode_tags, decode_services, decode_instance_tags, has_full_drain):
                assert read(meta) == read(plain)
            packed += PACKED_TAG.encode() in meta
    assert packed > len(SEEDS) / 4


def test_plain_tags_that_fit_stay_visible_to_serf_during_any_drain():
    for rng in map(Random, SEEDS):
        names, managed = draw_services(rng, rng.choice((1, 2, 5)), is_plain=True)
        longest = with_reason(managed, "x" * 8)
        tags = largest_filler(lambda filler, longest=longest: encoded_size(longest | filler) > TAGS_BYTES_MAX)
        assert sent_tags(tags, managed) == tags | managed
        tags |= draw_drains(rng, names)
        assert announced_instances(sent_tags(tags, managed)) == announced_instances(tags | managed)


def test_the_packed_form_does_not_change():
    assert restored({"sv:": "web:AFAAA,AFEH8/canary,v2+db:FTgAC@fd00::9+ssh:ABYTv+new:AFD__"}) == {
        "service:web": "80:::80,81/http-503",
        "tags:web": "canary,v2",
        "service:db": "0:drained::5432@fd00--9",
        "drain": "yes",
        "service:ssh": "22:down:refused",
        "service:new": "80:down:other",
    }


@pytest.mark.parametrize("value", ["", "text", "web:80", "Web:AFAAA", "web:AFAAA+"])
def test_another_value_under_the_packed_key_is_an_ordinary_tag(value):
    assert restored({PACKED_TAG: value}) == {PACKED_TAG: value}


def test_the_handler_service_can_run_a_check_for_every_instance():
    ports = ",".join(map(str, range(1, CHECKS_MAX + 2)))
    assert lacks_room({}, {"service:a": f"1:::{ports}"})


def test_the_drains_of_removed_services_take_no_room():
    drains = {f"drain:backup{number:02}": "yes" for number in range(25)}
    assert sent_tags(drains | {"x": "x" * 100}, {}) == {"x": "x" * 100}


def test_failures_in_lists_hide_no_plain_service_and_only_those_of_which_there_was_a_warning():
    managed = {f"service:backup{number:02}": "8080:::8080,8081/refused" for number in range(14)} | {
        "service:db": "5432"
    }
    hidden = {key.removeprefix("service:") for key in managed.keys() - sent_tags({}, managed).keys()}
    assert hidden and hidden <= set(hidden_services({}, with_reason(managed, ""))) - {"db"}


@pytest.mark.parametrize(
    "new", [{"sv:": "a:AFAAA"}, {"service:a": "80:drained:+a"}, {"drain:a": "yes", "x": "x" * 500}]
)
def test_a_tag_is_refused_if_it_would_not_arrive_as_it_is(new):
    with pytest.raises(CommandError):
        validate_change({}, new, {})


def test_tags_that_fit_only_during_a_drain_are_accepted():
    tags = {"service:a": "80:down:planned maintenance until monday morning at nine", "drain": "yes", "x": "x" * 445}
    managed = {"service:web": "80"}
    validate_change({}, tags, managed)
    assert not lacks_room(tags, managed) and lacks_room(tags | {"x": "x" * 446}, managed)
