"""Command lines, settings, programs and stored state of earlier versions still work. See tests/vectors/earlier."""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import time
import tomllib
from contextlib import closing
from datetime import datetime
from http.client import HTTPConnection
from math import inf
from types import SimpleNamespace

import pytest

from gossipd.config.loader import load
from gossipd.config.schema import TABLES
from gossipd.core.serf.config import SerfConfig
from gossipd.ctl.main import main as gossipctl
from gossipd.daemon.handlers.jobs.keeper import JobKeeper, script_checksum
from gossipd.main import main as gossipd
from tests.support.jsondocs import SCHEMAS
from tests.support.memory import MemoryNetwork
from tests.support.processes import ROOT, wait_until
from tests.support.serf import replay
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.test_cluster import Daemon

EARLIER = ROOT / "tests/vectors/earlier"
FIRST_KEY, SECOND_KEY = "AAECAwQFBgcICQoLDA0ODw==", "EBESExQVFhcYGRobHB0eHw=="
AUTH_KEY = "secret"
# The end of each state's recording.
RECORDED_AT = {"0.2": 1798801098, "0.3": 1798954084, "0.4": 1799086504, "0.5": 1799409872, "0.6": 1799542397}


def exit_status(line: str) -> int:
    program, *words = shlex.split(line)
    try:
        return {"gossipctl": gossipctl, "gossipd": gossipd}[program](words)
    except SystemExit as end:
        return end.code
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0.0)  # it would have ended with the process


def test_command_lines_are_accepted(monkeypatch, tmp_path, capfd):
    monkeypatch.setenv("GOSSIPCTL_RPC", "/nonexistent/rpc.sock")
    monkeypatch.chdir(tmp_path)
    (tmp_path / "empty.json").write_text("{}")
    expected = (EARLIER / "commands.txt").read_text().splitlines()
    assert len(expected) > 100
    assert [f"{exit_status(line.partition(' ')[2])} {line.partition(' ')[2]}" for line in expected] == expected


@pytest.mark.parametrize("name", ["settings.toml", *(f"settings-{version}.toml" for version in RECORDED_AT)])
def test_settings_are_accepted(capfd, name):
    assert exit_status(f"gossipd --check --config {EARLIER}/{name}") == 0, capfd.readouterr().err


@pytest.mark.parametrize("version", RECORDED_AT)
def test_every_setting_keeps_its_value(version):
    path = EARLIER / f"settings-{version}.toml"
    config = load([str(path)])
    repeated = {"handler": config.handlers, "service": config.services, "check": config.checks}
    sections = tomllib.loads(path.read_text())
    for job in sections.pop("job", ()):  # It becomes a handler.
        [one] = [one for one in config.handlers if one.once == job["name"]]
        assert (one.schedule, one.script) == (f"{job['schedule']} {job['timezone']}", job["run"])
        assert (one.user, [*one.needs], f"{one.timeout_s / 3600:g}h") == (job["user"], job["needs"], job["timeout"])
        assert one.catch_up == job.get("catch_up", False)
    for section, content in sections.items():
        for index, table in enumerate(content if section in repeated else [content]):
            for key, written in table.items():
                setting = TABLES[section][key]
                if section in repeated:
                    value = getattr(repeated[section][index], setting.target or key)
                    value = dict(value) if key == "meta" else value
                    value = 0.0 if value == inf else value  # A timeout of "0s" is no limit.
                else:
                    value = config.value(section, key)
                assert tomllib.loads(f"{key} = {setting.value_type.show(value)}") == {key: written}


def test_json_documents_keep_their_keys_and_types():
    expected = json.loads((EARLIER / "json.json").read_text())
    found = {
        name: {key: SCHEMAS[name][key][0] for key in keys if key in SCHEMAS[name]} for name, keys in expected.items()
    }
    assert found == expected


def test_a_program_that_uses_the_clients_runs(lab):
    agent = lab.gossipd("web1", key=SECOND_KEY, settings={"rpc": {"auth_key": AUTH_KEY}})
    agent.start()
    done = subprocess.run(
        [sys.executable, EARLIER / "program", agent.socket, agent.rpc, AUTH_KEY],
        text=True,
        capture_output=True,
        env=os.environ | {"PYTHONPATH": str(ROOT)},
        timeout=60,
    )
    assert done.stdout == (EARLIER / "program.out").read_text(), done.stderr


