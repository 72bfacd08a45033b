"""What the members show and send for checks and for broken paths, in clusters of whole daemons in virtual time."""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import datetime
from itertools import pairwise
from types import SimpleNamespace

import pytest
import trio

from gossipd.config.checks import CHECKS_MAX, Check
from gossipd.core.alerting import picture
from gossipd.core.commands import AddSilence
from gossipd.core.verdicts import gossip as verdict_gossip
from gossipd.core.verdicts import table
from gossipd.core.verdicts.table import MEMBER_FAILURES_MAX, VerdictTable
from gossipd.daemon.handlers.alerts.path import PathState
from gossipd.errors import CommandError
from gossipd.model.health.checks import silence_alias
from gossipd.model.health.episodes import QUIET_S
from gossipd.model.members.stops import StopKind
from tests.support.check_cluster import CHECKS, NOTICED_S, check_cluster
from tests.support.job_cluster import MAIL
from tests.support.jsondocs import schema_problems
from tests.support.slow import sized
from tests.support.virtual import in_virtual_time
from tests.unit.daemon.handlers.support import Script

pytestmark = pytest.mark.slow

FULL = "n2: check disks is critical: /var 97% full"
BROKEN = "handler 1 (trouble) has failed to send an alert via mail"


@in_virtual_time
async def test_a_filling_disk_is_news_when_it_warns_and_turns_critical_but_not_for_its_numbers(tmp_path):
    async with check_cluster(tmp_path) as cluster:
        tags = cluster.live[2].engine.tags
        cluster.print(2, "disks", "WARNING - /var 91% full | var=91", 1)
        assert await cluster.news() == ["Trouble: n2: check disks warns: /var 91% full"]
        cluster.print(2, "disks", "WARNING - /var 95% full", 1)
        assert await cluster.news() == []
        assert cluster.reasons(1) == cluster.reasons(2) == ["n2: check disks warns: /var 95% full"]
        cluster.print(2, "disks", "CRITICAL - /var 97% full")
        assert await cluster.news() == [f"Trouble: {FULL}"]
        cluster.print(2, "disks")
        assert await cluster.news() == ["All clear: check disks passes on n2"]
        assert cluster.live[2].engine.tags == tags


@in_virtual_time
async def test_a_failure_lasts_without_push_pulls_and_its_end_is_dropped_in_time(tmp_path, monkeypatch):
    monkeypatch.setattr(table, "KEPT_S", 100.0)
    monkeypatch.setattr(verdict_gossip, "REPEAT_S", 25.0)
    monkeypatch.setattr(VerdictTable, "rows", lambda self, is_member, now: [])
    async with check_cluster(tmp_path, size=2) as cluster:
        cluster.print(2, "disks", "CRITICAL - /var 97% full")
        await trio.sleep(400)
        assert cluster.reasons(1) == [FULL]
        cluster.print(2, "disks")
        await trio.sleep(200)
        assert not any(process.engine.node.verdicts for process in cluster.live.values())


@pytest.mark.parametrize("updates", [False, True])
@pytest.mark.parametrize("separator", [" ", "\nCRITICAL - failed: "])
@in_virtual_time
async def test_a_unit_that_stays_failed_hides_no_later_one(tmp_path, updates, separator):
    async with check_cluster(tmp_path, updates=updates) as cluster:
        cluster.print(2, "units", "CRITICAL - failed: a.service")
        assert len(await cluster.news()) == 1
        cluster.print(2, "units", f"CRITICAL - failed: a.service{separator}b.service")
        [alert] = await cluster.news()
        assert alert.startswith("Trouble: n2: check units is critical: failed: ")
        assert "b.service" in alert
        cluster.print(2, "units", "CRITICAL - failed: a.service")
        [end] = await cluster.news()
        assert end.startswith(f'{"Update" if updates else "All clear"}: n2 no longer reports "check units is critical')
        assert end.endswith('b.service"; still open: n2: check units is critical: failed: a.service')
        cluster.print(2, "units")
        assert await cluster.news() == ["All clear: check units passes on n2"]


