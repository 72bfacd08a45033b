"""Decides what gives way when a table is wider than the terminal.

Each column offers a few smaller widths, each at a `Stage`. The offers are taken in the order of their stages until the
table fits. The last one usually frees more than was needed, so the offers are then taken back, in reverse order, as far
as the room allows.
"""

from __future__ import annotations

from gossipd.ctl.text.short_names import NameShortener, ellipsis, whole_where_fitting
from gossipd.text import display_width

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable

HIDDEN = 0  # the width of a column that is not shown
SHORT_NAME_WIDTH = 16  # names that are no wider keep their hosts in preference to an address
AMPLE_NAME_WIDTH = 32  # if only a few names are wider, they are cut, so that they do not take the room of all rows
FEW_NAMES = 10  # "a few" means at most one in so many
SHARED_WIDTH_MIN = 4  # random identifiers share less than this by chance; if they must be cut anyway, they keep it
CUT_WIDTH_MIN = 8  # nothing is cut to less than this
TEXT_WIDTHS = (96, 80, 64, 48, 40, 32)  # several columns of text give way in turns, so that they share the room
READABLE_TEXT_WIDTH = 24
TEXT_WIDTH_MIN = 12  # without the mark; the gist of each known cause of a failure fits
SHORT_REASON_WIDTH = 32  # a reason that is no wider stays whole until names are down to the next width
READABLE_NAME_WIDTH = 20

_ADDRESS_CHARACTERS = frozenset("0123456789abcdefABCDEF.:[]")


class Stage:
    """The order in which things give way. This is not an enum, because importing that module is slow."""

    NOISE = 1  # tags that say little, and the details of reasons
    DOMAINS = 2
    LENGTH = 3  # further tags, and the ends of long texts
    MINOR_COLUMNS = 4
    EXCEPTIONS = 5  # a few names that are much longer than the others
    LONG_HOSTS = 6
    WHOLE_COLUMNS = 7
    REMAINDERS = 8  # all but one tag, a few words of each text, and what short hosts share
    TAGS = 9
    TEXTS = 10
    LAST_RESORT = 11


class Column:
    """A column that is cut only as a last resort, in the middle of its cells."""

    def __init__(self, heading: str, cells: list[str]) -> None:
        self.heading = heading
        self.cells = cells
        self.mark = ellipsis()

    def offers(self) -> list[tuple[int, int]]:
        """Return the stages at which the column gives way, in order, each with the width that it then takes."""
        return [(Stage.LAST_RESORT, CUT_WIDTH_MIN + len(self.mark))]

    def within(self, width: int) -> list[str]:
        """Return the cells for `width`, which is at least that of the last offer. They may need less."""
        short = cut_distinctly({cell: cell for cell in self.cells}, width, self.mark)
        return [short[cell] for cell in self.cells]

    def width_of(self, cells: Iterable[str]) -> int:
        return max(map(display_width, [self.heading, *cells]))


class WholeColumn(Column):
    """A column that is hidden rather than cut, because a part of an address or a number looks like another one."""

    def __init__(self, heading: str, cells: list[str], stage: int) -> None:
        super().__init__(heading, cells)
        self._stage = stage

    def offers(self) -> list[tuple[int, int]]:
        return [(self._stage, HIDDEN)]

    def within(self, width: int) -> list[str]:
        return self.cells


class TextColumn(Column):
    """A column of text that is cut between words. A cell that does not fit is first replaced with its gist."""

    def __init__(self, heading: str, cells: list[str], gists: list[str] | None = None, keep_end: bool = False) -> None:
        super().__init__(heading, cells)
        self._keep_end = keep_end
        self._gists = [
            cell if gist == cell else gist + self.mark for cell, gist in zip(cells, gists or cells, strict=True)
        ]

    def offers(self) -> list[tuple[int, int]]:
        return [
            (Stage.NOISE, self.width_of(self._gists)),
            *((Stage.LENGTH, width) for width in TEXT_WIDTHS),
            (Stage.EXCEPTIONS, READABLE_TEXT_WIDTH),
            (Stage.REMAINDERS, TEXT_WIDTH_MIN + len(self.mark)),
            (Stage.TEXTS, HIDDEN),
        ]

    def within(self, width: int) -> list[str]:
        cut = _cut_start if self._keep_end else cut_end
        return [
            cell if display_width(cell) <= width else cut(gist, width, self.mark)
            for cell, gist in zip(self.cells, self._gists, strict=True)
        ]


