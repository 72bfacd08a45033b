"""The page of `gossipctl web` in a browser, for a real daemon with 300 members whose rack r7 has failed.

The tests share the browser and the fleet. Those that need no polling use a snapshot, which opens faster.
"""

from __future__ import annotations

import json
import re
import signal
import subprocess
from collections.abc import Iterator
from copy import deepcopy
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from gossipd.ctl.commands.web.document import render_page
from gossipd.model.ranges import name_order
from tests.support.browser import DOWN, END, ENTER, ESCAPE, HOME, PAGE_DOWN, TAB
from tests.support.fleet import MARKUP_NAMES, Fleet
from tests.support.processes import GOSSIPCTL, ROOT, wait_until
from tests.support.web_page import Page, read_snapshot, serving, write_snapshot
from tests.unit.ctl.daemon import running_fake_daemon

HOSTILE = MARKUP_NAMES[0]
Data = dict[str, Any]

# Counts the elements in which green dominates the text or the background.
COUNT_GREEN = """
return [...document.querySelectorAll("#page *")].filter(element => {
  const style = getComputedStyle(element);
  return [style.color, style.backgroundColor].map(color => color.match(/[\\d.]+/g).map(Number))
    .some(([red, green, blue]) => green > red + 25 && green > blue + 25);
}).length
"""
# Returns the lowest contrast ratio of any text, as WCAG 2 defines it.
LOWEST_CONTRAST = """
const luminance = color => color.match(/[\\d.]+/g).slice(0, 3).map(value => value / 255)
  .map(value => value <= 0.04045 ? value / 12.92 : ((value + 0.055) / 1.055) ** 2.4)
  .reduce((sum, value, i) => sum + value * [0.2126, 0.7152, 0.0722][i], 0.05);
const background = element => {
  const color = getComputedStyle(element).backgroundColor;
  return color === "rgba(0, 0, 0, 0)" ? background(element.parentElement) : color;
};
return Math.min(...[...document.querySelectorAll("#page *")]
  .filter(element => [...element.childNodes].some(node => node.data?.trim()))
  .map(element => luminance(getComputedStyle(element).color) / luminance(background(element)))
  .map(ratio => Math.max(ratio, 1 / ratio)))
"""
FITS = "return document.documentElement.scrollWidth <= innerWidth"


@pytest.fixture(scope="module")
def fleet() -> Iterator[Fleet]:
    with Fleet(300, markup=True) as fleet:
        fleet.fail_rack(ago_s=120)
        yield fleet


@pytest.fixture(scope="module")
def browser() -> Iterator[Page]:
    with Page() as browser:
        yield browser


@pytest.fixture(scope="module")
def server(fleet):
    with serving(fleet) as server:
        yield server


@pytest.fixture(scope="module")
def saved(fleet, tmp_path_factory) -> tuple[Path, Data]:
    path = tmp_path_factory.mktemp("web") / "incident.html"
    return path, write_snapshot(fleet, path)


@pytest.fixture
def data(saved) -> Data:
    return deepcopy(saved[1])


@pytest.fixture
def blank(browser) -> Iterator[Page]:
    """Yield the browser, in which the test opens a page. Afterwards, only failed requests may have been logged.

    The page omits the date of today's times. So that it shows the same at every hour, it is noon in the browser's zone.
    """
    browser.time_zone(f"Etc/GMT{datetime.now(UTC).hour - 12:+d}")  # in these names, + means west of Greenwich
    browser.resize(1280, 800)
    browser.dark(False)
    yield browser
    if browser.run("return connection.timer"):
        browser.open("about:blank")  # the page would go on polling
    assert [message for message in browser.complaints() if "Failed to load resource" not in message] == []


@pytest.fixture
def page(blank, saved) -> Page:
    blank.open(saved[0].as_uri())
    return blank


@pytest.fixture
def live(blank, server) -> Page:
    blank.open(server[1])
    blank.wait_for("h1", "300 members")
    return blank


def show(page: Page, data: Data, directory: Path) -> None:
    (directory / "page.html").write_text(render_page(data), "utf-8")
    page.open((directory / "page.html").as_uri())


