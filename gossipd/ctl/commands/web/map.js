// The map of round-trip times. Members lie on a logarithmic scale, in one lane for each value of a tag, so that a slow
// rack or zone stands out among a thousand. In a small cluster, each member has a lane of its own.
"use strict";

const LANES_MAX = 60;
const OWN_LANES_DEFAULT_MAX = 30; // up to this many members, each has its own lane at first
const SLOWEST_SHOWN = 5;
const SLOW_FACTOR = 5; // a lane that is so much slower than the cluster comes first
const CROWDED_MEMBERS = 60; // a lane with more members is higher
const MARKS_SHOWN = 5; // in a lane, further members without a measurement are behind a button
const SCALE_SLACK = 4; // a little more than the ratio between two ticks
const RTT_MIN_MS = 0.01;
const RTT_TICKS_MS = [0.01, 0.03, 0.1, 0.3, 1, 3, 10, 30, 100, 300, 1000, 3000, 10000, 30000];

let scale = {low: Infinity, high: 0}; // the ends of the axis that was last drawn

function mapView(cluster, members) {
  const choices = laneChoices(cluster);
  if (!choices.has(view.lanes)) view.lanes = defaultLanes(cluster, choices);
  const isMeasured = member => member.rtt > 0 && member.name !== cluster.node;
  const times = cluster.members.filter(isMeasured).map(member => Math.max(RTT_MIN_MS, member.rtt));
  const {low, high} = fitScale(times);
  const position = ms =>
    `${(5 + (90 * Math.log(Math.min(high, Math.max(low, ms)) / low)) / Math.log(high / low || 1)).toFixed(1)}%`;
  const ticks = RTT_TICKS_MS.filter(ms => low <= ms && ms <= high);
  const usual = medianOf(times);
  const lanes = lanesOf(cluster, members).map(([label, members]) => {
    const failed = members.filter(member => member.state === "failed").length,
      median = medianOf(members.filter(isMeasured).map(member => member.rtt));
    return {label, members, failed, median, standsOut: 2 * failed > members.length || median > SLOW_FACTOR * usual};
  });
  const lost = lane => lane.failed / lane.members.length;
  lanes.sort((a, b) => compare(b.standsOut, a.standsOut) || lost(b) - lost(a));
  const slowest = members
    .filter(isMeasured)
    .sort((a, b) => b.rtt - a.rtt)
    .slice(0, SLOWEST_SHOWN);
  return h(
    "div",
    {id: "map", style: {"--grid": ticks.map(ms => `var(--grid-line) ${position(ms)} 0 / 1px 100% no-repeat`).join()}},
    h(
      "div",
      {class: "options"},
      h(
        "label",
        {},
        "One lane for each ",
        h(
          "select",
          {onchange: event => changeView({lanes: event.target.value})},
          [...choices].map(([value, label]) => h("option", {key: value, value, selected: value === view.lanes}, label)),
        ),
      ),
      slowest.length > 0 &&
        h(
          "div",
          {class: "names", "data-list": true},
          h("span", {class: "dim"}, "Slowest: "),
          slowest.map(({name, rtt}) => nameButton(cluster, name, h("span", {class: "dim"}, ` ${formatRtt(rtt)}`))),
        ),
    ),
    cluster.members.some(member => member.state === "alive" && member.name !== cluster.node && !isMeasured(member)) &&
      h("p", {class: "note"}, "Some members have no measurement yet, because this node probes only one at a time."),
    h(
      "div",
      {class: "lane scale"},
      h("span", {}, "Median, and each round trip in ms"),
      h(
        "div",
        {class: "axis"},
        ticks.map(ms => h("span", {key: ms, style: {left: position(ms)}}, String(ms))),
      ),
      h("span", {}, "No measurement"),
    ),
    h(
      "div",
      {"data-list": true, onclick: onMarkClick, onpointerover: showMarkName},
      lanes.map(lane => laneView(cluster, lane, isMeasured, position)),
    ),
  );
}

// Returns the ends of the axis. They stay while it is only a little too long, or else one member that hovers around a
// tick would make all dots jump.
function fitScale(times) {
  const low = RTT_TICKS_MS.findLast(ms => ms <= times.reduce((a, b) => Math.min(a, b), times[0] ?? 1));
  const high = RTT_TICKS_MS.find(ms => ms > times.reduce((a, b) => Math.max(a, b), low)) ?? RTT_TICKS_MS.at(-1);
  const isClose = (outer, inner) => inner <= outer && outer <= SCALE_SLACK * inner;
  scale = {low: isClose(low, scale.low) ? scale.low : low, high: isClose(scale.high, high) ? scale.high : high};
  return scale;
}

const medianOf = numbers => Float64Array.from(numbers).sort()[numbers.length >> 1];