class ReasonColumn(TextColumn):
    """What is wrong with each row. It gives way last, or first if it is empty."""

    def offers(self) -> list[tuple[int, int]]:
        if not any(self.cells):
            return [(Stage.NOISE, HIDDEN)]
        return [
            (Stage.NOISE, self.width_of(self.within(SHORT_REASON_WIDTH))),
            (Stage.LAST_RESORT, TEXT_WIDTH_MIN + len(self.mark)),
            (Stage.LAST_RESORT, HIDDEN),
        ]


class NameColumn(Column):
    """The names of members. `others` are those of the remaining members, so that a filter changes no short name."""

    def __init__(self, heading: str, cells: list[str], others: Iterable[str] = ()) -> None:
        super().__init__(heading, cells)
        self._shortener = NameShortener([*cells, *others], self.mark)
        self._hosts = self._shortener.without_domains()
        self._hosts_width = self.width_of(self._hosts[cell] for cell in cells)

    def offers(self) -> list[tuple[int, int]]:
        if self._hosts_width <= SHORT_NAME_WIDTH:
            usual_width = shortest_width = self._hosts_width
        else:
            shortest = self._shortener.shorten(0)
            usual_width = _usual_width([self._hosts[cell] for cell in self.cells])
            shortest_width = _usual_width([shortest[cell] for cell in self.cells])
        return [
            (Stage.DOMAINS, self._hosts_width),
            (Stage.EXCEPTIONS, usual_width),
            (Stage.LONG_HOSTS, max(shortest_width, SHORT_NAME_WIDTH)),
            (Stage.REMAINDERS, shortest_width),
            (Stage.LAST_RESORT, READABLE_NAME_WIDTH),
            *super().offers(),
        ]

    def within(self, width: int) -> list[str]:
        if width >= self.width_of(self.cells):
            return self.cells
        short = self._hosts if width >= self._hosts_width else self._cut_hosts(width)
        short = whole_where_fitting(short, min(width, self.width_of(short[cell] for cell in self.cells)))
        return [short[cell] for cell in self.cells]

    def _cut_hosts(self, width: int) -> dict[str, str]:
        short = self._shortener.without_domains(width)
        for cell in self.cells:
            short_width = display_width(short[cell])
            if short_width > max(width, display_width(cell) - SHARED_WIDTH_MIN):
                short[cell] = cell
        return cut_distinctly({cell: short[cell] for cell in self.cells}, width, self.mark)