def show_troubles(page: Page, directory: Path, *troubles: tuple[str, list[str], str]) -> None:
    """Show three members with troubles that are hard to cause, each given as (cause, members, reason)."""
    with running_fake_daemon(directory / "rpc.sock") as daemon:
        daemon.backend.troubles = [
            {"Cause": cause, "Members": names, "Since": 1.7e9, "Reason": reason, "Advice": ""}
            for cause, names, reason in troubles
        ]
        path = directory / "page.html"
        subprocess.run([*GOSSIPCTL, "web", "--rpc-socket", daemon.path, "--write", path], cwd=ROOT, check=True)
    show(page, read_snapshot(path) | {"live": True}, directory)
    page.run("clearTimeout(connection.timer); dataAge = () => 0; draw()")  # there is no server to poll


def shifted(moment: str, seconds: float) -> str:
    return (datetime.fromisoformat(moment) + timedelta(seconds=seconds)).isoformat()


def moved_to(data: Data, now: str) -> Data:
    """Return `data` with all its times shifted, as if the server had sent it at `now`."""
    seconds = (datetime.fromisoformat(now) - datetime.fromisoformat(data["now"])).total_seconds()
    moved = re.sub(r"\d{4}-\d\d-\d\dT[\d:.]+Z", lambda moment: shifted(moment[0], seconds), json.dumps(data))
    return json.loads(moved)


def row(name: str) -> str:
    return f'tr[data-name="{name}"]'


def assert_legible(page: Page) -> None:
    """Check the width of the page, and its contrast in the light and the dark color scheme."""
    for dark in (False, True):
        page.dark(dark)
        assert (page.run("return getComputedStyle(document.body).backgroundColor") == "rgb(15, 18, 22)") == dark
        assert page.run(FITS) and page.run(LOWEST_CONTRAST) >= 4.5


def assert_unknown(page: Page, reason: str) -> None:
    page.wait_for("#notice", reason)
    title, icon = page.tab()
    assert page.text_of("h1").startswith("State unknown since ") and title.startswith("? State unknown since ")
    assert icon == page.run("return iconUrl('unknown')")
    assert page.run(COUNT_GREEN) == 0
    if page.rows():
        assert "last known" in page.text_of("#members .bar")


def assert_recovers(page: Page) -> None:
    page.wait_for("h1", "300 members")
    assert page.tab()[0].startswith("✕ ") and page.run(COUNT_GREEN) > 0 and page.texts("#notice, .badge") == []


# What is broken, since when, and what it has in common


@pytest.mark.parametrize("width", [400, 1280])
def test_the_failed_rack_is_on_the_first_screen_and_everything_is_legible(page, width):
    page.resize(width, 700)
    first = page.texts(".problem")[0]
    assert "25 members" in first and "rack=r7" in first and "2 min" in first
    assert page.is_in_window(".problem .shared .tag") and page.is_in_window(".problem .when")
    page.click("tr[data-name]")
    assert_legible(page)
    page.run("location.hash = 'mode=map'")
    page.wait_for("#map", "rack=r7")
    assert_legible(page)


def test_outages_of_services_neither_hide_nor_split_the_rack_that_caused_them(page, data):
    rack = data["status"]["groups"][0]
    outage = rack | {"cause": "outage", "reason": "no instance is up", "shared_tags": [], "advice": []}
    data["status"]["groups"][:0] = [outage | {"members": [name]} for name in rack["members"][:10]]
    page.resize(400, 700)
    page.update(data)
    assert "25 members with rack=r7 failed" in page.text_of("#hint") and page.is_in_window("#hint")
    assert "rack=r7" in page.text_of("#problems") and "25 membersrack=r7" in page.texts("#timeline .row")[0]
    rack["since"] = shifted(rack["since"], -600)
    page.update(data)
    assert "with rack=r7 failed between" in page.text_of("#hint")


def test_a_shared_tag_or_a_problem_filters_the_table(page, fleet):
    rack = sorted(fleet.rack(), key=name_order)
    page.click(".problem .shared .tag")
    assert page.rows() == rack and page.is_in_window("tr[data-name]")
    page.reload()
    assert page.rows() == rack, "the URL keeps the filter"
    page.click("#active .chip")
    assert len(page.rows()) == 300
    page.click(".problem .body > .link")
    assert page.rows() == rack
    page.click(".problem .names > .link")
    assert len(page.texts(".problem .name")) == 25


def test_every_problem_and_every_name_can_be_opened(blank, tmp_path):
    names = [f"web{number}" for number in range(300)]
    others = [("disk", ["beta"], f"cannot write file {number}") for number in range(9)]
    show_troubles(blank, tmp_path, ("handler", names, HOSTILE), *others)
    blank.click(".problem .names > .link")
    blank.click("#problems .more")
    assert blank.texts(".problem:first-child .name") == names and len(blank.texts(".problem")) == 10
    assert f"300 members: {HOSTILE}" in blank.text_of("#problems")