@in_virtual_time
async def test_a_single_bad_run_is_no_trouble_even_if_reloads_repeat_it(tmp_path):
    async with check_cluster(tmp_path) as cluster:
        await trio.sleep(20)
        cluster.print(2, "disks", "CRITICAL - load 40")
        for _ in range(8):
            cluster.live[2].runner.replace(CHECKS)
            await trio.sleep(5)
            assert cluster.reasons(2) == []
        assert (await cluster.live[2].reports.of(""))[0][1:5:3] == ("critical", False)
        cluster.print(2, "disks")
        assert await cluster.news() == []


@in_virtual_time
async def test_a_rare_check_is_confirmed_within_a_minute_and_then_keeps_its_interval(tmp_path):
    async with check_cluster(tmp_path) as cluster:
        process = cluster.live[2]
        cluster.checks[2] = [replace(CHECKS[0], interval_s=86400.0)]
        cluster.print(2, "disks", "CRITICAL - /var 97% full")
        process.launcher.runs.clear()
        process.runner.replace(cluster.checks[2])
        assert await cluster.news(900) == [f"Trouble: {FULL}"]
        assert sum("df" in run.script for run in process.launcher.runs) <= 3


@in_virtual_time
async def test_a_check_that_hangs_is_news_and_ends_no_failure(tmp_path):
    async with check_cluster(tmp_path) as cluster:
        cluster.print(2, "disks", "CRITICAL - /var 97% full")
        await cluster.news()
        cluster.print(2, "disks", duration_s=999)
        [alert] = await cluster.news()
        assert alert.startswith("Trouble: n2: check disks fails: no result within 30s")
        assert FULL in cluster.reasons(1)


@in_virtual_time
async def test_a_check_that_fails_on_many_members_is_one_alert(tmp_path):
    size = sized(12, 50)
    async with check_cluster(tmp_path, size=size) as cluster:
        for process in cluster.live.values():
            process.dispatcher.replace([replace(cluster.handlers[1][0], after_s=30.0)])
        for number in cluster.live:
            cluster.print(number, "disks", f"CRITICAL - /var {number}% full")
        assert await cluster.news() == [f"Trouble: n1, n2, n3 and {size - 3} more: check disks is critical"]
        assert {len(cluster.reasons(number)) for number in cluster.live} == {size}
        for number in cluster.live:
            cluster.print(number, "disks")
        assert await cluster.news() == [f"All clear: check disks passes on n1, n2, n3 and {size - 3} more"]


@in_virtual_time
async def test_reboots_during_a_failure_are_no_news_even_if_the_first_run_is_slow(tmp_path):
    async with check_cluster(tmp_path) as cluster:
        cluster.print(2, "disks", "CRITICAL - /var 97% full", duration_s=28)
        assert await cluster.news(200) == [f"Trouble: {FULL}"]
        for number in 1, 2, 3:
            await cluster.stop(number, StopKind.REBOOT)
        await trio.sleep(20)
        cluster.boot(1, 2, 3)
        assert await cluster.news(10) == []
        assert cluster.reasons(1) == cluster.reasons(3) == [FULL]
        assert await cluster.news(900) == []
        cluster.live[2].runner.replace([])
        assert await cluster.news() == [f'All clear: n2 no longer reports "{FULL[4:]}"']


@in_virtual_time
async def test_a_reinstalled_member_ends_the_failures_of_its_predecessor(tmp_path):
    async with check_cluster(tmp_path) as cluster:
        cluster.print(2, "disks", "CRITICAL - /var 97% full")
        await cluster.news()
        await cluster.stop(2, StopKind.REBOOT)
        cluster.erase(2)
        cluster.print(2, "disks")
        cluster.boot(2)
        assert await cluster.news(90) == [f'All clear: n2 no longer reports "{FULL[4:]}"']
        assert cluster.reasons(1) == []


@in_virtual_time
async def test_a_silence_for_a_check_covers_no_other_and_one_for_a_service_no_check(tmp_path):
    async with check_cluster(tmp_path) as cluster:
        for service in silence_alias("disks"), "units":
            await cluster.live[1].engine.run_command(AddSilence(length_s=300.0, reason="work", service=service))
        cluster.print(2, "disks", "CRITICAL - /var 97% full")
        cluster.print(2, "units", "CRITICAL - a.service")
        assert await cluster.news() == ["Trouble: n2: check units is critical: a.service"]
        [later] = await cluster.news()
        assert later.startswith(f"Trouble: {FULL}")