@pytest.mark.parametrize(
    ("version", "tags", "keys"),
    [
        ("0.1.20261123160215", {"role": "web"}, [FIRST_KEY]),  # it stored no tags and keys without settings for them
        ("0.1.20261222230425", {"role": "web", "zone": "b", "note": "Zo\u00eb's"}, [FIRST_KEY, SECOND_KEY]),
    ],
)
def test_the_state_of_a_node_is_restored(lab, monkeypatch, version, tags, keys):
    state = lab.directory / "state"
    shutil.copytree(EARLIER / "state" / version, state)
    state.chmod(0o700)
    monkeypatch.setenv("STATE_DIRECTORY", str(state))
    agent = lab.gossipd("web1", key=FIRST_KEY, tags={"role": "web"})
    agent.start()
    with agent.client() as client:
        assert client.members()[0].tags == tags
        assert sorted(client.list_keys().keys) == keys
        assert int(client.stats()["serf"]["member_time"]) > 5, "older messages are known"
    assert "members=2 failed=1 clock=5 event_clock=1 query_clock=3" in agent.log_text()


WITH_TAGS = {"web2": ("failed", "web"), "db3": ("failed", "db")}


@pytest.mark.parametrize(
    ("number", "others"),
    [
        (2, WITH_TAGS),
        (3, {**WITH_TAGS, "off5": ("left", "off")}),
        (4, {**WITH_TAGS, "off5": ("left", "off"), "old4": ("left", "old")}),
    ],
)
def test_the_members_of_each_format_are_restored_and_stored_again(lab, monkeypatch, number, others):
    original = EARLIER / f"state/format-{number}"
    state = shutil.copytree(original, lab.directory / "state")
    state.chmod(0o700)
    monkeypatch.setenv("STATE_DIRECTORY", str(state))
    agent = lab.gossipd("web1", key=FIRST_KEY, tags={"role": "web"})
    agent.start()
    with agent.client() as client:
        members = {member.name: member for member in client.members(unlisted=True)}
        assert members.pop("web1").tags == {"role": "web", "zone": "b", "note": "Zo\u00eb's"}
        assert {member.name: (member.status, member.tags["role"]) for member in members.values()} == others
        assert sorted(client.list_keys().keys) == [FIRST_KEY, SECOND_KEY]
        assert list(client.failure_ages()) == ["db3"]
    agent.signal(signal.SIGTERM)
    agent.wait_for_exit()
    before, after = (replay((folder / "snapshot").read_bytes()) for folder in (original, state))
    assert (after.failed, after.left, after.stopped) == (before.failed, before.left, before.stopped)
    times = {name: pytest.approx(time.since, abs=1.0) for name, time in before.times.items()}
    assert {name: time.since for name, time in after.times.items()} == times


def test_a_member_of_which_only_the_address_is_stored_can_be_forgotten(lab):
    snapshot = shutil.copy(EARLIER / "state/format-2/snapshot", lab.directory)
    agent = lab.gossipd("web1", settings={"snapshot": {"path": snapshot}})
    agent.start()
    assert [agent.ctl("forget", "off5")[0] for _ in range(2)] == [0, 3]


def node_of(version, lab, monkeypatch, age_s=0, peers=()):
    """Start web1 on a version's state, as if it had stopped `age_s` ago. Return it and the snapshot that it found.

    The `peers` start first, because the recorded settings alert about a member as soon as web1 has missed it.
    """
    lab.start(*peers)
    state = shutil.copytree(EARLIER / "state" / version, lab.directory / "state")
    state.chmod(0o700)
    shift_s = int(time.time()) - age_s - RECORDED_AT[version]
    seconds = re.compile(rb"\b179[89]\d{6}(?=(\d{3})?\b)")  # Milliseconds may follow.
    for path in state.iterdir():
        path.write_bytes(seconds.sub(lambda match: b"%d" % (int(match[0]) + shift_s), path.read_bytes()))
        path.chmod(0o600)
    snapshot = replay((state / "snapshot").read_bytes())
    agent = lab.gossipd("web1", key=FIRST_KEY, tags={"role": "web"})
    agent.config.write_text((EARLIER / f"state/{version}.toml").read_text() + f'[api]\nbind = "{agent.host}"\n')
    with monkeypatch.context() as patch:
        patch.setenv("STATE_DIRECTORY", str(state))
        patch.setenv("OUTPUT", str(lab.directory))
        agent.start([peer.gossip for peer in peers])
    return agent, snapshot