def test_the_details_of_a_member_have_its_own_reason_for_each_problem(blank, tmp_path):
    reasons = {"beta": "HTTP 503", "gamma": "refused"}
    troubles = [
        ("service", [name], f"{service} is down ({reason})")
        for service in ("api", "web")
        for name, reason in reasons.items()
    ]
    show_troubles(blank, tmp_path, *troubles)
    blank.click(row("beta"))
    assert re.findall(r"(api|web) is down \((.*?)\)", blank.text_of("#details")) == [
        ("api", "HTTP 503"),
        ("web", "HTTP 503"),
    ]


def test_a_problem_stays_open_and_filtered_while_it_develops(page, data):
    rack = data["status"]["groups"][0]
    page.click(".problem .body > .link")
    other = rack | {"members": rack["members"][:1], "since": shifted(rack["since"], -60)}
    rack |= {"cause": "down", "members": rack["members"][1:], "since": shifted(rack["since"], 5), "reason": "are down"}
    data["status"]["groups"].insert(0, other)
    page.update(data)
    assert page.rows() == rack["members"] and "are down" in page.text_of(".summary[aria-expanded=true]")
    page.run("location.hash = 'problem=down-1'")
    page.reload()
    assert len(page.rows()) == 300 and page.text_of("#active") == "", "an unknown problem is not said to be over"


def test_a_command_is_copied_without_the_words_around_it(page):
    page.run("[...document.querySelectorAll('.summary')].find(one => /not running/.test(one.textContent)).click()")
    command = page.texts(".problem .command code")[0]
    assert command == "journalctl -eu gossipd; systemctl start gossipd"
    page.click(".problem .command code")
    assert page.run("return String(getSelection())").strip() == command
    page.click(".problem .copy")
    page.wait_for(".problem .copy", "Copied")
    page.click("#search")
    page.devtools("Input.dispatchKeyEvent", type="keyDown", commands=["paste"])
    assert page.run("return document.getElementById('search').value") == command


def test_a_drained_member_is_healthy_and_the_headline_claims_only_what_is_known(blank, tmp_path):
    show_troubles(blank, tmp_path, ("drained", ["beta"], "web is drained"))
    assert blank.tab()[0] == "✓ 3 members, all is well as far as this node knows"
    assert blank.texts("#states button") == ["●3 alive"] and "harmless" in blank.text_of(".problem")


# The table and the map


def test_the_search_finds_full_names_addresses_and_exact_tags(page, fleet):
    name = fleet.rack("r2")[3]
    for text, expected in (
        (name.upper(), [name]),
        (f"{fleet.machines[name].host}:", [name]),
        ("rack=r1", [*fleet.rack("r1"), fleet.daemon.name]),
        ("rack=r7 role=db", [one for one in fleet.rack() if fleet.machines[one].tags["role"] == "db"]),
        ("no such thing", []),
    ):
        page.run("document.getElementById('search').select()")
        page.devtools("Input.insertText", text=text)
        assert sorted(page.rows()) == sorted(expected), text


def test_states_services_and_tags_are_filters_with_counts(page, fleet):
    failed = {*fleet.rack(), *fleet.old_crashes}
    api = {name for name, machine in fleet.machines.items() if "service:api" in machine.tags}
    assert f"of {len(api)} up" in page.texts("#services .facet")[0]
    assert f"{len(api & failed)} failed" in page.texts("#services .facet")[0]
    page.click("#states button")
    assert set(page.rows()) == failed
    page.click("#services .facet")
    assert set(page.rows()) == failed & api
    page.click("#tags .key")
    assert page.texts("#tags .value")[0] == "r725 of 25 failed"
    page.click("#tags .value")
    assert set(page.rows()) == api & set(fleet.rack())


def test_failures_come_first_and_columns_sort_in_natural_order(page, fleet):
    assert page.rows()[:32] == sorted(fleet.rack(), key=name_order) + sorted(fleet.old_crashes, key=name_order)
    page.click("th:first-child button")
    ascending = page.rows()
    machines = [name for name in ascending if name not in MARKUP_NAMES]
    assert machines == sorted(machines, key=name_order)
    page.click("th:first-child button")
    assert page.rows() == ascending[::-1] and page.texts("[aria-sort=descending]") == ["Name"]


