// The timeline, with one row for the members that failed together. timeline.py decides what the rows are.
"use strict";

const TIMELINE_ROWS_SHOWN = 6; // further rows are behind a button
const TIMELINE_NAMES_SHOWN = 24;
const TICKS_MAX = 5;
const TICK_STEPS = [
  ...[10, 15, 30].map(n => n * SECOND),
  ...[1, 2, 5, 10, 15, 30].map(n => n * MINUTE),
  ...[1, 2, 3, 6, 12].map(n => n * HOUR),
  ...[1, 2, 7, 14, 30, 90, 365].map(n => n * DAY),
];

function timelineView(cluster, doubt) {
  const {timeline, now} = cluster;
  const labels = new Map([
    ["incident", "Incident"],
    ["period", timeline.since ? `Since ${timeline.since}` : "Last hour"],
    ["all", "All"],
  ]);
  const chosen = labels.has(view.range) ? view.range : timeline.since ? "period" : "incident";
  const {start, end, rows, rows_omitted: omitted} = timeline.ranges[chosen];
  const position = time => (100 * (Math.max(start, Math.min(end, time)) - start)) / (end - start);
  const ticks = timeTicks(start, end, now);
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
        [...labels].map(([name, label]) =>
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
    historyLink(cluster),
    h(
      "p",
      {class: "note"},
      `${formatPeriod(start, "to", end, now)} ${formatZone(end)}. `,
      omitted > 0 && `The ${formatCount(omitted)} least urgent rows are left out. `,
      sourceNote(cluster),
    ),
  );
}

function sourceNote({timeline, live, now}) {
  if (timeline.is_journal_cut)
    return `Only the journal's last ${formatCount(timeline.journal_events)} events were read.`;
  if (timeline.journal_events) return "";
  const seen = live ? `, and what the server has seen since ${formatMoment(timeline.watched_since, now)}` : "";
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
  const {members: names, tag} = row,
    id = `row ${row.key}`;
  const isOutage = row.state === "outage",
    state = isOutage ? "failed" : row.state;
  let label = names.length === 1 ? labelOf(cluster, names[0]) : pluralize(names.length, "member");
  if (isOutage) label = `service ${printable(names[0])}`;
  const isOneMember = !isOutage && names.length === 1 && cluster.byName.has(names[0]);
  const bars = row.bars.map(([start, end]) =>
    h("i", {
      class: end === null ? "lasts" : "over",
      style: {left: `${position(start)}%`, width: `${position(end ?? Infinity) - position(start)}%`},
    }),
  );
  return h(
    "li",
    {key: row.key, class: `is-${state}${row.is_old ? " old" : ""}`, "data-anchor": "item"},
    h(
      isOutage ? "div" : "button",
      {class: "row", ...(!isOutage && (isOneMember ? opensDetails(names[0]) : toggles(id)))},
      h(
        "span",
        {class: "what"},
        mark(state),
        h("b", {}, label),
        tag && h("span", {class: "tag"}, printable(tag)),
      ),
      h("span", {class: "when"}, rowText(row, cluster.now)),
      h("span", {class: "track"}, bars),
    ),
    !isOneMember && isExpanded(id) && nameList(cluster, names, `names ${id}`, TIMELINE_NAMES_SHOWN),
  );
}

function rowText(row, now) {
  const {state, reason, since, latest, repeats, lasts} = row,
    [lastStart, lastEnd] = row.bars.at(-1);
  const verb = {trouble: `${printable(reason ?? "in trouble")},`, outage: "no instance up"}[state] ?? state;
  if (repeats) return `${verb} ${repeats} times, ${lasts ? "now since" : "last at"} ${formatMoment(lastStart, now)}`;
  if (latest) return `${verb} ${formatOnset(row, now)}`;
  if (lasts) return `${verb} since ${formatMoment(since, now)}`;
  if (row.bars.length > 1) return `${verb} ${formatOnset({since, latest: lastStart}, now)}`;
  return `${verb} at ${formatMoment(since, now)}${endingText(row, lastEnd, now)}`;
}

function endingText({state, ending, members, since, over_by}, end, now) {
  if (!ending) return "";
  if (ending === "unknown") return state === "trouble" ? ", end unknown" : ", no longer listed";
  if (ending === "failed") return `, until ${members.length === 1 ? "the member" : "the members"} failed`;
  const length = formatLength(since, end, over_by);
  if (isLengthKnown(since, end, over_by)) return `, ${ending} after ${length}`;
  return `, ${ending} by ${formatMoment(over_by, now)}${length && `, after ${length}`}`;
}
