// The timeline, with one row for the members that failed together. history.js decides what the rows are.
"use strict";

const TIMELINE_ROWS_SHOWN = 6; // further rows are behind a button
const TIMELINE_NAMES_SHOWN = 24;
const BARS_MAX = 200; // a row has no room for more bars than this
const TICKS_MAX = 5;
const TICK_STEPS = [
  ...[10, 15, 30].map(n => n * SECOND),
  ...[1, 2, 5, 10, 15, 30].map(n => n * MINUTE),
  ...[1, 2, 3, 6, 12].map(n => n * HOUR),
  ...[1, 2, 7, 14, 30, 90, 365].map(n => n * DAY),
];

function timelineView(past, doubt) {
  const {cluster} = past,
    {data, now} = cluster;
  const first = Math.min(past.bursts[0]?.from ?? now, periodStart(cluster));
  const ranges = new Map([
    ["incident", ["Incident", incidentRange(past)]],
    ["period", [data.since ? `Since ${data.since}` : "Last hour", [periodStart(cluster), now]]],
    ["all", ["All", [first - (now - first) / 20, now]]],
  ]);
  const chosen = ranges.has(view.range) ? view.range : data.since ? "period" : "incident";
  const [start, end] = ranges.get(chosen)[1];
  const position = time => (100 * (Math.max(start, Math.min(end, time)) - start)) / (end - start);
  const rows = timelineRows(past, start, end),
    ticks = timeTicks(start, end, now);
  const shown = rows.filter(
    (row, i) => i < TIMELINE_ROWS_SHOWN || isExpanded("timeline") || isExpanded(`row ${row.key}`),
  );
  const hidden = rows.length - shown.length;
  return h(
    "section",
    {id: "timeline", "aria-labelledby": "timeline-title", "data-anchor": "section"},
    h(
      "div",
      {class: "bar"},
      h("h2", {id: "timeline-title"}, "Timeline"),
      lastKnown(doubt),
      segments(
        "Range",
        [...ranges].map(([name, [label]]) =>
          h("button", {...chooses("range", name), "aria-pressed": String(name === chosen)}, label),
        ),
      ),
    ),
    rows.length
      ? h(
          "div",
          {class: "chart"},
          h(
            "div",
            {class: "axis", "aria-hidden": "true"},
            ticks.map(({time, label}) => h("span", {style: {left: `${position(time)}%`}}, label)),
          ),
          h(
            "ul",
            {},
            shown.map(row => timelineRowView(cluster, row, position)),
          ),
        )
      : h("p", {class: "empty"}, `No change is known since ${formatMoment(start, now)}.`),
    (hidden > 0 || (isExpanded("timeline") && rows.length > TIMELINE_ROWS_SHOWN)) &&
      h(
        "button",
        {class: "link more", ...toggles("timeline")},
        hidden ? `Show ${pluralize(hidden, "more row")}` : "Show fewer",
      ),
    h(
      "p",
      {class: "note"},
      `${formatPeriod(start, "to", end, now)} ${formatZone(end)}. `,
      sourceNote(past),
    ),
  );
}

function sourceNote({cluster: {data, now}, watchedSince}) {
  if (data.changes.length >= data.changes_max)
    return `Only the journal's last ${formatCount(data.changes_max)} events were read.`;
  if (data.changes.length) return "";
  const seen = data.live ? `, and what this page has seen since ${formatMoment(watchedSince, now)}` : "";
  return `No journal entries are available, so this shows only each member's last change${seen}.`;
}

// Returns {time, label} for round times between `start` and `end`. The first tick of another day has its date.
function timeTicks(start, end, now) {
  const step = TICK_STEPS.find(step => (end - start) / step <= TICKS_MAX) ?? (end - start) / TICKS_MAX;
  const offset = new Date(end).getTimezoneOffset() * MINUTE,
    margin = (end - start) / 14;
  const ticks = [];
  let previous = isSameDay(start, now) ? now : 0;
  for (let time = Math.ceil((start + margin - offset) / step) * step + offset; time <= end - margin; time += step) {
    const clock = formatClock(time).slice(0, step < MINUTE ? 8 : 5);
    let label = clock;
    if (step >= DAY)
      label = formatDay(time + HOUR); // daylight saving time may have moved midnight by an hour
    else if (!isSameDay(time, previous)) label = `${formatDay(time)}\n${clock}`;
    ticks.push({time, label});
    previous = time;
  }
  return ticks;
}

function timelineRowView(cluster, row, position) {
  const {state, names, bursts} = row,
    id = `row ${row.key}`,
    tag = isBad(row) && rowTag(row, cluster);
  const isOneMember = names.length === 1 && cluster.byName.has(names[0]);
  const bars = bursts.slice(-BARS_MAX).map(({from, to}) =>
    h("i", {
      class: to === Infinity ? "lasts" : "over",
      style: {left: `${position(from)}%`, width: `${position(to) - position(from)}%`},
    }),
  );
  const byName = (a, b) => compare(cluster.byName.get(a)?.nameKey ?? a, cluster.byName.get(b)?.nameKey ?? b);
  return h(
    "li",
    {key: row.key, class: `is-${state}${row.isOld ? " old" : ""}`, "data-anchor": "item"},
    h(
      "button",
      {class: "row", ...(isOneMember ? opensDetails(names[0]) : toggles(id))},
      h(
        "span",
        {class: "what"},
        mark(state),
        h("b", {}, names.length === 1 ? labelOf(cluster, names[0]) : pluralize(names.length, "member")),
        tag && h("span", {class: "tag"}, tag),
      ),
      h("span", {class: "when"}, rowText(row, cluster.now)),
      h("span", {class: "track"}, bars),
    ),
    !isOneMember && isExpanded(id) && nameList(cluster, [...names].sort(byName), `names ${id}`, TIMELINE_NAMES_SHOWN),
  );
}

function rowText({state, names, bursts, from, lasts}, now) {
  const last = bursts.at(-1);
  const verb = state === "trouble" ? `${printable(last.episodes[0].reason ?? "in trouble")},` : state;
  if (bursts.length > 1 && last.names.size === names.length) {
    return `${verb} ${bursts.length} times, ${lasts ? "now since" : "last at"} ${formatMoment(last.from, now)}`;
  }
  const latest = last.episodes.at(-1).from;
  if (isSpread(from, latest)) return `${verb} ${formatOnset(from, latest, now)}`;
  if (lasts) return `${verb} since ${formatMoment(from, now)}`;
  return `${verb} at ${formatMoment(from, now)}${endingText(last, last.to - from)}`;
}

function endingText(burst, duration) {
  if (burst.state === "failed" && burst.ending === undefined) return ", no longer listed";
  if (burst.ending === "failed") return `, until ${burst.names.size === 1 ? "the member" : "the members"} failed`;
  if (duration <= 0 || !isBad(burst)) return "";
  return `, ${burst.ending === "removed" ? "removed" : "over"} after ${formatDuration(duration)}`;
}