def test_the_keyboard_reaches_every_member_with_few_tab_stops(page):
    stops = "return [...document.querySelectorAll('button, input, [tabindex]')].filter(one => !one.tabIndex).length"
    assert page.run(stops) < 50
    page.type("/")
    assert page.has_focus("#search")
    for _ in range(15):
        page.type(TAB)
        if page.has_focus("tr"):
            break
    page.type(END, ENTER)
    assert page.texts("#details h3") == page.rows()[-1:] and page.is_in_window("#details")
    assert page.is_in_window(f"{row(page.rows()[-5])} .address"), "the rows in the window are complete"
    page.type(ESCAPE, HOME, DOWN)
    assert page.texts("#details") == [] and page.has_focus(row(page.rows()[1]))


@pytest.mark.parametrize("width", [400, 1280])
def test_a_long_table_draws_few_rows_but_keeps_its_height_and_those_in_use(page, width):
    page.resize(width, 800)
    names, height = page.rows(), page.box("tbody")["height"]
    page.run("document.querySelector(arguments[0]).focus()", page.scroll_to_row(names[100]))
    page.run("getSelection().selectAllChildren(document.querySelector(arguments[0]))", f"{row(names[102])} .address")
    selected = page.run("return String(getSelection())")
    assert page.is_in_window(f"{page.scroll_to_row(names[250])} .address") and len(page.texts("tr[data-name]")) < 50
    assert page.rows() == names and page.box("tbody")["height"] == height
    assert page.has_focus(row(names[100])) and page.run("return String(getSelection())") == selected != ""
    page.type(PAGE_DOWN, DOWN)
    assert page.has_focus(f'{row(names[121])}[aria-rowindex="123"]') and page.is_in_window(row(names[121]))


@pytest.mark.parametrize("width", [400, 1280])
def test_details_open_where_the_user_is_looking(page, width):
    page.resize(width, 800)

    def check(opener: str) -> None:
        page.click(opener)
        name = page.run("return document.querySelector(arguments[0]).dataset.name", opener)
        assert page.texts("#details h3") == [name] and page.is_in_window("#details") and page.is_in_window(opener)
        details, clicked = page.box("#details"), page.box(opener)
        assert min(abs(details["top"] - clicked["bottom"]), abs(clicked["top"] - details["bottom"])) < 10
        page.type(ESCAPE)
        assert page.texts("#details") == [] and page.has_focus(opener)

    check(".problem .name")
    page.click("#timeline .row")
    check("#timeline .name")
    check(page.scroll_to_row(page.rows()[150]))
    page.click("#members .segments button:last-child")
    check("#map .lane [data-name]")


def test_the_map_shows_a_slow_rack_and_keeps_its_menu(page, data):
    for member in data["members"]:
        member["rtt_ms"] = 40.0 if member["tags"]["rack"] == "r3" else 0.5
    page.click("#members .segments button:last-child")
    page.run("(window.menu = document.querySelector('#map select')).focus()")
    page.update(data)
    lanes = page.texts("#map .lane .what")
    assert lanes[0] == "rack=r7 25 of 25 failed"
    assert lanes[1].startswith("rack=r3") and [lane for lane in lanes if "40 ms" in lane] == lanes[1:2]
    assert page.box('[aria-label="rack=r3"] circle')["left"] > page.box('[aria-label="rack=r2"] circle')["right"] + 100
    assert page.run("return document.activeElement === menu && menu.value") == "tag rack"
    assert len(page.texts('[aria-label="rack=r7"] [data-name]')) == 5
    page.click('[aria-label="rack=r7"] .link')
    assert len(page.texts('[aria-label="rack=r7"] [data-name]')) == 25
    for slowest_ms, end in ((29.0, "100"), (9.0, "10"), (11.0, "30")):
        for member in data["members"]:
            member["rtt_ms"] = slowest_ms if member["tags"]["rack"] == "r3" else 0.5
        page.update(data)
        assert page.texts(".scale .axis span")[-1] == end, "the axis shrinks only if it is much too long"


def test_the_map_puts_a_lost_rack_before_a_larger_one_with_more_failures(page, data):
    for member in data["members"]:
        if member["tags"]["rack"] in ("r2", "r3"):
            member["status"] = "failed" if member["tags"]["rack"] == "r2" else member["status"]
            member["tags"]["rack"] = "r2"
    page.update(data)
    page.click("#members .segments button:last-child")
    assert [lane.split()[0] for lane in page.texts("#map .lane .what")[:2]] == ["rack=r7", "rack=r2"]


