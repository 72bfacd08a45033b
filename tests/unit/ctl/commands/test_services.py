"""`gossipctl services`, and services in `status`, `metrics`, `tags` and completion."""

from __future__ import annotations

import json
from random import Random

import pytest

from gossipd.client.blocking import Client
from gossipd.core.commands import CheckPaths, PathResult, PathTest
from gossipd.ctl.commands.metrics import SERVICES_MAX
from gossipd.daemon.services.catalog import services_of
from gossipd.model.services.catalog import Catalog
from tests.support.members import build_member
from tests.support.screens import assert_screen
from tests.unit.client.troubles import trouble_record
from tests.unit.ctl.fleet import a_fleet
from tests.unit.daemon.rpc.fakes import a_member


@pytest.fixture
def shop(daemon):
    daemon.backend.tags = {"service:web": "8080"}
    daemon.backend.member_list = [
        a_member("alpha", 11, tags=daemon.backend.tags),
        a_member("beta", 12, tags={"service:web": "8080:down:http-503", "service:db": "5432", "drain:db": "yes"}),
        build_member("gamma", b"\xfd" + bytes(14) + b"\x05", {"service:web": "80"}, "failed", incarnation=1),
        a_member("omega", 14, "left", tags={"service:old": "80"}),
    ]
    return daemon.backend


def trouble(cause, name="beta"):
    return trouble_record(cause, [name], reason=f"web: {cause}") | {"Since": 1.7e9}


def test_the_table_has_each_instance_with_its_reason_in_words(ctl, shop):
    assert ctl("services") == (
        0,
        "SERVICE  MEMBER  ADDRESS          STATE    REASON\n"
        "db       beta    192.0.2.12:5432  drained\n"
        "web      alpha   192.0.2.11:8080  up\n"
        "web      beta    192.0.2.12:8080  down     HTTP status 503\n"
        "web      gamma   [fd00::5]:80     failed\n",
        "",
    )


@pytest.mark.parametrize("columns", [50, 80, 120])
def test_screen_with_the_instances_that_are_not_up_last(ctl, daemon, terminal, columns):
    daemon.backend.member_list = a_fleet(12, failed_rack=1)
    terminal(columns, 10)
    assert_screen(f"services/fleet-{columns}", ctl("services")[1])


def test_screen_in_a_pipe(ctl, daemon):
    daemon.backend.member_list = a_fleet(6, failed_rack=1)
    assert_screen("services/fleet-pipe", ctl("services")[1])


@pytest.mark.parametrize(("count", "last"), [(6, "s5: 1 up"), (7, "7 instances: 7 up")])
def test_up_to_six_services_are_counted_separately(ctl, daemon, terminal, count, last):
    daemon.backend.member_list = [a_member("a", 1, tags={f"service:s{number}": "80" for number in range(count)})]
    terminal(80, 5)
    assert ctl("services")[1].splitlines()[-1] == last


def test_the_name_of_an_instance_cannot_be_taken_for_a_member_without_the_service(ctl, daemon, terminal):
    daemon.backend.member_list = [
        a_member("db1.fra.production.example.com", 1, tags={"service:db": "5432"}),
        a_member("db1.ams.production.example.com", 2),
    ]
    terminal(60, 24)
    assert ctl("services")[1].splitlines()[1].split()[1] == "db1.fra…"


def test_json_has_the_code_of_the_reason_and_says_what_is_used(ctl, shop):
    found = json.loads(ctl("services", "web", "web", "--json")[1])["services"]
    assert [(one["member"], one["host"], one["port"], one["reason"], one["used"]) for one in found] == [
        ("alpha", "192.0.2.11", 8080, None, True),
        ("beta", "192.0.2.12", 8080, "http-503", False),
        ("gamma", "fd00::5", 80, None, False),
    ]


def test_instances_that_get_traffic_although_they_are_down_are_pointed_out(ctl, shop):
    shop.member_list[0] = a_member("alpha", 11, tags={"service:api": "80"})
    assert ctl("services")[::2] == (
        0,
        "gossipctl: no instance of web is up, so clients may still be sent to: beta\n",
    )


@pytest.mark.parametrize(
    ("words", "code", "message"),
    [
        (["wbe"], 3, "no service is named 'wbe'; did you mean 'web'?"),
        (["WEB"], 3, "did you mean 'web'?"),
        (["old"], 3, "no service is named 'old'"),
        ([""], 3, "no service is named ''"),
        (["beta"], 3, "names of services, not of members"),
        (["api", "beta", "mail"], 3, "names of services, not of members"),
        (["web,db"], 3, "for several, write: web db"),
        (["web", "mail"], 4, "no service is named 'mail'"),
    ],
)
def test_unknown_names_are_reported(ctl, shop, words, code, message):
    status, out, err = ctl("services", *words)
    assert status == code and message in err and bool(out) == (code == 4)


