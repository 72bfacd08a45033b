"""Suggests what to write instead of an unknown key, an invalid value, or a duration that lacks its unit."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Iterator
from contextlib import suppress

from gossipd.config.daemon_settings import CHECK, HANDLER, HANDLER_SETTINGS, JOB, SERVICE, SERVICE_SETTINGS
from gossipd.config.handlers import REPEATED_TIMEOUT_S
from gossipd.config.schema import SETTINGS, TABLES, secret_keys
from gossipd.config.serf_json import SETTING_BY_SERF_KEY
from gossipd.config.source import did_you_mean
from gossipd.config.value_types import Durations, Seconds, Setting, ValueType, show_duration

MILLISECONDS_MIN = 100
"""A smaller number without a unit is not taken for milliseconds, unless the default is below a second."""
MILLISECONDS_FACTOR = 50
"""Neither is a number that is less than this many times the default."""
DAYS_MAX = 366
"""Up to this, an `expiry_warning` without a unit is taken for days, in which other programs count it."""
_COMMAND = "args cmd command exec script shell"
_SCHEDULE = "cron crontab calendar oncalendar at when"
_CAPITAL_M = re.compile(r"(?:^|[^\d.\shH])\s*[\d.]+\s*M(?![A-Za-z])")
"""Matches the unit M, which systemd reads as months, unless it follows hours as in 1H30M."""
_FOREIGN_KEYS = {
    SERVICE: {
        "url uri path endpoint https httpget httppath": "did you mean http?",
        f"{_COMMAND} test": "did you mean run?",
        "id service serviceid servicename": "did you mean name?",
        "containerport targetport": "did you mean port?",
        "period periodseconds": "did you mean interval?",
        "failurethreshold failuresbeforecritical unhealthythreshold retries": "did you mean fall?",
        "successthreshold successbeforepassing healthythreshold": "did you mean rise?",
        "osservice systemd": "did you mean unit?",
        "tlsskipverify insecure insecureskipverify": "to accept any certificate, write tls_verify = false",
        "ca cafile cacert": "did you mean tls_verify?",
        "scheme tls ssl tlsservername": 'write a whole URL, as in http = "https://shop.example/health"',
        "tcp tcpsocket": "without http and run, the check is a TCP connection to port",
        "host hostname ip": "did you mean address?",
        "check checks healthcheck livenessprobe readinessprobe startupprobe": (
            "write the keys of the check, such as http or run, directly under [[service]]"
        ),
        "method header headers httpheaders body grpc grpcusetls h2ping udp ttl": "for such a check, use run",
        "initialdelayseconds startperiod status": "a service is down until its check passes, so remove this key",
        "deregistercriticalserviceafter": "a service stays listed while it is down, so remove this key",
        "metadata annotations": "did you mean meta?",
        "expiry expires certexpiry certificate validdays": "did you mean expiry_warning?",
    },
    CHECK: {
        f"{_COMMAND} test program path plugin checkcommand commandline": "did you mean run?",
        "id checkid servicedescription": "did you mean name?",
        "every period cycles checkinterval": "did you mean interval?",
        f"schedule {_SCHEDULE}": 'a [[check]] has no schedule, but an interval such as "1h"',
        "retries attempts maxcheckattempts failuresbeforecritical failuresbeforewarning": "did you mean fall?",
        "retryinterval": "a failed check runs again after its interval, but within a minute, so remove this key",
        "rise successbeforepassing": "one good run ends the trouble, so remove this key",
        "uid": "did you mean user?",
        "http https url tcp port host address grpc tlsverify expirywarning service serviceid": (
            "a [[check]] only runs a command; to check a port or a URL, write a [[service]]"
        ),
        "warning warn critical crit threshold": "the command decides that, so write its thresholds into run",
        "unit pidfile process matching ttl": "for such a check, use run",
        "alert notify contacts contactgroups": 'a [[handler]] with on = ["trouble"] sends the alerts of all checks',
        "notes description": "write that as a comment, after #",
    },
    "api": {
        "port address addr host listen clientaddr": 'write the address and the port as in bind = "127.0.0.1:8500"',
        "enable enabled": "the table [api] itself starts the API, so remove this key",
    },
    HANDLER: {
        f"{_COMMAND} handler": "did you mean run?",
        "event events type": "did you mean on?",
        f"schedule {_SCHEDULE} timezone": (
            "for a script that runs at set times, write a [[job]] with name, schedule and run instead"
        ),
    },
    JOB: {
        "args cmd command exec script execstart": "did you mean run?",
        f"{_SCHEDULE} interval every": 'did you mean schedule? It is written as in crontab(5), such as "*/5 * * * *"',
        "tz crontz zone": "did you mean timezone?",
        "overdue": "a [[job]] is a trouble as soon as it misses a due time, so remove this key",
        "on": "a [[job]] runs on its schedule and for the user event with its name, so remove this key",
        "once": "a [[job]] always runs on one member, so remove this key; name says which jobs are the same",
        "unique": "a [[job]] always runs once for each due time, so remove this key",
        "signers queue after remind updates unsafenames": "only a [[handler]] can have this key",
        "persistent": "did you mean catch_up?",
        "retries retry attempts": "write retries into run, as in: backup || { sleep 60; backup; }",
        "delay randomdelay randomizeddelaysec jitter": "begin run with a delay, as in: sleep $(shuf -i 0-600 -n 1);",
        "enabled enable disabled paused": "to skip runs for a while, run: gossipctl jobs pause NAME --for 3h",
        "shell interpreter": "to choose the interpreter, begin run with a line such as #!/bin/bash",
    },
}
"""Keys that users bring from Consul, Kubernetes, Docker, Monit and Nagios, where the most similar key would mislead.