def test_the_map_of_a_small_cluster_names_a_failed_member(blank, data, tmp_path):
    failed = next(member for member in data["members"] if member["status"] == "failed")
    show(blank, data | {"members": [failed]}, tmp_path)
    blank.click("#members .segments button:last-child")
    assert blank.texts("#map .lane .what") == [f"{failed['short_name']} failed"]


def test_short_names_are_distinct_and_never_cut_off(blank, data, tmp_path):
    data["members"][5] |= {"name": "x" * 255, "short_name": "x" * 255}
    data["members"][6] |= {"name": "東京" * 40, "short_name": "東京" * 40}
    data["members"][7] |= {"address": "[2001:db8:1234:5678:9abc:def0:1234:5678]:7946"}
    show(blank, data, tmp_path)
    blank.run("dispatchEvent(new Event('beforeprint'))")  # on paper, every member has a row
    names = blank.texts("td.name")
    assert len(set(names)) == 300 and not any("compute.internal" in name for name in names)
    is_cut = "return [...document.querySelectorAll('.name')].some(one => one.scrollWidth > one.clientWidth)"
    for width in (400, 770, 1060):
        blank.resize(width, 800)
        assert blank.run(FITS) and not blank.run(is_cut)


def test_markup_and_the_names_of_javascript_properties_stay_text(blank, data, tmp_path):
    odd = ["__proto__", "constructor", "details", "a\u202eb"]
    for member, name in zip(data["members"][10:], odd, strict=False):
        member |= {"name": name, "short_name": name, "tags": {"__proto__": "toString", "constructor": name}}
    show(blank, data, tmp_path)
    assert {*MARKUP_NAMES, *odd} <= set(blank.rows()) and "a\\u202eb" in blank.text_of("td.name")
    blank.click(blank.scroll_to_row("__proto__"))
    assert blank.texts("#details .tag") == ["__proto__=toString", "constructor=__proto__"]
    blank.click(blank.scroll_to_row(HOSTILE))
    assert "<i>note</i>=<script>alert(2)</script>" in blank.texts("#details .tag")
    assert "down (<b>x</b>)" in blank.text_of("#details") and "<b>x</b>" in blank.text_of("#problems")
    blank.click("#members .segments button:last-child")
    assert blank.texts("main img, main script") == [] and "x" not in blank.texts("b") and "note" not in blank.texts("i")


# The timeline


def test_the_timeline_begins_with_the_rack_and_fits_the_incident(page):
    first, second, *_ = page.texts("#timeline .row")
    assert "25 members" in first and "rack=r7" in first and "7 members" in second
    assert 0.6 < page.box(".track i")["width"] / page.box(".track")["width"] < 0.9
    page.click("#timeline .segments button:nth-child(2)")
    assert page.box(".track i")["width"] / page.box(".track")["width"] < 0.2


# The rack failed about two minutes before `now`. The range "All" begins 23 h 37.5 min before it.
@pytest.mark.parametrize(
    ("zone", "now", "rack", "axis", "period"),
    [
        ("UTC", "2026-06-10T12:00Z", "11:5", "9 Jun 18:00|10 Jun 00:00|06:00", r"9 Jun 12:2\d to 10 Jun 12:00 UTC\."),
        ("UTC", "2026-06-10T23:50Z", "23:4", "06:00|12:00|18:00", r"00:\d\d:\d\d to 23:50:00 UTC\."),
        ("UTC", "2027-01-01T00:01Z", "31 Dec 23:5", "31 Dec 06:00|12:00|18:00", r"31 Dec 00:2\d to 1 Jan 00:01 UTC\."),
        ("Asia/Kolkata", "2026-06-10T18:20Z", "23:4", "06:00|12:00|18:00", r"00:\d\d:\d\d to 23:50:00 UTC\+05:30\."),
        (
            "Europe/Berlin",
            "2026-03-29T10:00Z",
            "11:5",
            "28 Mar 17:00|23:00|29 Mar 06:00",
            r"28 Mar 11:2\d to 29 Mar 12:00 UTC\+02:00\.",
        ),
    ],
    ids=["noon", "before midnight", "after midnight", "another zone", "daylight saving time begins"],
)
def test_times_have_a_date_unless_they_are_from_today(blank, data, tmp_path, zone, now, rack, axis, period):
    blank.time_zone(zone)
    show(blank, moved_to(data, now), tmp_path)
    assert blank.texts(".problem .when")[0].startswith(f"since {rack}")
    assert blank.texts("#timeline .when")[0].startswith(f"failed since {rack}")
    blank.click("#timeline .segments button:nth-child(3)")
    assert blank.texts("#timeline .axis span") == axis.split("|")
    assert re.match(period, blank.text_of("#timeline .note"))