def test_the_state_of_0_2_is_restored_and_stored_again(lab, monkeypatch):
    agent, before = node_of("0.2", lab, monkeypatch)
    with agent.client() as client:
        members = {member.name: member for member in client.members(unlisted=True)}
        assert members["web1"].tags == {"role": "web", "zone": "b", "note": "Zo\u00eb's"}
        assert sorted(members) == ["db3", "off5", "old4", "web1", "web2"]
        assert sorted(client.list_keys().keys) == [FIRST_KEY, SECOND_KEY]
        assert [(one.id, one.member or one.service, one.reason) for one in client.silences()] == [
            ("8c94aafa", "web2", "new disk"),
            ("9496e1ce", "web", "Zo\u00eb's upgrade"),
        ]
    agent.signal(signal.SIGTERM)
    agent.wait_for_exit()
    after = replay((lab.directory / "state/snapshot").read_bytes())
    for part in "cluster", "key_fingerprint", "failed", "left", "stopped", "stops", "tags":
        assert getattr(after, part) == getattr(before, part)
    assert (list(after.pruned), list(after.silences)) == (["gone6"], ["8c94aafa", "9496e1ce"])
    assert [event.payload for event, _ in after.events.unsent] == [b"v2"]
    assert not re.search(r"(?m)^\S+ (warning|error) .*(snapshot|state/)", agent.log_text())


@pytest.mark.slow
def test_the_state_of_0_2_opens_after_ten_years(lab, monkeypatch):
    agent, _ = node_of("0.2", lab, monkeypatch, age_s=3650 * 86400)
    with agent.client() as client:
        assert (client.members()[0].tags["zone"], len(client.list_keys().keys), client.silences()) == ("b", 2, [])
    assert not re.search(r"(?m)^\S+ (warning|error) .*(snapshot|state/)", agent.log_text())


@pytest.mark.slow
def test_the_waiting_event_the_open_alert_and_the_labels_of_0_2_take_effect(lab, monkeypatch):
    events, alerts = lab.directory / "events", lab.directory / "alerts"
    events.touch()
    alerts.touch()
    settings = {"network": {"cluster": "shop"}, "join": {"replay": True}}
    peer = lab.gossipd("db3", key=SECOND_KEY, settings=settings, options=["--event-handler", f"user=cat >>{events}"])
    agent, _ = node_of("0.2", lab, monkeypatch, peers=[peer])

    def instances():
        with closing(HTTPConnection(agent.host, 8500, timeout=30)) as connection:
            connection.request("GET", "/v1/catalog/service/web")
            response = connection.getresponse()
            return response.status == 200 and json.load(response)

    assert wait_until(events.read_text, "db3 receives the event") == "v2\n"
    [instance] = wait_until(instances, "the API lists web2, which is not running")
    assert (instance["ServiceTags"], instance["ServiceMeta"]) == (
        ["canary", "traefik.enable=true"],
        {"owner": "Zo\u00eb"},
    )
    alert = json.loads(wait_until(alerts.read_text, "the all-clear is sent"))
    assert (alert["id"], alert["state"]) == ("2eb2288789d3513e", "over")


@pytest.mark.slow
def test_the_waiting_run_the_failed_job_and_the_open_incident_of_0_3_take_effect(lab, monkeypatch):
    deploys, backups, alerts = (lab.directory / name for name in ("deploys", "backups", "alerts"))
    for path in deploys, backups, alerts:
        path.touch()
    settings = {"network": {"cluster": "shop"}}
    peers = [lab.gossipd(name, key=FIRST_KEY, settings=settings) for name in ("web2", "db3", "db4")]
    agent, before = node_of("0.3", lab, monkeypatch, peers=peers)
    assert {name: time.is_secondhand for name, time in before.times.items()} == {"db3": False, "db4": True}
    assert wait_until(deploys.read_text, "the waiting run starts") == "v2\n"
    assert "the job backup failed with status 3" in agent.ctl("status")[1]
    lost = "an earlier run for the event deploy has no result"
    wait_until(lambda: lost in agent.ctl("status")[1], "the success for v2 does not hide that v1 was cut short")
    with agent.client() as client:
        assert client.reset_failed("deploy") == ["deploy"]
        for date in b"2027-01-03", b"2027-01-04":
            client.send_event("backup", date, coalesce=False)
    assert wait_until(backups.read_text, "only the new date has a run") == "2027-01-04\n"
    wait_until(lambda: '"state": "over"' in alerts.read_text(), "the all-clear is sent", 120)
    assert {json.loads(line)["id"] for line in alerts.read_text().splitlines()} == {"d5f9396ba7bc5477"}