@in_virtual_time
async def test_a_failure_that_one_run_finds_is_logged_and_shown_and_is_an_alert_with_fall_1(tmp_path, caplog):
    async with check_cluster(tmp_path, size=2) as cluster:
        cluster.checks[2] = [CHECKS[0], Check("check_log", "tail", fall=1)]
        cluster.live[2].runner.replace(cluster.checks[2])
        await trio.sleep(20)
        for name in "disks", "check_log":
            cluster.print(2, name, "(1) < ERROR 7", errors="slow")
        await trio.sleep(60)
        for name in "disks", "check_log":
            cluster.print(2, name)
        assert await cluster.news() == [
            "Trouble: n2: check check_log is critical: (1) < ERROR 7",
            "All clear: check check_log passes on n2",
        ]
        assert caplog.messages.count("check failed name=disks state=critical output='(1) < ERROR 7' errors='slow'") == 1
        for report in await cluster.live[1].reports.of("n2"):
            assert (report.state, report.last_failure_text) == ("ok", "(1) < ERROR 7")
            assert report.last_run - report.last_failure in (120, 180)


@pytest.mark.parametrize(
    ("output", "status", "reason"),
    [
        ("UNKNOWN - no such user\nUsage: x", 3, "no such user; Usage: x"),
        ("UNKNOWN", 3, "its command failed with status 3"),
        ("inactive", 4, "its command failed with status 4: inactive"),
    ],
)
@in_virtual_time
async def test_a_run_without_a_verdict_has_its_output_in_the_alert(tmp_path, output, status, reason):
    async with check_cluster(tmp_path, size=2) as cluster:
        cluster.print(2, "disks", output, status)
        assert await cluster.news() == [f"Trouble: n2: check disks fails: {reason}"]


@in_virtual_time
async def test_members_with_all_the_failures_that_they_can_have_hide_none_of_others(tmp_path, monkeypatch):
    noisy = sized(1, 3)
    monkeypatch.setattr(picture, "TOPICS_MAX", 300 * noisy)  # They could fill this.
    async with check_cluster(tmp_path, size=noisy + 3) as cluster:
        for number in range(4, noisy + 4):
            cluster.checks[number] = [Check(f"c{n}", f"plug-in {n}", interval_s=3600.0) for n in range(CHECKS_MAX)]
            for n in range(CHECKS_MAX):
                cluster.print(number, f"c{n}", "".join(f"CRITICAL - x{number}-{n}-{line}\n" for line in range(20)))
            cluster.live[number].runner.replace(cluster.checks[number])
        await cluster.news(200)
        own = cluster.live[4].engine.node.verdicts.own_failures()
        assert (len(own), len({one.subject for one in own})) == (MEMBER_FAILURES_MAX + CHECKS_MAX - 5, CHECKS_MAX)
        for number in 2, 3:
            cluster.print(number, "disks", f"CRITICAL - md{number} is degraded")
            await trio.sleep(NOTICED_S)
            assert any(f"md{number} is degraded" in mail["text"] for mail in cluster.delivered())


@in_virtual_time
async def test_standard_output_leaves_the_machine_and_standard_error_does_not(tmp_path):
    async with check_cluster(tmp_path) as cluster:
        cluster.print(2, "disks", "login failed", errors="CRITICAL: hunter2 is wrong")
        cluster.print(2, "units", "CRITICAL - no answer from pg://me:hunter2@db/x\nsee the log | hunter2=1")
        await trio.sleep(NOTICED_S)
        [mail] = cluster.delivered()
        assert not list(schema_problems(mail, "ALERT"))
        assert cluster.reasons(1) == [
            "n2: check disks is critical: login failed",
            "n2: check units is critical: no answer from pg://db/x; see the log",
        ]
        remote = await cluster.live[1].reports.of("n2")
        own = await cluster.live[2].reports.of("")
        assert [one[:3] for one in remote] == [one[:3] for one in own]
        assert all("hunter2" in one.output for one in own)
        assert "hunter2" not in json.dumps([mail, remote]) + (tmp_path / "n2/snapshot.checks").read_text()


