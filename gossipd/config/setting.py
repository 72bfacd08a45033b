"""The description of a single setting, from which the tables of all settings are built."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from gossipd.config.value_types import ValueType

COUNT_MAX = 1_000_000
"""The upper limit for counts and sizes that have no natural limit."""


@dataclass(frozen=True, slots=True, repr=False, eq=False)
class Setting:
    """The type, default value and documentation of one setting."""

    value_type: ValueType
    default: Any
    help: str  # full sentences, which appear in the manual page and in the example file
    target: str = ""  # "swim.FIELD" or "serf.FIELD" if the value goes to SwimConfig or SerfConfig

    def default_text(self) -> str:
        """Return the default as TOML. If it depends on the profile, this is the default for lan."""
        return self.value_type.show(self.default)
