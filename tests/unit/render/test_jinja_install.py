"""The advice for a missing Jinja2 suits the way in which gossipd was installed."""

from __future__ import annotations

import json
import sys

import pytest

from gossipd.render import jinja_install
from gossipd.render.jinja_install import jinja2_install_command

UV_VENV = {"pyvenv.cfg": "home = /usr/bin\nuv = 0.14.0\n"}
UV_PIP = "uv pip install --python '/my env/python' jinja2"
UV_TOOL = "uv tool install --with jinja2"


def uv_tool(**origin):
    record = "lib/python3.11/site-packages/gossipd-0.1.dist-info/direct_url.json"
    return UV_VENV | {"uv-receipt.toml": "", record: json.dumps(origin)}


@pytest.mark.parametrize(
    ("prefix", "files", "command"),
    [
        ("venv", {"pyvenv.cfg": "home = /opt/uv\n"}, "'/my env/python' -m pip install jinja2"),
        ("local", {}, "'/my env/python' -m pip install jinja2"),
        ("venv", UV_VENV | {"pipx_metadata.json": ""}, "pipx inject venv jinja2"),
        ("pipx/venvs/gossipd", {}, "pipx inject gossipd jinja2"),
        ("venv", UV_VENV, UV_PIP),
        ("tool", uv_tool(url="https://a.example/g.whl"), f"{UV_TOOL} https://a.example/g.whl"),
        ("tool", uv_tool(url="file:///", vcs_info={"vcs": "git"}), f"{UV_TOOL} git+file:///"),
        ("tool", uv_tool(url="ssh://a/g", vcs_info={"requested_revision": "v1"}), f"{UV_TOOL} git+ssh://a/g@v1"),
        ("tool", uv_tool(url="file:///", dir_info={"editable": True}), f"{UV_TOOL} --editable file:///"),
        ("tool", uv_tool(url="file:///deleted/g.whl"), UV_PIP),
        ("tool", uv_tool(), UV_PIP),
    ],
)
def test_the_command_suits_this_python(tmp_path, monkeypatch, prefix, files, command):
    for name, text in files.items():
        path = tmp_path / prefix / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    monkeypatch.setattr(sys, "prefix", str(tmp_path / prefix))
    monkeypatch.setattr(sys, "executable", "/my env/python")
    assert jinja2_install_command() == command


@pytest.mark.parametrize("programs", [["apt"], ["dnf"], ["apt", "dnf"]])
def test_the_python_of_the_system_gets_it_from_the_package_manager(monkeypatch, programs):
    monkeypatch.setattr(sys, "prefix", "/usr")
    monkeypatch.setattr(jinja_install, "which", lambda name: name in programs)
    assert jinja2_install_command() == f"{programs[0]} install python3-jinja2"