@in_virtual_time
async def test_the_checks_of_a_member_that_cannot_be_asked_are_an_error(tmp_path):
    async with check_cluster(tmp_path) as cluster:
        cluster.live[2].engine.node.ledger_exchange.responders.clear()
        await cluster.kill(3)
        for name, error in ("n2", "has no checks"), ("n3", "does not respond"), ("n4", "no member"):
            with pytest.raises(CommandError, match=error):
                await cluster.live[1].reports.of(name)
        await trio.sleep(60)
        with pytest.raises(CommandError, match="not alive"):
            await cluster.live[1].reports.of("n3")


@in_virtual_time
async def test_another_member_reports_a_broken_path_until_a_run_succeeds_even_across_a_restart(tmp_path):
    async with check_cluster(tmp_path) as cluster:
        cluster.scripts_of[1]["mail"] = Script(0.1, 75, b"bad password hunter2")
        await cluster.live[1].dispatcher.alerters.test()
        await trio.sleep(60)
        [mail] = cluster.delivered()
        assert (mail["summary"], mail["groups"][0]["cause"]) == (f"Trouble: n1: {BROKEN}", "alert")
        assert "hunter2" not in json.dumps(mail)
        [own] = cluster.live[1].backend.health.troubles()
        assert "hunter2" in own.advice
        assert "hunter2" not in own.without_secrets(()).advice
        await cluster.stop(1, StopKind.REBOOT)
        cluster.boot(1)
        assert await cluster.news(900) == []
        for number, process in cluster.live.items():
            assert cluster.reasons(number) == [f"n1: {BROKEN}"]
            assert process.dispatcher.alerters.paths() == [("mail", ["n2", "n3"], ["n1"])]
        cluster.scripts_of[1]["mail"] = Script(0.1)
        await cluster.live[1].dispatcher.alerters.test()
        assert (await cluster.news())[2:] == ["All clear: alerts can be sent again from n1"]


@in_virtual_time
async def test_one_failed_test_shows_that_no_member_can_send_and_those_that_are_repaired_find_that_out(tmp_path):
    async with check_cluster(tmp_path) as cluster:
        for number in cluster.live:
            cluster.scripts_of[number]["mail"] = Script(0.1, 75)
        await cluster.live[1].dispatcher.alerters.test()
        await trio.sleep(120)
        for process in cluster.live.values():
            assert process.dispatcher.alerters.paths() == [("mail", [], ["n1", "n2", "n3"])]
        cluster.print(2, "disks", "WARNING - /var 91% full", 1)
        await trio.sleep(NOTICED_S)
        for number in cluster.live:
            cluster.scripts_of[number]["mail"] = Script(0.1)
        await trio.sleep(400)
        assert cluster.reasons(1) == ["n2: check disks warns: /var 91% full"]
        mails = cluster.delivered()
        assert mails[0]["summary"].startswith("Trouble (late): n2: check disks warns")
        assert "because its last alert had failed" in next(mail["text"] for mail in mails if mail["test"])


def test_the_pause_between_the_tests_of_a_failed_path_doubles_up_to_a_limit():
    verdicts = SimpleNamespace(of=lambda subject: ["failed"])
    path = PathState(SimpleNamespace(verdicts=verdicts, node=SimpleNamespace(verdicts=[])), "mail-1")
    times = [0, *(now for now in range(12000) if path.needs_test(now))]
    assert [round(later - earlier, -1) for earlier, later in pairwise(times)] == [120, 240, 480, 960, 1920, 3600, 3600]


@in_virtual_time
async def test_a_member_that_could_not_send_only_while_it_was_cut_off_has_no_broken_path(tmp_path):
    async with check_cluster(tmp_path) as cluster:
        cluster.split(1)
        cluster.scripts_of[1]["mail"] = Script(0.1, 75)
        assert len(await cluster.news(120)) == 1
        assert cluster.live[1].dispatcher.alerters.paths() == [("mail", [], ["n1"])]
        cluster.split()
        cluster.scripts_of[1]["mail"] = Script(0.1)
        [end] = await cluster.news(300)
        assert end.startswith("All clear: n1 ")
        assert cluster.live[1].backend.health.troubles() == []