def test_the_jobs_the_missing_services_and_the_withheld_member_of_0_4_are_restored(lab, monkeypatch):
    agent, before = node_of("0.4", lab, monkeypatch)
    jobs = json.loads(agent.ctl("jobs", "--json")[1])["jobs"]
    assert [(job["name"], job["state"], job["overdue_s"], job["last_start"]["member"]) for job in jobs] == [
        ("backup", "succeeded", 26 * 3600, "web1"),
        ("report", "failed", None, "web2"),
    ]
    with agent.client() as client:  # The directory of the lists is gone, as after a boot.
        assert [(one.name, one.port, one.reason) for one in client.services() if one.member == "web1"] == [
            ("blog", 8081, "exited"),
            ("shop", 8080, "exited"),
        ]
    agent.signal(signal.SIGTERM)
    agent.wait_for_exit()
    after = replay((lab.directory / "state/snapshot").read_bytes())
    assert after.withheld == before.withheld == {"old9"}
    assert after.leave_incarnation == before.leave_incarnation == 5
    assert not re.search(r"(?m)^\S+ (warning|error) .*(snapshot|state/)", agent.log_text())


def test_the_job_the_failures_and_the_absent_members_of_0_5_are_restored(lab, monkeypatch):
    agent, before = node_of("0.5", lab, monkeypatch)
    assert {name: (time.is_lost, time.is_silent) for name, time in before.times.items()} == {
        "db3": (False, False),
        "db4": (True, False),
        "db5": (False, True),
    }
    [job] = json.loads(agent.ctl("jobs", "--json")[1])["jobs"]
    assert (job["name"], job["state"], job["last_success"]["member"]) == ("backup", "succeeded", "web1")
    troubles = {one["cause"]: one for one in json.loads(agent.ctl("status", "--json")[1])["troubles"]}
    ages_s = {cause: time.time() - datetime.fromisoformat(one["since"]).timestamp() for cause, one in troubles.items()}
    assert "/srv is full" in troubles["check"]["reason"] and ages_s["check"] > 420
    assert "deploy exited with status 3" in troubles["handler"]["reason"] and ages_s["handler"] > 40
    agent.signal(signal.SIGTERM)
    agent.wait_for_exit()
    after = replay((lab.directory / "state/snapshot").read_bytes())
    assert after.missing == before.missing != {} and after.times["db4"].is_lost
    sources = json.loads((lab.directory / "state/snapshot.sources").read_text())
    assert (sources["missing"], sources["files"]) == ({"shop": 8080}, {"shop": ["/nonexistent/shop.container"]})
    assert not re.search(r"(?m)^\S+ (warning|error) .*(snapshot|state/)", agent.log_text())


@pytest.mark.slow
def test_the_open_alert_about_a_check_of_0_5_gets_its_all_clear(lab, monkeypatch):
    alerts = lab.directory / "alerts"
    alerts.touch()
    (lab.directory / "repaired").touch()
    agent, _ = node_of("0.5", lab, monkeypatch)
    lab.gossipd("web2", key=FIRST_KEY, settings={"network": {"cluster": "shop"}}).start([agent.gossip])

    def sent():
        return {(alert["id"], alert["state"]) for alert in map(json.loads, alerts.read_text().splitlines())}

    wait_until(lambda: ("c19e70bf60c184f5", "over") in sent(), lambda: f"the all-clear is among {sent()}", 120)