def test_a_cluster_without_services_matches_nothing(ctl):
    code, out, err = ctl("services", "--json")
    assert (code, json.loads(out)) == (3, {"services": []}) and "there are no services" in err


@pytest.mark.parametrize("key", ["isolated_s", "files_wait_until", "adding_members"])
def test_a_node_with_an_uncertain_list_does_not_deny_a_service(ctl, shop, key):
    shop.numbers[key] = "70"
    code, out, err = ctl("services", "mail")
    assert (code, out) == (1, "") and "cannot tell whether there is a service named 'mail'" in err
    code, _, err = ctl("services", "web", "mail")
    assert code == 4 and "may be incomplete" in err and "this node knows no service named 'mail'" in err
    assert ctl("services", "web")[0] == 0


def test_a_serf_agent_whose_members_have_all_failed_does_not_deny_a_service(ctl, shop):
    shop.stats = lambda with_secrets: {"agent": {"name": "alpha"}}
    assert ctl("services", "mail")[0] == 3
    del shop.member_list[1]
    assert ctl("services", "mail")[0] == 1
    del shop.member_list[1]
    assert ctl("services", "mail")[0] == 3, "a member that has left is no sign of isolation"


@pytest.mark.parametrize(
    ("words", "end"),
    [
        ([], "any service: {}; for the reason, run: gossipctl status"),
        (["b", "a"], "a service named 'a', 'b': {}; for the reason, run: gossipctl status"),
        (["beta"], "a service named 'beta': {}; the arguments are names of services, not of members"),
    ],
)
def test_an_isolated_node_without_instances_gives_advice_instead_of_a_list(ctl, daemon, words, end):
    daemon.backend.numbers["isolated_s"] = "0"
    doubt = "this node is isolated, and no member has responded for 0s"
    assert ctl("services", *words) == (1, "", f"gossipctl: cannot tell whether there is {end.format(doubt)}\n")


@pytest.mark.parametrize("words", [[], ["web"]])
@pytest.mark.parametrize("count", [1, 2])
def test_a_node_without_the_service_says_if_it_is_the_only_member(ctl, daemon, words, count):
    del daemon.backend.member_list[count:]
    code, _, err = ctl("services", *words)
    assert (code, "which is the only member" in err) == (3, count == 1)


def test_failed_instances_that_get_traffic_beside_those_that_are_up_are_pointed_out(ctl, shop):
    lost = {"tags": shop.tags, "since": 1.0, "changed": 1.0, "incarnation": 1}
    shop.member_list[1:] = [a_member(f"web{host}", host, "failed", **lost) for host in (1, 2)]
    assert ctl("services")[2] == (
        "gossipctl: most members with web have failed together, so clients may still be sent to: web1, web2\n"
    )


@pytest.mark.parametrize(
    ("rows", "states"), [(24, ["drained", "up", "down", "failed"]), (5, ["up", "failed", "drained", "down"])]
)
def test_instances_are_sorted_by_state_only_if_they_do_not_fit_the_screen(ctl, shop, terminal, rows, states):
    terminal(80, rows)
    assert [line.split()[3] for line in ctl("services")[1].splitlines()[1:5]] == states


def test_the_client_uses_the_same_instances_as_the_daemon(daemon):
    with Client(daemon.path) as client:
        for seed in range(1, 201):
            rng = Random(seed)
            daemon.backend.member_list = members = [
                a_member(
                    f"m{number}",
                    rng.randrange(12),
                    rng.choice(["alive", "failed", "failed", "left", "leaving"]),
                    tags={"service:web": rng.choice(["80", "80:down:refused", "80:drained", "x"])},
                    since=(since := rng.uniform(0.0, 40.0)),
                    changed=since,
                    incarnation=rng.randrange(4),
                )
                for number in range(rng.randrange(8))
            ]
            expected = [
                (one.member.name, one.state, one.used) for one in Catalog(members, services_of).instances("web")
            ]
            assert [(one.member, one.state, one.used) for one in client.services()] == expected, seed


# --- status ---


@pytest.mark.parametrize(
    ("cause", "code", "level"),
    [("drained", 0, "OK"), ("service", 4, "WARNING"), ("check", 4, "WARNING"), ("outage", 4, "CRITICAL")],
)
def test_each_cause_has_its_exit_status_and_fails_no_member(ctl, daemon, cause, code, level):
    daemon.backend.troubles = [trouble(cause)]
    status, out, _ = ctl("status")
    assert status == code and f"beta: web: {cause}" in out
    line = ctl("status", "--nagios")[1]
    assert line.startswith(f"{level}: ") and f"beta: web: {cause}" in line and " failed=0;" in line


def test_waiting_for_health_ignores_a_drain(ctl, daemon):
    daemon.backend.troubles = [trouble("drained", "alpha")]
    assert ctl("status", "--wait", "1h", "--members", "3")[::2] == (0, "")


