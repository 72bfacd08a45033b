"""The streams of an RPC connection: opens and stops them, and delivers events and log lines to them."""

from __future__ import annotations

from collections.abc import Callable

from gossipd.core.effects import DEBUG, ERROR, INFO, WARNING
from gossipd.core.event_filters import matches_event, parse_filters
from gossipd.core.events import Event, QueryEvent
from gossipd.daemon.rpc.budget import Budget
from gossipd.daemon.rpc.codec import encode, encode_reply
from gossipd.daemon.rpc.connection import Commands, Connection, Shared, Stream
from gossipd.daemon.rpc.identity import ClientIdentity
from gossipd.daemon.rpc.notices import NoticeKind
from gossipd.daemon.rpc.records import ToWallTime, query_body
from gossipd.daemon.rpc_permissions import Permission
from gossipd.errors import CommandError

STREAMS_MAX = 16
"""The limit on streams per connection, as every event is matched against each one.

Serf has no limit, and its own clients open one or two.
"""
PENDING_QUERIES_MAX = 4096
"""How many incoming queries are remembered for one client to respond to. Beyond that, the oldest is forgotten."""
ALL_EVENTS = parse_filters("*")
"""The filter of the stream that `serf monitor` opens along with the log. That command never responds to queries."""
LOG_LEVELS = {"TRACE": 0, "DEBUG": DEBUG, "INFO": INFO, "WARN": WARNING, "ERR": ERROR}
"""Serf's names for the log levels in a `monitor` request."""


class StreamingConnection(Connection):
    """A connection together with the streams that its client has opened."""

    def __init__(
        self, commands: Commands, shared: Shared, client: ClientIdentity, budget: Budget, wake: Callable[[], None]
    ) -> None:
        super().__init__(commands, shared, client, budget, wake)
        self._engine = shared.backend.engine
        self._streams: dict[int, Stream] = {}  # the event streams, by sequence number
        self._monitor: Stream | None = None  # the stream of log lines
        self._pending_queries: dict[int, QueryEvent] = {}  # incoming queries, by their number on this connection
        self._last_query_number = 0

    @property
    def _to_wall_time(self) -> ToWallTime | None:
        """The conversion to Unix time if the client has gossipd's own view, and None if it has Serf's view."""
        return self._engine.wall if self._own_view else None

    # --- The interface for the server ---

    def on_event(self, event: Event, now: float) -> None:
        """Queue a record for each stream whose filters match `event`. `now` is in monotonic seconds."""
        self._now = now
        if isinstance(event, QueryEvent) and event.has_body:
            return  # A client would not check the signature, and does not expect so large a payload.
        try:
            for stream in tuple(self._streams.values()):
                if matches_event(stream.filters, event):
                    self._send_event(stream, event)
        except Exception as error:
            self._close_after_bug(error)
        if self._output or self.closed:
            self._wake()

    def may_respond(self, query: QueryEvent) -> bool:
        """Return True if one of the client's streams receives `query` and the client might respond to it."""
        try:
            return not query.has_body and any(
                stream.responds and matches_event(stream.filters, query) and not self._belongs_to_serf_monitor(stream)
                for stream in self._streams.values()
            )
        except Exception as error:
            self._close_after_bug(error)
            return False

    def _belongs_to_serf_monitor(self, stream: Stream) -> bool:
        """Return True if the client follows the log and `stream` has all events, which is what `serf monitor` does."""
        return self._monitor is not None and stream.filters == ALL_EVENTS

    def close(self) -> None:
        """Close the connection and end all of its streams."""
        super().close()
        self._streams.clear()
        self._pending_queries.clear()
        self._end_monitor()

    # --- Streams ---

    def _open_stream(self, seq: int, filter_text: str, watch_only: bool) -> None:
        """Handle `stream`: subscribe the client to the events that match `filter_text`.

        With `watch_only`, the client declares that it will not respond to the queries that it receives.
        """
        filters = parse_filters(filter_text)
        if seq in self._streams:
            raise CommandError("Stream with given sequence exists")
        if len(self._streams) >= STREAMS_MAX:
            raise CommandError(f"More than {STREAMS_MAX} streams on one connection")
        self._reply(seq, ends_write=True)  # Old clients treat the last object of their first read as the header.
        responds = not watch_only and self._client.permission >= Permission.EVENT
        self._streams[seq] = Stream(seq, filters, responds)

    def _send_event(self, stream: Stream, event: Event) -> None:
        """Queue the record for `event` on `stream`. If the stream is full, drop the event and log a warning."""
        if self.closed:
            return
        if stream.is_full:
            self._shared.notice(NoticeKind.EVENTS_DROPPED, self._client.peer)
            return
        if isinstance(event, QueryEvent):
            body = query_body(event, self._register_query(event), self._own_view)
        else:
            body = self._shared.bodies.event(event, self._to_wall_time)
        self._enqueue(encode_reply(stream.seq, body=body), stream)

    def _register_query(self, event: QueryEvent) -> int:
        """Remember an incoming query, and return the new number with which the client may respond to it.

        The oldest queries are forgotten first if they have expired or if there are too many.
        """
        pending = self._pending_queries
        while pending:
            oldest = next(iter(pending))
            if pending[oldest].deadline > self._now and len(pending) < PENDING_QUERIES_MAX:
                break
            del pending[oldest]
        self._last_query_number += 1
        pending[self._last_query_number] = event
        return self._last_query_number

    def _open_monitor(self, seq: int, level_name: str) -> None:
        """Handle `monitor`: send the recent log lines of at least the given level, and then each new one."""
        level_name = level_name.upper()
        if level_name not in LOG_LEVELS:
            raise CommandError(f"Unknown log level: {level_name}")
        if self._monitor is not None:
            raise CommandError("Monitor already exists")
        level = LOG_LEVELS[level_name]
        self._reply(seq, ends_write=True)
        self._monitor = Stream(seq)
        for line in self._shared.log.recent(level):
            self._send_log_line(level, line)
        self._shared.log.add_listener(self._send_log_line, level)

    def _send_log_line(self, level: int, line: str) -> None:
        """Queue `line` on the monitor stream, or drop it if the stream is full.

        `level` is unused, because the log has already filtered by level.
        """
        monitor = self._monitor
        if monitor is None or self.closed:
            return
        if not monitor.is_full:
            monitor.dropping = False
            self._enqueue(encode_reply(monitor.seq, body=encode({"Log": line})), monitor)
            self._wake()
        elif not monitor.dropping:
            monitor.dropping = True  # This must come first, because the warning is itself a log line.
            self._shared.notice(NoticeKind.LOG_LINES_DROPPED, self._client.peer)

    def _end_monitor(self) -> None:
        """Stop sending log lines to the client, if it was following the log."""
        if self._monitor is not None:
            self._monitor = None
            self._shared.log.remove_listener(self._send_log_line)

    def _stop_stream(self, seq: int, stream_seq: int) -> None:
        """Handle `stop`: end the event stream or monitor that request `stream_seq` has opened, if there is one."""
        self._streams.pop(stream_seq, None)
        if self._monitor is not None and self._monitor.seq == stream_seq:
            self._end_monitor()
        self._reply(seq)
