"""The volumes for which compose-rollout stops. The tests in packages/ and vm/ run it with real engines."""

from __future__ import annotations

import json
import runpy
from argparse import Namespace

import pytest

from tests.support.paths import ROOT

RANDOM = "0123456789abcdef" * 4
ANONYMOUS = {"Type": "volume", "Name": RANDOM, "Destination": "/data"}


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
        "gossipctl info --json": {"agent": {"name": "web1"}},
        "docker inspect old": [{"Mounts": [mount], "HostConfig": {"VolumesFrom": lenders}}],
        "docker inspect store": [{"Mounts": [mount]}],
        "docker compose config --format json web": {
            "services": {"web": {"volumes": declared}},
            "volumes": {"data": {"name": RANDOM}, "empty": {"name": "shop_empty"}},
        },
    }
    rollout = runpy.run_path(str(ROOT / "packaging/examples/compose-rollout"))["Rollout"]
    rollout.__init__.__globals__["run"] = lambda *command: json.dumps(responses[" ".join(command)])
    options = Namespace(engine="docker", service="web", compose=None)
    assert rollout(options).anonymous_volumes({"old": "shop-web-1"}) == expected
    assert (f"stay in the volume {RANDOM}" in capsys.readouterr().err) == ("empty" in str(declared))