def test_since_selects_the_range_of_the_timeline(blank, fleet, tmp_path):
    write_snapshot(fleet, tmp_path / "page.html", "--since", "4d")
    blank.open((tmp_path / "page.html").as_uri())
    assert blank.texts("#timeline [aria-pressed=true]") == ["Since 4d"]
    assert "300 membersjoined at" in blank.text_of("#timeline") and "No journal" not in blank.text_of("#timeline")


def test_without_a_journal_the_timeline_shows_what_the_page_has_seen(blank, data, tmp_path):
    data["changes"] = []
    show(blank, data, tmp_path)
    assert "rack=r7failed since" in blank.texts("#timeline .row")[0]
    assert "No journal entries are available" in blank.text_of("#timeline .note")
    data["now"] = shifted(data["now"], 2)
    data["status"] |= {"groups": [], "troubles": []}
    for member in data["members"]:
        if member["tags"]["rack"] == "r7":
            member |= {"status": "alive", "state": "alive", "since": data["now"]}
    blank.update(data)
    first = blank.texts("#timeline .row")[0]
    assert "25 membersrack=r7failed at" in first and "over after" in first


def victim_row(page: Page) -> str:
    """Return the one row of the timeline for a failure of the member "victim", with T in the place of each time."""
    page.click("#timeline .segments button:nth-child(3)")
    (text,) = [text for text in page.texts("#timeline .is-failed .row") if "victim" in text]
    return re.sub(r"\d\d:\d\d:\d\d", "T", text.partition("victim")[2])


def with_victim(data: Data, state: str, since_s: float, incarnation: int = 5) -> Data:
    """Return `data` with the member "victim" alone, which is "missing" or "unlisted" or has a status."""
    since = shifted(data["now"], since_s)
    record = {"name": "victim", "short_name": "victim", "status": state, "since": since, "incarnation": incarnation}
    group = data["status"]["groups"][0] | {"cause": "missing", "members": ["victim"], "since": since, "latest": since}
    group |= {"shared_tags": [], "troubles": []}
    status = data["status"] | {"troubles": [], "groups": [group] if state == "missing" else []}
    members = [] if state in ("missing", "unlisted") else [data["members"][0] | record]
    return data | {"status": status, "members": members, "changes": []}


@pytest.mark.parametrize(
    ("later_events", "state", "expected"),
    [
        (["join"], "alive", "failed at T, over after 5 min"),
        ([], "alive", "failed at T, over after 9 min"),
        (["join", "failed"], "failed", "failed 2 times, now since T"),
        (["reap", "join", "failed"], "failed", "failed 2 times, now since T"),
        (["reap"], "unlisted", "failed at T, removed after 5 min"),
        (["leave"], "left", "failed at T, removed after 5 min"),
        (["reap"], "missing", "failed since T"),
        # In the following cases, the daemon has restarted.
        ([], "failed", "failed since T"),
        (["failed"], "failed", "failed since T"),
        ([], "unlisted", "failed at T, no longer listed"),
    ],
)
def test_a_failure_in_the_journal_is_over_only_if_the_member_has_returned(page, data, later_events, state, expected):
    events = zip((-600, -300, -200, -60), ["failed", *later_events], strict=False)
    changes = [
        {"time": shifted(data["now"], offset_s), "event": f"member-{event}", "names": ["victim"], "reason": None}
        for offset_s, event in events
    ]
    page.run("latest = null")
    page.update(with_victim(data, state, -60) | {"changes": changes})
    assert victim_row(page) == expected


@pytest.mark.parametrize(
    ("state", "incarnation", "expected"),
    [
        ("alive", 6, "failed at T, over after 11 min"),
        ("failed", 6, "failed 2 times, now since T"),
        ("failed", 0, "failed since T"),  # the daemon has restarted
        ("missing", 0, "failed since T"),
        ("left", 5, "failed at T, removed after 11 min"),
        ("unlisted", 0, "failed at T, no longer listed"),
    ],
)
def test_a_failure_that_the_page_has_seen_is_over_only_if_the_member_has_returned(
    page, data, state, incarnation, expected
):
    page.run("latest = null")
    page.update(with_victim(data, "failed", -600))
    page.update(with_victim(data | {"now": shifted(data["now"], 120)}, state, -60, incarnation))
    assert victim_row(page) == expected


