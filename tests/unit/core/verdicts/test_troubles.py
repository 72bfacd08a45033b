"""The troubles of verdicts follow every change, and are worded only then."""

from __future__ import annotations

from types import SimpleNamespace

from gossipd.core.verdicts.table import VerdictTable
from gossipd.core.verdicts.troubles import VerdictTroubles
from tests.unit.core.verdicts.test_table import row


def test_a_trouble_is_worded_again_only_if_its_verdicts_or_its_live_members_have_changed() -> None:
    table = VerdictTable("me")
    live = {"a", "b", "c", "d"}
    troubles = VerdictTroubles(
        SimpleNamespace(name="me", verdicts=table, host=SimpleNamespace(is_active=live.__contains__))
    )

    def shown() -> list[tuple[str, str]]:
        return [("".join(one.members), one.reason.removeprefix("check disks warns: ")) for one in troubles.current()]

    table.merge_rows([row("a", text="91%"), row("b", text="92%"), row("c", text="93%"), row("d", text="93%")], 0)
    assert shown() == [("a", "91%"), ("b", "92%"), ("cd", "93%")]
    first = troubles.current()[0]
    table.merge_rows([row("b", text="95%", version=2)], 1)
    live.remove("d")
    assert shown() == [("a", "91%"), ("b", "95%"), ("c", "93%")]
    assert troubles.current()[0] is first
    table.merge_rows([row("a", state="ok", version=2)], 2)
    live.add("d")
    assert shown() == [("b", "95%"), ("cd", "93%")]
