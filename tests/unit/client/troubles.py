"""Builds troubles and reports as a client gets them."""

from __future__ import annotations

from types import SimpleNamespace

from gossipd.client.blocking import Health, Trouble
from gossipd.client.operations.health import HealthReport
from gossipd.model.health.advice import advice_text, advise, command
from gossipd.model.health.troubles import SPLIT_ADVICE, SPLIT_REASON

NOW = 1.8e9
HOUR = 3600
RACK = range(175, 200)  # the members of `Cluster` with the tag rack=r7
OLD_CRASHES = {number * 25: (2 + number * 3) * HOUR for number in range(7)}
REASONS = {"crash": "gossipd is not running", "down": "its machine or its network is down"}


def trouble_record(cause, members=(), ago_s=0, reason="", advice=(), *, plural="", services=(), example=""):
    """Return a trouble as the daemon sends it. Its reason is by default the cause."""
    return {
        "Cause": cause,
        "Members": list(members),
        "Since": NOW - ago_s,
        "Reason": reason or cause,
        "Advice": advice_text(advice),
        "Services": list(services),
        "PluralReason": plural or reason or cause,
        "AdviceParts": [{"Text": part.text, "Command": part.is_command} for part in advice],
        "AdviceMember": example,
        "Planned": False,
        "PublicReason": "",
        "Place": "",
        "Job": "",
        "Unchecked": False,
        "Check": "",
        "CheckState": "",
        "Subjects": [],
        "State": "",
        "Starts": {},
    }


def check_trouble(name="disks", state="critical", text="/var 97% full", member="beta", ago_s=0):
    record = trouble_record("check", [member], ago_s, f"check {name} is {state}: {text}")
    return record | {"Check": name, "CheckState": state, "State": state}


def outages(count):
    """Return the troubles for `count` services that are down on web1. From the 32nd on, one trouble has them all."""
    names = [f"s{number}" for number in range(count)]
    chunks = [[name] for name in names[:31]] + [names[31:]]
    return [trouble_record("outage", ["web1"], 9, f"{chunk[0]} is down", services=chunk) for chunk in chunks if chunk]


def a_health(*records, failed=(), members=3, left=None, cluster=""):
    body = {"Cluster": cluster, "Node": "alpha", "Members": members, "Failed": list(failed), "Troubles": records}
    return Health(body | {"Left": left or {}, "Silences": [], "Secondhand": [], "Jobs": []})


def a_report(*records, members_needed=0, **health):
    return HealthReport(a_health(*records, **health), members_needed)


def host(number):
    return f"ip-10-0-{number // 25}-{number % 25 * 3}.eu-central-1.compute.internal"


class Cluster:
    """Members in racks of 25, and their troubles."""

    def __init__(self, count=300):
        self.members = {
            host(number): SimpleNamespace(
                name=host(number), status="alive", since=NOW - 99 * HOUR, tags={"rack": f"r{number // 25}"}
            )
            for number in range(count)
        }
        self.records = []

    def add(self, *arguments, **options):
        self.records.append(trouble_record(*arguments, **options))

    def fail(self, cause, ages):
        """Let the members with these numbers fail, with a trouble for each or, for a split, one for all."""
        for number, ago_s in ages.items():
            name = host(number)
            self.members[name].status = "failed"
            self.members[name].since = NOW - ago_s
            if cause != "split":
                advice = advise(f"on {name}, run:", command("systemctl start gossipd"))
                self.add(cause, [name], ago_s, REASONS[cause], advice, example=name)
        if cause == "split":
            self.add(cause, map(host, ages), max(ages.values()), SPLIT_REASON, SPLIT_ADVICE)

    @property
    def troubles(self):
        return [Trouble(record) for record in self.records]

    def report(self, left=None):
        members = list(self.members.values())
        failed = [member.name for member in members if member.status == "failed"]
        return HealthReport(a_health(*self.records, failed=failed, members=len(members), left=left), members=members)
