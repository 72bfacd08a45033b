"""The keys of a handler that the recipes for alerts use."""

import pytest

from gossipd.config.handlers import REMIND_MIN_S
from gossipd.config.loader import handlers_in
from gossipd.errors import ConfigError


@pytest.fixture
def handler_with(tmp_path):
    def read(line, on="trouble"):
        path = tmp_path / "alert.toml"
        path.write_text(f'[[handler]]\non = ["{on}"]\nrun = "true"\n{line}\n')
        return handlers_in(str(path))[0]

    return read


@pytest.mark.parametrize(("line", "seconds"), [("", 0), ('remind = "0s"', 0), ('remind = "10s"', REMIND_MIN_S)])
def test_reminders_are_off_unless_an_interval_is_set(handler_with, line, seconds):
    assert handler_with(line).remind_s == seconds


@pytest.mark.parametrize("value", [REMIND_MIN_S - 0.1, -60, "true", '"daily"'])
def test_a_short_or_malformed_interval_is_an_error(handler_with, value):
    with pytest.raises(ConfigError, match="remind: expected a duration of at least 10s"):
        handler_with(f"remind = {value}")


def test_only_a_trouble_handler_has_reminders(handler_with):
    with pytest.raises(ConfigError, match="remind: is only for"):
        handler_with('remind = "1h"', on="members")


@pytest.mark.parametrize("value", ['"curl"', '[""]', '["curl, jq"]', '["etc/webhook.url"]', "[1]"])
def test_needs_lists_only_names_and_absolute_paths(handler_with, value):
    with pytest.raises(ConfigError, match="needs: expected a list"):
        handler_with(f"needs = {value}")
