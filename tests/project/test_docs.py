"""The README links to every document, every link has a target, and the recipes for automation match the product."""

from __future__ import annotations

import re
import shlex
from pathlib import Path

from gossipd.core.api import label_store, requests
from gossipd.core.services.labels import LABELS_BYTES_MAX
from gossipd.ctl.cli.arguments import parse
from gossipd.daemon.api import server
from tests.support.pages import anchor_of, block_of
from tests.support.paths import ROOT

PAGES = [*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md"), ROOT / "tests/bench/README.md"]
FIRST_SCREEN_LINES = 30


def links(page: Path) -> list[tuple[Path, str]]:
    """Return the file and the anchor, which may be empty, of each link or picture on a page."""
    found = re.findall(r"\]\(([^)#]*)#?([^)]*)\)", page.read_text())
    return [((page.parent / (file or page.name)).resolve(), anchor) for file, anchor in found if "://" not in file]


def anchors(page: Path) -> set[str]:
    """Return the anchors of the page's headings."""
    prose = re.sub(r"^```.*?^```$", "", page.read_text(), flags=re.MULTILINE | re.DOTALL)
    headings = re.findall(r"^#+ (.*)", prose, re.MULTILINE)
    return {anchor_of(heading) for heading in headings}


def test_every_link_leads_to_a_file():
    assert [(page.name, path) for page in PAGES for path, _ in links(page) if not path.exists()] == []


def test_every_anchor_leads_to_a_heading():
    anchored = [(page.name, path, anchor) for page in PAGES for path, anchor in links(page) if anchor]
    assert anchored and [(name, anchor) for name, path, anchor in anchored if anchor not in anchors(path)] == []


def test_every_source_file_that_the_pages_for_contributors_name_exists():
    pages = ("CONTRIBUTING.md", "docs/architecture.md", "docs/compatibility.md", "docs/style.md")
    named = {path for page in pages for path in re.findall(r"`([\w/]+\.py)`", (ROOT / page).read_text())}
    files = [f"/{path.relative_to(ROOT)}" for folder in ("gossipd", "tests") for path in (ROOT / folder).rglob("*.py")]
    missing = {path for path in named if not any(file.endswith(f"/{path}") for file in files)}
    assert named and missing == {"setup.py"}  # It is at the top level.


def test_the_map_has_exactly_the_folders_of_the_package():
    block = (ROOT / "docs/architecture.md").read_text().partition("## Map")[2].partition("\nman/")[0]
    mapped = set()
    parents = []
    for indent, name in re.findall(r"^( *)(\w+)/", block, re.MULTILINE):
        parents[len(indent) // 2 :] = [name]
        mapped.add(ROOT.joinpath(*parents))
    folders = {path.parent for path in (ROOT / "gossipd").rglob("__init__.py")}
    assert {folder for folder in folders if folder.parent.name != "commands"} <= mapped <= folders


def test_readme_links_every_document():
    documents = {path for path in (ROOT / "docs").rglob("*") if path.is_file()}
    documents -= {path for path in documents if "__pycache__" in path.parts}
    pictures = {path for page in PAGES for path, _ in links(page) if path.suffix in (".png", ".svg")}
    assert documents - pictures - {path for path, _ in links(ROOT / "README.md")} == set()


def test_pages_name_versions_and_not_commits():
    prose = {page: re.sub(r"(?s)```.*?```|`.*?`", "", page.read_text()) for page in PAGES}
    commit = re.compile(r"(?<![\w-])(?=\w*\d)(?=\w*[a-f])[0-9a-f]{7,40}\b")
    assert [(page.name, found) for page, text in prose.items() for found in commit.findall(text)] == []


def test_the_stated_limits_of_the_api_are_those_of_the_code():
    limits = {
        "`labels` and `meta` of one member": [LABELS_BYTES_MAX >> 10],
        "connections": [server.CONNECTIONS_MAX, server.REFUSED_MAX],
        "size of a request": [server.HEAD_BYTES_MAX >> 10, requests.PARAMETERS_MAX],
        "time to send a request": [server.HEAD_S],
        "time to read a response": [server.RESPONSE_S],
        "idle time between requests": [server.IDLE_S],
        "`wait` of a blocking query": [requests.WAIT_S / 60, requests.WAIT_MAX_S / 60],
        "labels and meta of all members": [label_store.STORED_BYTES_MAX >> 20],
    }
    page = (ROOT / "docs/reference/gossipd-limits.7.md").read_text()
    rows = dict(re.findall(r"^\| (.*) \| (.*) \|$", page, re.MULTILINE))
    for what, figures in limits.items():
        stated = [int(number) for number in re.findall(r"\d+", rows[what])]
        assert stated[: len(figures)] == figures, what


def test_the_pages_list_exactly_the_routes_of_the_api():
    routes = {route.removeprefix("/v1/") for route in requests.Route}
    reference = (ROOT / "docs/reference/gossipd-services.7.md").read_text()
    assert set(re.findall(r"`((?:catalog|health|agent|status)/[a-z/]+)", reference)) == routes
    rows = re.findall(r"^\| `(\w+/)` \| (.*)", (ROOT / "docs/from-consul.md").read_text(), re.MULTILINE)
    assert {group + name for group, names in rows for name in re.findall(r"`([a-z/]+)", names)} == routes


def test_the_first_screen_of_the_readme_has_the_commands_to_install_to_run_and_to_test():
    first_screen = (ROOT / "README.md").read_text().splitlines()[:FIRST_SCREEN_LINES]
    assert {"make deb", "make demo", "make test"} <= set(first_screen)


def test_both_recipes_wait_for_status_and_do_not_accept_a_machine_that_is_alone():
    for heading in ("Ansible", "cloud-init"):
        recipe = re.sub(r"\{\{ \[.*, 2\] \| max \}\}", "2", block_of("automation.md", heading, "yaml"))
        (command,) = re.findall(r"gossipctl (status .*)", recipe)
        arguments = parse(shlex.split(command))
        assert arguments.seconds("wait", 0.0) > 0 and arguments.text("members") == "2"


def test_the_recipe_for_images_deletes_all_state_and_all_credentials_of_the_units():
    units = "".join(path.read_text() for path in (ROOT / "systemd").glob("gossipd*.service"))
    places = {
        "StateDirectory=": "/var/lib/",
        "Environment=STATE_DIRECTORY=": "",
        "LoadCredential=": "/etc/credstore/",
        "LoadCredentialEncrypted=": "/etc/credstore.encrypted/",
    }
    paths = {place + name for key, place in places.items() for name in re.findall(rf"^{key}(.*)", units, re.MULTILINE)}
    recipe = block_of("machines.md", "Make a machine image", "sh")
    assert paths == set(" ".join(re.findall(r"^rm -r?f (.*)", recipe, re.MULTILINE)).split())
