"""After a member crashes, the commands on the troubleshooting and monitoring pages report it as documented."""

from __future__ import annotations

import json
import re
import shlex

import pytest

from tests.packages.conftest import wait_until_whole
from tests.packages.guides import show
from tests.support.pages import commands_in, files_of, section_of, text_of

SENDMAIL = '#!/bin/sh\n{ echo "to $*"; cat; } >>/tmp/mail\n'
TEXTFILES = "/var/lib/prometheus/node-exporter"
FETCH = "python3 -c 'import urllib.request as u; print(u.urlopen(\"http://127.0.0.1:9946/metrics\").read().decode())'"
FAILED = "gossipd_members_failed 1"
SOON_S = 15.0
RETURN_S = 60.0  # after a start, a member may take a while to return before it counts as missing


@pytest.fixture(scope="module")
def web1(cluster):
    """Yield web1, with all files from the monitoring page installed, after web2 has crashed."""
    web1, web2, _ = cluster.machines.values()
    web1.run(f"useradd nagios; mkdir -p {TEXTFILES}")
    web1.write("/usr/sbin/sendmail", SENDMAIL, 0o755)
    for path, text in (files_of("monitoring.md") | files_of("prometheus.md")).items():
        web1.write(path, text)
    web1.run("sed s/30s/2s/ /usr/share/gossipd/examples/alert-mail.toml >/etc/gossipd/alert-mail.toml")
    web1.run("gossipctl reload; systemctl daemon-reload")
    web1.run("systemctl enable --now gossipd-metrics.timer gossipd-http.socket")
    assert web1.run("systemctl show --value -p CollectMode gossipd-http@any.service") == "inactive-or-failed\n"
    assert web1.run("gossipctl status") == "3 members, all is well\n"
    web2.run("systemctl kill --signal=KILL gossipd; systemctl stop gossipd")
    web1.wait("gossipctl members | grep web2 | grep failed", SOON_S)
    yield web1
    web2.run("systemctl start gossipd")
    wait_until_whole(cluster)


@pytest.mark.parametrize("page", ["trouble.md", "monitoring.md"])
def test_commands_print_the_output_shown_on_their_page(web1, page):
    shown = [(command, output) for name, command, output in commands_in(text_of(page)) if name == "web1"]
    assert shown
    for command, output in shown:
        show(web1, command, output)


def test_the_status_of_the_service_names_the_member_and_the_cause(web1):
    web1.wait("systemctl status gossipd | grep 'Status: .* 1 failed; web2: gossipd is not running'", SOON_S)


def test_a_handler_mails_the_failed_member_and_the_reason(web1):
    mail = web1.wait("grep -q web2 /tmp/mail && cat /tmp/mail", SOON_S)
    assert mail.startswith("to -i -t\nTo: root\nSubject: Trouble: web2: gossipd is not running\n")
    assert "on web2, run: journalctl" in mail


def test_the_plug_in_works_for_a_user_who_may_only_read(web1):
    (line,) = files_of("monitoring.md")["/etc/nagios/nrpe.d/gossipd.cfg"].splitlines()
    output = web1.output(f"{line.partition('=')[2]}; echo $?", user="nagios")
    assert output.startswith("CRITICAL: 3 members, 1 failed; web2: gossipd is not running | ")
    assert output.endswith("\n2\n")
    assert "user nagios may not send events" in web1.output("gossipctl event one", user="nagios")


def test_prometheus_gets_metrics_by_file_and_by_http_and_never_stale_ones(web1):
    web1.run("systemctl start gossipd-metrics")
    assert web1.run(f"ls {TEXTFILES}") == "gossipd.prom\n"
    assert FAILED in web1.run(f"cat {TEXTFILES}/gossipd.prom").splitlines()
    assert FAILED in web1.run(FETCH).splitlines()
    web1.run("systemctl stop gossipd; systemctl start gossipd-metrics")
    assert web1.run(f"ls {TEXTFILES}") == ""
    assert "closed connection without response" in web1.output(FETCH)
    assert "0 loaded units" in web1.run("systemctl --failed")
    web1.run("systemctl start gossipd")


def test_the_journal_has_the_fields_that_the_page_names(web1):
    entry = json.loads(web1.run("journalctl GOSSIPD_EVENT=member-failed --since yesterday -o json").splitlines()[0])
    fields = re.findall(
        r"^\| `(\w+)` \|", section_of("reference/gossipd-troubles.7.md", "Journal fields"), re.MULTILINE
    )
    written = {key for key in entry if key.startswith("GOSSIPD_")}
    assert {"GOSSIPD_EVENT", "GOSSIPD_MEMBER", "GOSSIPD_REASON"} <= written <= set(fields)
    assert entry["GOSSIPD_MEMBER"] == "web2" and entry["GOSSIPD_REASON"].startswith("declared dead by ")


def test_the_history_shows_when_a_service_went_down_and_came_back(web1):
    for value, text in ("80:down:refused", "shop is down"), ("80", "shop is up"):
        web1.run(f"gossipctl tags set service:shop={value}")
        web1.wait(f"gossipctl events --since yesterday | grep '{text}'", SOON_S)


def test_the_journal_says_that_a_silence_has_held_an_alert(web1):
    section = section_of("monitoring.md", r"Why was there no alert\?")
    (command,) = re.findall(r"^journalctl .*", section, re.MULTILINE)
    (line,) = re.findall(r"`(alert held .*?)`", section)
    web1.run("gossipctl tags set service:shop=80")
    assert "added silence" in web1.output("gossipctl silence add --service shop --for 1h --reason test")
    web1.run("gossipctl tags set service:shop=80:down:refused")
    try:
        web1.wait(f"{command} | grep -F {shlex.quote(line)} || {{ {command}; false; }}", SOON_S)
    finally:
        web1.run("gossipctl tags set service:shop=80")


def test_after_a_reboot_the_failure_is_still_known(web1):
    command = "gossipctl events --since yesterday --type member-failed"
    before = web1.run(command)
    assert "  member-failed  web2  declared dead by " in before
    web1.power_off()
    web1.boot()
    assert web1.run(command).startswith(before)
    web1.wait("gossipctl status | grep '^web2: ' || { gossipctl status; false; }", RETURN_S)


def test_the_advice_for_a_removed_socket_works(web1):
    web1.run("rm /run/gossipd/*.sock")
    advice = web1.output("gossipctl status")
    assert "its socket was removed" in advice and "not running" not in advice
    web1.run(advice.rpartition("run: ")[2])
    assert "web1" in web1.run("gossipctl members")


def test_a_test_alert_goes_through_the_handler_service_and_reports_the_error(web1):
    web1.write("/usr/sbin/sendmail", "#!/bin/sh\necho no-relay >&2; exit 75\n", 0o755)
    assert "no-relay" in web1.run("! gossipctl alert test 2>&1")
    assert "no-relay" in web1.run("! gossipctl status")
    web1.write("/usr/sbin/sendmail", SENDMAIL, 0o755)
    assert "Test: an alert from web1" in web1.run("gossipctl alert test >/dev/null 2>&1 && cat /tmp/mail")