def _usual_width(names: list[str]) -> int:
    """Return the width of the widest name, or less if only a few names are unusually wide."""
    widths = sorted(map(display_width, names), reverse=True)
    return min(widths[0], max(widths[len(widths) // FEW_NAMES], AMPLE_NAME_WIDTH))


def fit_columns(columns: list[Column], width: int, gap: int) -> dict[Column, list[str]]:
    """Return the columns that are shown, with their cells. They exceed `width` only if all offers were too little."""
    limits = {column: column.width_of(column.cells) for column in columns}

    def spare() -> int:
        return width + gap - sum(limit + gap for limit in limits.values() if limit != HIDDEN)

    # Within a stage, small cuts come first, and among equal offers that of the widest column.
    offers = [(stage, limit, column) for column in columns[::-1] for stage, limit in column.offers()]
    offers.sort(key=lambda offer: (offer[0], -offer[1], -limits[offer[2]]))
    taken = []
    for stage, limit, column in offers:
        if spare() >= 0:
            break
        if limit != HIDDEN:
            limit = max(limit, display_width(column.heading))
        if limit < limits[column]:
            taken.append((stage, column, limits[column]))
            limits[column] = limit
    settled = set()
    for stage, column, before in reversed(taken):
        if column in settled:
            continue
        limit = limits[column]
        limits[column] = before
        if spare() >= 0:
            continue
        settled.add(column)
        room = before + spare()
        # A part of a domain that all rows share would only be in the way.
        if limit != HIDDEN and room > limit and stage != Stage.DOMAINS:
            limit = room
        limits[column] = limit
        if limit != HIDDEN and stage != Stage.LAST_RESORT:
            limits[column] = min(limit, column.width_of(column.within(limit)))
    return {column: column.within(limit) for column, limit in limits.items() if limit != HIDDEN}


def cut_end(text: str, width: int, mark: str) -> str:
    """Return as many of the first words of `text` as fit `width` with the mark. An address is never cut."""
    if display_width(text) <= width:
        return text
    head = _head(text, width - len(mark))
    boundary = max(text.rfind(separator, 0, len(head) + 1) for separator in " ,")
    if boundary > len(head) // 2:
        head = head[:boundary]
    return head[: _address_span(text, len(head))[0]].rstrip(" ,;") + mark


def _cut_start(text: str, width: int, mark: str) -> str:
    """Return the mark and as much of the end of `text` as fits `width`, if possible from a slash or a space on."""
    if display_width(text) <= width:
        return text
    start = len(text) - len(_tail(text, width - len(mark)))
    start = next((index for index in range(start, len(text)) if text[index] in "/ "), start)
    return mark + text[_address_span(text, start)[1] :]


def _address_span(text: str, index: int) -> tuple[int, int]:
    """Return the start and end of the IP address that a cut at `index` would divide, or else `index` twice."""
    start = end = index
    while start > 0 and text[start - 1] in _ADDRESS_CHARACTERS:
        start -= 1
    while end < len(text) and text[end] in _ADDRESS_CHARACTERS:
        end += 1
    is_address = text.count(".", start, end) >= 3 or text.count(":", start, end) >= 2
    return (start, end) if is_address and start < index < end else (index, index)


def cut_distinctly(texts: dict[str, str], width: int, mark: str) -> dict[str, str]:
    """Cut the values of `texts` to `width`, although they share too little. Those that would look alike stay whole."""
    result = {key: text for key, text in texts.items() if display_width(text) <= width}
    taken = set(result.values())
    pending = {key: text for key, text in texts.items() if key not in result}
    for cut in (_cut_labels, _cut_middle, _cut_around_difference):
        alike: dict[str, list[str]] = {}
        ordered = sorted(pending, key=pending.__getitem__)
        for index, key in enumerate(ordered):
            neighbors = [pending[other] for other in ordered[max(index - 1, 0) : index + 2] if other != key]
            alike.setdefault(cut(pending[key], width, mark, neighbors), []).append(key)
        for short, keys in alike.items():
            if len(keys) == 1 and short not in taken and display_width(short) <= width:
                result[keys[0]] = short
                taken.add(short)
                del pending[keys[0]]
    return result | pending


def _cut_labels(text: str, width: int, mark: str, neighbors: list[str]) -> str:
    """Return the labels of a host name that fit, or all of `text` if that would lose what tells it from a neighbor."""
    end = text.replace(mark, "_" * len(mark)).rfind(".", 1, len(_head(text, width - len(mark))) + 1)
    return text if end < 0 or any(other.startswith(text[:end]) for other in neighbors) else text[:end] + mark


def _cut_middle(text: str, width: int, mark: str, neighbors: list[str]) -> str:
    room = width - len(mark)
    return _head(text, room - room // 2) + mark + _tail(text, room // 2)


def _cut_around_difference(text: str, width: int, mark: str, neighbors: list[str]) -> str:
    from os.path import commonprefix

    room = width - 2 * len(mark)
    difference = max((len(commonprefix([text, other])) for other in neighbors), default=0)
    before = _tail(text[:difference], room // 2)
    return mark + _head(before + text[difference:], room) + mark


def _head(text: str, width: int) -> str:
    """Return the longest start of `text` that fits `width`."""
    used = 0
    for index, character in enumerate(text):
        used += display_width(character)
        if used > width:
            return text[:index]
    return text


def _tail(text: str, width: int) -> str:
    """Return the longest end of `text` that fits `width`, without a combining character that has lost its base."""
    tail = _head(text[::-1], width)[::-1]
    while tail and display_width(tail[0]) == 0:
        tail = tail[1:]
    return tail
