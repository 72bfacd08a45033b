"""Keys and units that users bring from other programs."""

from __future__ import annotations

import pytest

from gossipd.config.loader import TomlFile, merge
from gossipd.errors import ConfigError

SERVICE = '[[service]]\nname = "web"\nport = 80\n'
HANDLER = '[[handler]]\non = ["trouble"]\nrun = "true"\n'


def read(text):
    return merge([TomlFile("a.toml", text)])


def test_a_bare_number_stays_seconds_and_the_warning_offers_both_readings():
    config = read(SERVICE + "timeout = 2000")
    assert config.services[0].timeout_s == 2000
    assert config.notices == (
        'a.toml:4: service.timeout: 2000 means 2000 seconds; write "2000ms" for milliseconds, or "2000s" to keep it',
    )


@pytest.mark.parametrize(
    ("start", "suspicious", "plausible"),
    [
        (SERVICE + "timeout", [100, 1500, 3000, 2000.0], [0, 99, 120, '"2000s"']),
        (SERVICE + "interval", [250, 60000], [300, 3600]),
        (HANDLER + "timeout", [3000, 30000], [2999, 7200, 86400]),
        (HANDLER + "remind", [3600000], [1000, 14400]),
        ("[swim]\ngossip_interval", [50, 300], [1, 5]),
        ("[swim]\neager_delays", [["0s", 10, 30]], [[0, 0.01, 1]]),
        ("[serf]\nreconnect_timeout", [86400000], [1000000]),
        ("[join]\nretry_max", [], [2000]),
    ],
)
def test_only_durations_that_look_like_milliseconds_get_a_warning(start, suspicious, plausible):
    assert [value for value in suspicious + plausible if read(f"{start} = {value}").notices] == suspicious


@pytest.mark.parametrize(
    ("text", "advice"),
    [
        (SERVICE + 'url = "/health"', "did you mean http?"),
        (SERVICE + 'httpGet.path = "/"', "did you mean http?"),
        (SERVICE + "timeoutSeconds = 3", "did you mean timeout?"),
        (SERVICE + "failure-threshold = 3", "did you mean fall?"),
        (SERVICE + "tls_skip_verify = true", "tls_verify = false"),
        (SERVICE + "[service.check]", "directly under [[service]]"),
        (SERVICE + 'usr = "a"', "did you mean user?"),
        (HANDLER + 'args = ["a"]', "did you mean run?"),
    ],
)
def test_a_key_of_another_program_leads_to_its_equivalent(text, advice):
    with pytest.raises(ConfigError) as caught:
        read(text)
    assert str(caught.value).endswith(advice)
