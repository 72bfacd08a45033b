"""The volumes for which compose-rollout stops. The tests in packages/ and vm/ run it with real engines."""

from __future__ import annotations

import json
import runpy
from argparse import Namespace

import pytest

from tests.support.paths import ROOT

RANDOM = "0123456789abcdef" * 4
ANONYMOUS = {"Type": "volume", "Name": RANDOM, "Destination": "/data"}


def rollout_with(responses, compose=None):
    responses = responses | {"gossipctl info --json": {"agent": {"name": "web1"}}}
    rollout = runpy.run_path(str(ROOT / "packaging/examples/compose-rollout"))["Rollout"]
    rollout.__init__.__globals__["run"] = lambda *command: json.dumps(responses[" ".join(command)])
    return rollout(Namespace(engine="docker", service="web", compose=compose))


@pytest.mark.parametrize(
    ("mount", "declared", "lenders", "expected"),
    [
        (ANONYMOUS, [], None, {RANDOM: "/data"}),
        (ANONYMOUS, [{"type": "volume", "target": "/data"}], None, {RANDOM: "/data"}),
        (ANONYMOUS, [{"type": "volume", "source": "logs", "target": "/logs"}], None, {RANDOM: "/data"}),
        (ANONYMOUS, [{"type": "volume", "source": "data", "target": "/data/"}], None, {}),
        (ANONYMOUS, [{"type": "volume", "source": "empty", "target": "/data"}], None, {}),
        (ANONYMOUS, [], ["store:ro"], {}),
        (ANONYMOUS | {"Name": "shop_data"}, [], None, {}),
        ({"Type": "bind", "Source": "/srv", "Destination": "/data"}, [], None, {}),
    ],
)
def test_only_a_volume_that_new_containers_would_not_get_counts(mount, declared, lenders, expected, capsys):
    responses = {
        "docker inspect old": [{"Mounts": [mount], "HostConfig": {"VolumesFrom": lenders}}],
        "docker inspect store": [{"Mounts": [mount]}],
        "docker compose config --format json web": {
            "services": {"web": {"volumes": declared}},
            "volumes": {"data": {"name": RANDOM}, "empty": {"name": "shop_empty"}},
        },
    }
    assert rollout_with(responses).anonymous_volumes({"old": "shop-web-1"}) == expected
    assert (f"stay in the volume {RANDOM}" in capsys.readouterr().err) == ("empty" in str(declared))


@pytest.mark.parametrize(
    ("used", "unused", "compose", "expected"),
    [
        ("compose.yaml", "", None, "a new file compose.override.yaml"),
        ("docker-compose.yml docker-compose.override.yml", "", None, "docker-compose.override.yml"),
        ("compose.yaml production.yaml", "compose.override.yaml", None, "production.yaml"),
        ("compose.yaml", "docker-compose.override.yml", None, "compose.yaml"),
        ("production.yaml", "", "docker compose -f production.yaml", "production.yaml"),
    ],
)
def test_the_advice_never_changes_which_files_compose_reads(tmp_path, monkeypatch, used, unused, compose, expected):
    monkeypatch.chdir(tmp_path)
    for name in f"{used} {unused}".split():
        (tmp_path / name).touch()
    labels = {
        "com.docker.compose.project.config_files": ",".join(f"/srv/shop/{name}" for name in used.split()),
        "com.docker.compose.project.working_dir": "/srv/shop",
    }
    rollout = rollout_with({"docker inspect old": [{"Config": {"Labels": labels}}]}, compose)
    assert rollout.file_to_edit({"old": "shop-web-1"}) == expected