@pytest.mark.parametrize(
    ("states", "in_journal", "expected"),
    [
        (["left", "alive", "failed"], False, "failed 2 times, now since T"),
        (["unlisted", "alive", "failed"], False, "failed 2 times, now since T"),
        (["unlisted", "alive"], False, "failed at T, over after 13 min"),
        (["left", "alive"], False, "failed at T, removed after 11 min"),
        (["alive", "failed"], True, "failed 2 times, now since T"),  # the journal has only the first failure so far
    ],
)
def test_a_failure_does_not_outlast_a_return_that_the_page_has_seen(page, data, states, in_journal, expected):
    failure = {"time": shifted(data["now"], -600), "event": "member-failed", "names": ["victim"], "reason": None}
    changes = {"changes": [failure] if in_journal else []}
    page.run("latest = null")
    page.update(with_victim(data, "failed", -600) | changes)
    for step, state in enumerate(states, start=1):
        page.update(with_victim(data | {"now": shifted(data["now"], 120 * step)}, state, -60) | changes)
    assert victim_row(page) == expected


@pytest.mark.parametrize(("state", "ending"), [("alive", "over after 9 min"), ("failed", "until the member failed")])
def test_a_trouble_is_not_over_if_its_member_has_failed(page, data, state, ending):
    changes = [
        {"time": shifted(data["now"], offset_s), "event": event, "names": ["victim"], "reason": "web is down"}
        for offset_s, event in ((-600, "trouble"), (-58, "trouble-over"))
    ]
    page.run("latest = null")
    page.update(with_victim(data, state, -60) | {"changes": changes})
    page.click("#timeline .segments button:nth-child(3)")
    assert page.text_of("#timeline .is-trouble .when").endswith(ending)


# Snapshots


def test_a_snapshot_says_so_with_its_date_and_time_zone(blank, data, saved):
    moment = datetime.fromisoformat(data["now"]) + timedelta(hours=5, minutes=30)
    blank.time_zone("Asia/Kolkata")
    blank.open(saved[0].as_uri())
    blank.run("const now = Date.now(); Date.now = () => now + 864e5; draw()")
    expected = f"Snapshot of {moment:%Y-%m-%d %H:%M:%S} UTC+05:30"
    assert blank.tab()[0].startswith(expected) and expected in blank.text_of("header")
    assert blank.is_in_window("#notice") and "2 min" in blank.text_of(".problem .when")
    assert "This is a snapshot from" in blank.text_of("noscript") and HOSTILE not in saved[0].read_text("utf-8")


# Updates


def test_an_update_keeps_details_focus_selection_and_scroll_position(live, fleet):
    live.click("#search")
    live.type(*"prod")
    name = fleet.rack("r9")[10]
    live.click(live.scroll_to_row(name))
    live.run("getSelection().selectAllChildren(document.querySelector('#details h3'))")
    top = live.box(row(name))["top"]
    failed = fleet.fail_rack("r11", crash=True)
    try:
        live.run("poll()")
        live.wait_for("#problems", "rack=r11")
        assert live.box(row(name))["top"] == pytest.approx(top, abs=1) and live.has_focus(row(name))
        assert live.run("return [String(getSelection()).trim(), search.value]") == [name, "prod"]
        assert live.tab()[0].startswith(f"✕ {32 + len(failed)} failed")
        # Without details, the rows in the window stay in place too, although rows above them go away.
        live.type(ESCAPE)
        top = live.box(row(name))["top"]
    finally:
        fleet.bring_back(failed)
    live.run("poll()")
    live.wait_for("h1", "32 failed")
    assert live.box(row(name))["top"] == pytest.approx(top, abs=1) and live.has_focus(row(name))
    assert "over after" in live.text_of("#timeline") and live.hosts() <= {"127.0.0.1"}


def test_a_row_that_moves_keeps_its_focus_and_a_removed_member_its_details(page, data):
    name = page.rows()[200]
    page.click(page.scroll_to_row(name))
    page.run("getSelection().selectAllChildren(document.querySelector('#details h3'))")
    next(member for member in data["members"] if member["name"] == name)["status"] = "failed"
    page.update(data)
    assert page.rows().index(name) < 40 and page.has_focus(row(name)) and page.is_in_window("#details")
    assert page.run("return String(getSelection()).trim()") == name
    page.update(data | {"members": [member for member in data["members"] if member["name"] != name]})
    assert "no longer listed" in page.text_of("#details")


