"""The records that `gossipctl apply` of earlier versions has left take effect. See tests/vectors/earlier."""

from __future__ import annotations

import shutil

from tests.support.processes import ROOT
from tests.unit.apply.test_main import changes, check


def test_the_records_of_0_6_say_which_files_each_directory_may_change(member):
    shutil.copytree(ROOT / "tests/vectors/earlier/apply/0.6", member.root, dirs_exist_ok=True)
    kept = {"disk.toml": check("disk")}
    assert "web.toml also comes from web/" in member.refuses(kept | {"web.toml": check("other")})
    removals = [line for line in changes(member.apply(kept)) if line.startswith("remove ")]
    assert removals == ["remove notes/on call", "remove raid.toml"]
    assert member.loaded == [["disk", "web"]]
