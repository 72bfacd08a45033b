from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from gossipd.config.daemon_settings import NodeSection
from gossipd.config.schema import Config
from gossipd.config.tags_file import read_tags, restore_tags, tags_text
from gossipd.errors import ConfigError


@given(st.dictionaries(st.text(), st.text()))
@settings(suppress_health_check=[HealthCheck.function_scoped_fixture])
def test_any_tags_are_read_as_they_were_written(tmp_path: Path, tags):
    (tmp_path / "x").write_text(tags_text(tags))
    assert read_tags(str(tmp_path / "x")) == tags


def test_tags_that_are_not_utf8_survive(tmp_path):
    (tmp_path / "x").write_text(tags_text({"a": "\udcff"}))
    assert read_tags(str(tmp_path / "x")) == {"a": "\udcff"}


@pytest.mark.parametrize(
    ("text", "tags"),
    [  # as Serf 0.9.4 wrote it; what it takes as well
        ('{\n  "a": "\\u003cé\\u003e\\u2028\\u0008\\u000c\x7f",\n  "b": "2"\n}', {"a": "<é>\u2028\b\f\x7f", "b": "2"}),
        ("null", {}),
        ("{}", {}),
        ('{"a": null, "b": "x"}', {"a": "", "b": "x"}),
    ],
)
def test_serfs_files_are_read(tmp_path, text, tags):
    (tmp_path / "x").write_text(text)
    assert read_tags(str(tmp_path / "x")) == tags


@pytest.mark.parametrize("text", ["", '["a"]', '"x"', "5", '{"a": 1}', '{"a": {}}', "{}x", "{", 9999 * "["])
def test_other_files_are_refused_by_name(tmp_path, text):
    (tmp_path / "x.json").write_text(text)
    with pytest.raises(ConfigError, match=r"x\.json:(1:)? ") as error:
        read_tags(str(tmp_path / "x.json"))
    assert "\n" not in str(error.value)


def test_a_tag_that_is_not_a_string_is_named(tmp_path):
    (tmp_path / "x").write_text('{"role": "web", "port": 8080}')
    with pytest.raises(ConfigError, match="; the value of port must be a string: put quotes around 8080$"):
        read_tags(str(tmp_path / "x"))


def test_a_file_that_is_not_there_is_no_error_and_leaves_the_tags(tmp_path):
    path = str(tmp_path / "none")
    config = replace(Config(), node=NodeSection(tags_file=path))
    assert read_tags(path) is None and restore_tags(config) is config


def test_the_node_gets_the_tags_from_the_file(tmp_path):
    (tmp_path / "tags").write_text('{"a": "1"}')
    config = replace(Config(), node=NodeSection(tags_file=str(tmp_path / "tags")), core={"serf.protocol": 4})
    serf = restore_tags(config).serf_config()
    assert (serf.tags, serf.protocol) == ({"a": "1"}, 4)


def test_the_tags_file_is_sorted_and_is_the_origin_of_its_tags(tmp_path):
    path = tmp_path / "tags"
    path.write_text(tags_text({"b": "1", "a": "2"}))
    assert path.read_text() == '{\n  "a": "2",\n  "b": "1"\n}'
    config = restore_tags(replace(Config(), node=NodeSection(tags_file=str(path))))
    assert config.origin("node", "tags") == str(path)