def test_the_mdns_names_the_silence_of_a_check_and_the_repeated_run_of_0_5_are_read():
    state = replay((EARLIER / "state/mdns-0.5/snapshot").read_bytes())
    assert (state.mdns_names, state.named, state.warnings) == (("shop",), (("127.243.226.98", 7946),), [])
    assert [(one.check, one.reason) for one in state.silences.values()] == [("smart", "new disk")]
    assert [(run.event.name, run.event.attempt) for run in state.events.runs] == [("import", 1799409906813)]


def test_the_pause_the_outputs_and_the_failures_of_0_6_are_restored(lab, monkeypatch):
    agent, before = node_of("0.6", lab, monkeypatch, age_s=600)
    paused_at = before.silences["af4331de"].since
    # For each trouble, the seconds from its start to the pause, and a part of its reason or advice.
    expected = {
        "web1/handler/deploy#1": (7, "deploy one, deploy 'two words';"),
        "web1/handler/purge#1": (1, "purge cache;"),
        "web1/handler/member-join#1": (9, "status 4; members: web1, web2"),
        "web1/check/raid_state:4d4d9d2a": (8, f"RAID: md0 [{'U' * 200}] is degraded"),
        "/job/import": (7, "import one, import 'two words';"),
        "/job/db_backup": (7, "failed with status 3"),
    }

    def restored_troubles():
        found = {id: one for one in json.loads(agent.ctl("status", "--json")[1])["troubles"] for id in one["ids"]}
        return found.keys() >= {*expected, "web1/handler/notify"} and found

    troubles = wait_until(restored_troubles, "the troubles have their recorded IDs")
    for id, (earlier_s, text) in expected.items():
        since = datetime.fromisoformat(troubles[id]["since"]).timestamp()
        assert paused_at - since == pytest.approx(earlier_s, abs=1.0), id
        assert text in troubles[id]["reason"] + troubles[id]["advice"], id
    assert "notify one, notify 'two words';" in troubles["web1/handler/notify"]["advice"]
    followed_by_success = [id for id, one in troubles.items() if "an earlier run" in one["reason"]]
    assert sorted(followed_by_success) == ["web1/handler/deploy#1", "web1/handler/notify"]
    with agent.client() as client:
        [pause] = client.silences()
        assert (pause.id, pause.check, pause.reason) == ("af4331de", "pause:db_backup", "new disk")
        assert {job.name: job.paused_until for job in client.jobs() if job.paused_until} == {
            "db_backup": pytest.approx(paused_at + 30 * 86400, abs=1.0)
        }
        outputs = [client.job_output(name) for name in ("db_backup", "import")]
    assert [(one.member, one.running, one.output.decode(), one.left_out) for one in outputs] == [
        ("web1", False, "dumping\nZo\u00eb: no space\n", 0),
        ("web1", False, "importing good\n", 0),
    ]
    assert not re.search(r"(?m)^\S+ (warning|error) .*(snapshot|state/)", agent.log_text())


@in_virtual_time
async def test_the_scripts_the_skipped_run_and_the_list_of_jobs_of_0_6_are_read():
    engine = Daemon(MemoryNetwork(refuses=False), 1, ("127.0.0.1",), SerfConfig()).engine
    keeper = JobKeeper(engine, "")
    keeper.merge((EARLIER / "state/0.6/snapshot.jobs").read_bytes())
    assert json.loads(keeper.encode().partition(b"\n")[0])[4] == {"db_backup": "0dbd"}
    backup, rotation = keeper.state("db_backup"), keeper.state("rotate_logs")
    assert [(one.script.member, one.script.checksum) for one in (backup, rotation)] == [
        ("web1", "0dbd"),
        ("web2", "9452"),
    ]
    [handler] = [one for one in load([str(EARLIER / "state/0.6.toml")]).handlers if one.once == "db_backup"]
    assert script_checksum(handler) == "0dbd", "the same script would count as edited"
    assert (rotation.has_skipped, rotation.skip.at, rotation.skip.member) == (True, 1799542200, "web2")
    assert keeper.state("import").payloads.label == "import good"
    web2 = SimpleNamespace(meta=replay((EARLIER / "state/0.6/snapshot").read_bytes()).tags["web2"])
    assert [engine.node.jobs.lists.includes(web2, name) for name in ("rotate_logs", "db_backup")] == [True, False]