def test_the_focus_stays_in_a_list_that_its_member_leaves(page, data):
    page.click("#states button")
    first, second, third, *_ = page.rows()
    page.run("document.querySelector(arguments[0]).focus()", row(first))
    members = {member["name"]: member for member in data["members"]}
    members[first] |= {"status": "alive", "state": "alive"}
    page.update(data)
    assert first not in page.rows() and page.has_focus(row(second))
    page.type(ENTER)
    members[second] |= {"status": "alive", "state": "alive"}
    page.update(data)
    page.type(ESCAPE)
    assert second not in page.rows() and page.has_focus("tr") and third in page.rows()


def test_screen_readers_hear_only_changes_of_the_headline(page, data):
    assert page.texts("[role=status], [role=alert], [aria-live]") == [data["headline"]]
    page.run("(window.observer = new MutationObserver(() => window.heard = true))")
    page.run("observer.observe(announcement, {subtree: true, childList: true, characterData: true})")
    page.update(data | {"now": shifted(data["now"], 90)})
    assert not page.run("return window.heard")
    page.update(data | {"headline": "300 members, 33 failed"})
    assert page.run("return window.heard")


# Stale data


def test_a_node_that_cannot_see_the_cluster_says_that_its_state_is_unknown(blank, tmp_path):
    show_troubles(blank, tmp_path, ("isolated", [], "no member responds"))
    assert_unknown(blank, "This node cannot see the cluster: no member responds.")
    assert "This machine" in blank.text_of(".problem") and "Nov" in blank.text_of("h1")


def test_the_clock_of_the_browser_does_not_matter(blank, server):
    source = "const realNow = Date.now; Date.now = () => realNow() + 3 * 3600e3"
    script = blank.devtools("Page.addScriptToEvaluateOnNewDocument", source=source)
    try:
        blank.open(server[1])
    finally:
        blank.devtools("Page.removeScriptToEvaluateOnNewDocument", **script)
    assert_recovers(blank)
    assert blank.texts(".problem .when b")[0].endswith(" min")


def test_data_expires_by_either_clock_while_a_request_hangs(live, server):
    server[0].send_signal(signal.SIGSTOP)
    try:
        live.run("const real = performance.now.bind(performance); performance.now = () => real() + 600e3")
        assert_unknown(live, "last known state, from 10 min ago")
        live.run("const real = Date.now; Date.now = () => real() + 3 * 3600e3; draw()")  # as after sleep
        assert_unknown(live, "last known state, from 3 h ago")
        assert_legible(live)
        assert live.run(COUNT_GREEN) == 0
    finally:
        server[0].send_signal(signal.SIGCONT)
    live.run("poll()")
    assert_recovers(live)


def test_data_from_another_day_has_its_date(blank, data, tmp_path):
    data["status"] |= {"groups": [], "troubles": []}
    blank.time_zone("UTC")
    show(blank, moved_to(data, "2026-06-10T17:30Z") | {"live": True}, tmp_path)
    blank.run("clearTimeout(connection.timer); dataAge = () => 2 * DAY; draw()")
    assert blank.text_of("h1") == "State unknown since 10 Jun 17:30"
    assert "last update 10 Jun 17:30 UTC" in blank.text_of("#source")
    assert "None was known at 10 Jun 17:30." in blank.text_of("#problems")


def test_a_frozen_tab_and_a_rejected_key_make_the_state_unknown(live):
    assert live.run("document.dispatchEvent(new Event('freeze')); return document.title").startswith("? State unknown")
    live.devtools("Network.clearBrowserCookies")
    live.run("poll()")
    assert_unknown(live, "rejected this page's key")


def test_a_daemon_that_hangs_or_dies_and_a_server_that_exits_make_the_state_unknown(blank):
    with Fleet(15, healthy=True) as fleet, serving(fleet) as (process, url):
        blank.open(url)
        blank.wait_for("h1", "all is well")
        assert blank.tab()[1] == blank.run("return iconUrl('well')")
        fleet.daemon.pause()
        blank.run("poll()")
        assert_unknown(blank, "gossipd has not responded")
        fleet.daemon.kill()
        wait_until(lambda: "has not responded" not in blank.run("poll(); return notice.textContent"), "a new reason")
        assert_unknown(blank, "no data from the daemon")
        assert "all is well" not in blank.text()
        blank.open(url)
        assert_unknown(blank, "no data from the daemon")
        fleet.daemon.start()
        blank.wait_for("#members", "alive")
        process.kill()
        blank.run("poll()")
        assert_unknown(blank, "The server cannot be reached")