@in_virtual_time
async def test_an_edit_keeps_the_failure_of_a_handler_and_its_removal_ends_it(tmp_path):
    async with check_cluster(tmp_path) as cluster:
        mail = replace(cluster.handlers[1][0], once="")
        cluster.reload(1, mail)
        cluster.scripts_of[1]["mail"] = Script(0.1, 75)
        await cluster.live[1].dispatcher.alerters.test()
        cluster.reload(1, replace(mail, script="post"))
        await trio.sleep(20)
        assert cluster.reasons(2) == [f"n1: {BROKEN}".removesuffix(" via mail")]
        cluster.reload(1)
        await trio.sleep(20)
        assert cluster.reasons(2) == []


@in_virtual_time
async def test_a_handler_that_fails_only_for_all_clears_is_tested_ever_more_rarely(tmp_path):
    async with check_cluster(tmp_path, size=1) as cluster:
        cluster.live[1].runner.replace([])
        launcher = cluster.live[1].launcher
        start = launcher.start

        async def start_with_status(handler, variables, stdin, *rest, **more):
            launcher.scripts["mail"] = Script(0.1, int(json.loads(stdin)["state"] == "over"))
            return await start(handler, variables, stdin, *rest, **more)

        launcher.start = start_with_status
        await cluster.live[1].dispatcher.alerters.test()
        assert await cluster.news(1000) == ["Test: an alert from n1"] * 4


@in_virtual_time
async def test_a_broken_path_is_reported_although_half_of_the_members_failed_long_ago(tmp_path):
    async with check_cluster(tmp_path, size=4) as cluster:
        await cluster.kill(3, 4)
        await cluster.news()
        cluster.scripts_of[1]["mail"] = Script(0.1, 75)
        cluster.print(1, "disks", "CRITICAL - /var 97% full")
        assert (await cluster.news(400))[-1].startswith(f"Trouble: n1: {BROKEN}")


@in_virtual_time
async def test_troubles_that_are_first_reported_after_a_restart_keep_their_own_starts(tmp_path):
    async with check_cluster(tmp_path) as cluster:
        began = {}
        for number in (2, 3):
            cluster.print(number, "disks", "CRITICAL - /var 97% full")
            for _ in range(int(NOTICED_S)):
                if cluster.reasons(number)[-1:] == [FULL.replace("n2", f"n{number}")]:
                    break
                await trio.sleep(1)
            engine = cluster.live[number].engine
            began[f"n{number}"] = engine.wall(engine.clock())
            await cluster.stop(number, StopKind.DAEMON)
        await cluster.stop(1, StopKind.DAEMON)
        await trio.sleep(600)
        for number in (1, 2, 3):
            cluster.boot(number)
        await trio.sleep(NOTICED_S)
        cluster.print(2, "disks")
        await trio.sleep(NOTICED_S)
        first, *_, last = cluster.delivered()
        for mail, name in (first, "n2"), (last, "n3"):
            [group] = mail["groups"]
            assert datetime.fromisoformat(group["since"]).timestamp() == pytest.approx(began[name], abs=QUIET_S)


@pytest.mark.parametrize("lost", [(5,), (4, 5), (3, 4, 5)])
@in_virtual_time
async def test_a_new_handler_reports_members_with_the_time_at_which_they_failed(tmp_path, lost):
    async with check_cluster(tmp_path, size=5) as cluster:
        for number in cluster.live:
            cluster.reload(number)
        await cluster.kill(*lost)
        await trio.sleep(NOTICED_S)
        [trouble] = cluster.live[1].backend.health.troubles()
        failed_at = cluster.live[1].engine.wall(trouble.since)
        for number in cluster.live:
            cluster.reload(number, MAIL)
        await trio.sleep(NOTICED_S)
        [[group]] = (mail["groups"] for mail in cluster.delivered())
        assert group["members"] == [f"n{number}" for number in lost]
        assert datetime.fromisoformat(group["since"]).timestamp() == pytest.approx(failed_at, abs=1)