def test_an_outage_by_a_failed_member_is_critical_below_the_threshold_and_comes_first(ctl, shop):
    shop.troubles = [trouble("crash", "gamma"), trouble("outage", "gamma")]
    code, line, _ = ctl("status", "--nagios", "--warn-failed", "2")
    assert code == 2 and line.index("outage") < line.index("crash")


def test_a_service_does_not_change_the_verdict_on_a_path(ctl, daemon):
    daemon.backend.troubles = [trouble("outage")]
    path = PathResult("beta", ("192.0.2.12", 7946), (PathTest("ping", True, "1 ms"),), True, "")
    daemon.backend.results[CheckPaths] = [path], ""
    assert ctl("reachability", "beta")[0] == 0


# --- metrics, tags and completion ---


def test_metrics_count_the_instances_in_every_state(ctl, shop):
    shop.member_list.append(a_member("delta", 15, tags=shop.tags))
    samples = [line for line in ctl("metrics")[1].splitlines() if line.startswith("gossipd_service")]
    assert samples == [
        "gossipd_services 2",
        *(
            f'gossipd_service_instances{{service="{name}",state="{state}"}} {count}'
            for name, counts in (("db", "0010"), ("web", "2101"))
            for state, count in zip(("up", "down", "drained", "failed"), counts, strict=True)
        ),
    ]


def test_metrics_have_a_bounded_number_of_valid_names_and_prefer_large_services(ctl, shop):
    for number in range(SERVICES_MAX):
        shop.member_list.append(a_member(f"m{number}", 20, tags={f"service:a{number}": "1", 'service:"\n': "1"}))
    out = ctl("metrics")[1]
    assert out.count("gossipd_service_instances{") == 4 * SERVICES_MAX
    assert f"gossipd_services {SERVICES_MAX + 2}\n" in out and 'service="web"' in out


@pytest.mark.parametrize(("tag", "warns"), [("service:web=80", False), ("service:Web=80", True), ("service:a=", True)])
def test_a_tag_that_only_looks_like_a_service_gets_a_warning(ctl, tag, warns):
    code, _, err = ctl("tags", "set", tag)
    assert code == 0 and ("announces no service" in err) == warns


def test_a_drain_tag_that_drains_nothing_gets_a_warning(ctl):
    assert "only the value yes does" in ctl("tags", "set", "drain=true")[2]
    assert "no service named 'wbe'" in ctl("tags", "set", "drain:wbe=yes")[2]
    assert ctl("tags", "set", "drain=yes")[2] == ""


def test_a_state_that_counts_as_down_by_mistake_gets_a_warning(ctl):
    assert "counts as down; for a service that is up, write service:x=80" in ctl("tags", "set", "service:x=80:up")[2]
    assert ctl("tags", "set", "service:x=80:down:why")[2] == ""


@pytest.mark.parametrize(
    ("words", "names"),
    [("services", "db web"), ("render --service", "db web"), ("drain", "web"), ("undrain web", "web")],
)
def test_the_names_of_services_are_completed(ctl, shop, words, names):
    assert ctl("__complete", "fish", "gossipctl", *words.split(), "")[1].split() == names.split()


def test_many_services_that_are_down_share_one_warning(ctl, daemon):
    daemon.backend.member_list = [
        a_member(f"m{number}", 11 + number, tags={f"service:s{number}": "80:down:refused"}) for number in range(26)
    ]
    (warning,) = ctl("services")[2].splitlines()
    assert "26 services (s[0-25])" in warning and warning.endswith(": m[0-25]")


def test_the_tags_of_instances_are_in_the_table_in_json_and_in_templates(ctl, daemon, tmp_path):
    daemon.backend.member_list = [
        a_member("alpha", 11, tags={"service:web": "80", "tags:web": "canary,v2"}),
        a_member("beta", 12, tags={"service:web": "80", "tags:db": "canary"}),
    ]
    assert ctl("services")[1] == (
        "SERVICE  MEMBER  ADDRESS        STATE  REASON  TAGS\n"
        "web      alpha   192.0.2.11:80  up             canary,v2\n"
        "web      beta    192.0.2.12:80  up\n"
    )
    assert [one["tags"] for one in json.loads(ctl("services", "--json")[1])["services"]] == [["canary", "v2"], []]
    template = tmp_path / "template"
    template.write_text('{% for m in members if "v2" in m.service.tags %}{{ m.service.tags | join("+") }}{% endfor %}')
    assert ctl("render", "--service", "web", str(template), str(tmp_path / "file"))[0] == 0
    assert (tmp_path / "file").read_text().strip() == "canary+v2"


def test_setting_an_invalid_tag_of_an_instance_by_hand_causes_a_warning(ctl, shop):
    assert "' v2' will be ignored" in ctl("tags", "set", "tags:web=canary, v2")[2]
    assert "ignored" not in ctl("tags", "set", "tags:web=canary,v2")[2]