// Returns the label of each way to form lanes, by its value in the view.
function laneChoices(cluster) {
  const choices = new Map(cluster.members.length <= LANES_MAX ? [["member", "member"]] : []);
  for (const {key, values} of cluster.tags) if (values.length <= LANES_MAX) choices.set(`tag ${key}`, printable(key));
  return choices.set("state", "state of health");
}

// Prefers the tag that the members with a trouble share, and then the one that divides the cluster most finely.
function defaultLanes(cluster, choices) {
  if (cluster.members.length <= OWN_LANES_DEFAULT_MAX) return "member";
  const shared = cluster.groups.flatMap(group => group.shared_tags.map(tag => tag.key));
  const finest = cluster.tags
    .filter(({values}) => values.length > 1 && values.length <= cluster.members.length / 4)
    .sort((a, b) => b.values.length - a.values.length)
    .map(({key}) => key);
  return [...shared, ...finest].map(key => `tag ${key}`).find(choice => choices.has(choice)) ?? "state";
}

// Returns [label, members] for each lane, in the server's order.
function lanesOf(cluster, members) {
  if (view.lanes === "member") return members.map(member => [member.label, [member]]);
  if (view.lanes === "state") return [...membersByState(members)];
  const {key, values} = cluster.tags.find(({key}) => view.lanes === `tag ${key}`);
  const byValue = groupBy(members, member => member.tags.find(([own]) => own === key)?.[1]);
  return [...values.map(({value}) => value), undefined]
    .filter(value => byValue.has(value))
    .map(value => [value === undefined ? `no ${printable(key)}` : tagText(key, value), byValue.get(value)]);
}

function laneView(cluster, lane, isMeasured, position) {
  const {label, members, failed} = lane,
    median = lane.median ? formatRtt(lane.median) : "";
  // The unhealthy members are drawn last, so that no dot covers them.
  const measured = members.filter(isMeasured).sort((a, b) => compare(a.state !== "alive", b.state !== "alive"));
  const isOwn = view.lanes === "member",
    isCrowded = measured.length > CROWDED_MEMBERS;
  const marked = members.filter(member => !isMeasured(member) && (isOwn || member.state !== "alive"));
  const waiting = members.length - measured.length - marked.length;
  const id = `lane ${label}`,
    isLong = marked.length > 2 * MARKS_SHOWN;
  let summary = `${pluralize(members.length, "member")}${median && ` · ${median}`}`;
  if (isOwn) summary = median || (members[0].name === cluster.node ? "this node" : members[0].state);
  else if (failed)
    summary = `${formatCount(failed)} of ${formatCount(members.length)} failed${median && ` · ${median}`}`;
  return h(
    "div",
    {
      key: label,
      class: `lane${isCrowded ? " crowded" : ""}`,
      role: "group",
      "aria-label": label,
      "data-anchor": "item",
    },
    h("span", {class: "what"}, h("b", {}, label), " ", h("span", {class: failed ? "failed" : "dim"}, summary)),
    h(
      "svg",
      {},
      measured.map(member => dotView(member, position(member.rtt), measured.length > 1)),
    ),
    h(
      "span",
      {class: "unmeasured"},
      (isLong && !isExpanded(id) ? marked.slice(0, MARKS_SHOWN) : marked).map(member =>
        memo("span", member.name, [member.state, isSelected(member.name)], () =>
          h("span", markAttributes(member), MARKS[member.state]),
        ),
      ),
      isLong &&
        h(
          "button",
          {key: "more", class: "link", ...ITEM, ...toggles(id)},
          isExpanded(id) ? "Show fewer" : `${formatCount(marked.length - MARKS_SHOWN)} more`,
        ),
      waiting > 0 && h("small", {key: "waiting", class: "dim"}, `${formatCount(waiting)} alive`),
    ),
  );
}

const isSelected = name => view.selected?.name === name;

function markAttributes({name, state}) {
  return {
    class: state,
    role: "button",
    "data-name": name,
    "aria-label": `${printable(name)}, ${state}`,
    "aria-expanded": String(isSelected(name)),
    ...ITEM,
  };
}

function dotView(member, x, hasOthers) {
  const {name, state} = member,
    tag = state === "alive" ? "circle" : "text";
  return memo(tag, name, [x, state, hasOthers, isSelected(name)], () => {
    // The height means nothing. It comes from the name, so that dots neither hide each other nor jump.
    const hash = [...name].reduce((hash, character) => (hash * 131 + character.codePointAt(0)) % 9973, 0);
    const y = `${hasOthers ? 20 + ((hash * 37) % 61) : 50}%`;
    if (tag === "circle") return h(tag, {...markAttributes(member), cx: x, cy: y, r: 4});
    return h(tag, {...markAttributes(member), x, y}, MARKS[state]);
  });
}

// The marks share one tooltip, because a title element in each would double the size of the map.
function showMarkName({target, currentTarget}) {
  currentTarget.title = printable(target.dataset.name ?? "");
}

function onMarkClick({target}) {
  const element = target.closest("[data-name]");
  if (element) toggleDetails(element.dataset.name, element, false);
}