This has, by table, the advice for each group of keys. The keys are in lower case, without dashes and underscores.
"""


def suggest_key(section: str, key: str) -> str:
    """Return a suffix for the error about an unknown key that suggests a key of the same table."""
    word = key.lower().replace("_", "").replace("-", "")
    for keys, advice in _FOREIGN_KEYS.get(section, {}).items():
        if word in keys.split():
            return f"; {advice}"
    serf_section, _, equivalent = SETTING_BY_SERF_KEY.get(key, "").partition(".")
    return did_you_mean(equivalent if serf_section == section else key, TABLES[section])


def suggest_section(name: str) -> str:
    """Return a suffix for the error about an unknown name outside all tables that suggests what to write instead.

    A setting with this name is preferred, then gossipd's equivalent of a Serf key, and then the most similar section.
    """
    candidates = [f"{section}.{name}" for section, settings in SETTINGS.items() if name in settings]
    if name in SETTING_BY_SERF_KEY and not candidates:
        candidates = [SETTING_BY_SERF_KEY[name]]
    if candidates:
        return f"; did you mean {' or '.join(candidates)}?"
    return did_you_mean(name, TABLES)


def cause_suffix(value_type: ValueType, value: object) -> str:
    """Return a suffix for the error about an invalid `value` that names the cause, or "". It never quotes the value."""
    if isinstance(value_type, Seconds) and isinstance(value, str) and _CAPITAL_M.search(value):
        return "; M can mean minutes or months, so write min or month"
    for corrected, advice in _corrections(value):
        with suppress(ValueError):
            value_type.read(corrected)
            if corrected != "":
                return f"; {advice}"
    defect = value_type.defect(value)
    return f"; {defect}" if defect else ""


def swallowed_secret(key: str, value: object) -> str:
    """Return the name of a secret setting whose line stands inside a multi-line string in `value`, or "".

    Misplaced quotes cause that. Any error, log line or packet with such a value would reveal the secret.
    """
    for item in value if isinstance(value, list) else [value]:
        if isinstance(item, str) and "\n" in item and not _is_free_text(key, item):
            secrets = "|".join(secret_keys())
            if match := re.search(rf"""\n[ \t]*(?:\w+\.)?({secrets})[ \t]*=[ \t]*["']""", item):
                return match[1]
    return ""


def _is_free_text(key: str, text: str) -> bool:
    """Return True for a script or a label, which may contain any line. So may the values in tags and meta."""
    return key in ("run", "labels") or (key == "seeds" and text.startswith("exec:"))


def value_warning(setting: Setting, value: object, *, is_json: bool = False) -> str:
    """Return a warning if a valid value in TOML or JSON probably means something other than intended, or else ""."""
    items = value.values() if isinstance(value, dict) else value if isinstance(value, list) else [value]
    if any(isinstance(item, str) and "\b" in item for item in items):
        remedy = "double it" if is_json else "use single quotes"
        return rf"\b in double quotes is a backspace; to keep the backslash, {remedy}"
    if setting is SERVICE_SETTINGS["expiry_warning"] and isinstance(value, int | float) and 0 < value <= DAYS_MAX:
        return f'{value:g} means {value:g} seconds; write "{value:g}d" for days'
    return milliseconds_warning(setting, value)


def milliseconds_warning(setting: Setting, value: object) -> str:
    """Return a warning if a valid duration is a bare number that was probably meant as milliseconds, or else ""."""
    if isinstance(setting.value_type, Durations) and isinstance(value, list):
        return next(filter(None, (_milliseconds_warning(item, max(setting.default)) for item in value)), "")
    if isinstance(setting.value_type, Seconds) and isinstance(value, int | float):
        with suppress(ValueError):
            setting.value_type.read(value / 1000)
            has_two_defaults = setting is HANDLER_SETTINGS["timeout"]
            return _milliseconds_warning(value, REPEATED_TIMEOUT_S if has_two_defaults else setting.default)
    return ""


def _milliseconds_warning(number: object, default_s: float) -> str:
    if not isinstance(number, int | float) or number < MILLISECONDS_FACTOR * default_s:
        return ""
    is_whole_minutes = number % 60 == 0 and number % 500 != 0  # 300 and 3600 are seconds, but 1500 and 3000 are not.
    if not 0 < default_s < 1 and (number < MILLISECONDS_MIN or is_whole_minutes):
        return ""
    text = f"{number:.12g}"
    return f'{text} means {text} seconds; write "{text}ms" for milliseconds, or "{show_duration(number)}" to keep it'


def _corrections(value: object) -> Iterator[tuple[object, str]]:
    """Yield each value that the user may have meant, with the edit that leads to it."""
    if isinstance(value, str):
        if re.fullmatch(r"(?a)true|false|(0|[1-9]\d{0,18})(\.\d+)?", value.strip()):
            yield tomllib.loads(f"value = {value.strip()}")["value"], "remove the quotes"
        yield value.strip(), "remove the whitespace around it"
        yield value.lstrip("."), "remove the leading dot"
        yield value.rstrip("."), "remove the trailing dot"
        yield value.lower(), "write it in lower case"
        yield value.replace("_", "-"), "write - instead of _"
        yield [value], "put square brackets around it"
    elif isinstance(value, list) and len(value) == 1:
        yield value[0], "remove the square brackets"
    elif isinstance(value, float) and value.is_integer():
        yield int(value), "write it without a decimal point"
    elif isinstance(value, int) and not isinstance(value, bool) and value.bit_length() <= 64:
        yield str(value), "put quotes around it"
