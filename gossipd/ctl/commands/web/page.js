"use strict";
const VISIBLE_MS = 2000;    // the polling interval while the tab is visible
const HIDDEN_MS = 20000;    // the polling interval while it is hidden
const NAMED_MAX = 100;      // in a larger cluster, the map names only the members that are not healthy
const TROUBLES_MAX = 6;     // how many troubles are listed with their advice
const WHO_MAX = 20;         // how many members a trouble in that list names
const ROWS_MAX = 40;        // how many members the timeline shows
const MARK = {alive: "●", trouble: "◐", failed: "✕", left: "○"};
const SERVICE_CAUSES = ["service", "outage", "drained", "check"];   // these troubles say nothing about the path to a member
const DISTANCE = "round-trip time";
// The state of a member after each kind of event.
const STATE_AFTER = {"member-join": "alive", "member-failed": "failed", "member-leave": "left", "member-reap": "left",
  "trouble": "trouble", "trouble-over": "alive", "isolated": "trouble", "reconnected": "alive"};
const RINGS_MS = [0.3, 1, 3, 10, 30, 100, 300];     // the round-trip times at which the map has a ring
const $ = id => document.getElementById(id);
let data = JSON.parse($("data").textContent);
let chosen = "";            // the name of the selected member
let pollError = "";         // why the last poll failed
let timer = 0;

// Creates an HTML or SVG element. Children are text or elements, never markup, as names and tags may hold anything.
function make(tag, attributes, ...children) {
  const svg = ["svg", "g", "circle", "text", "path", "rect", "title"].includes(tag);
  const element = svg ? document.createElementNS("http://www.w3.org/2000/svg", tag) : document.createElement(tag);
  for (const [key, value] of Object.entries(attributes)) element.setAttribute(key, value);
  element.append(...children);
  return element;
}

const troublesOf = name => data.status.troubles.filter(trouble => trouble.members.includes(name));
const adviceOf = trouble => trouble.advice ? [make("code", {}, trouble.advice)] : [];

// Returns the state in which a member is drawn: one of the keys of MARK.
function stateOf(member) {
  if (member.status === "failed") return "failed";
  if (member.status !== "alive") return "left";
  return member.state === "suspect" || troublesOf(member.name).some(one => one.cause !== "drained") ? "trouble" : "alive";
}

const isCutOff = member => member.state === "suspect"
  || troublesOf(member.name).some(trouble => !SERVICE_CAUSES.includes(trouble.cause));

// Formats the time that has passed since `moment`, rounded to a single unit.
function age(moment) {
  const seconds = Math.max(0, (Date.parse(data.now) - Date.parse(moment)) / 1000);
  if (seconds < 60) return `${Math.round(seconds)} s`;
  if (seconds < 5400) return `${Math.round(seconds / 60)} min`;
  if (seconds < 172800) return `${Math.round(seconds / 3600)} h`;
  return `${Math.round(seconds / 86400)} days`;
}

const durationSuffix = moment => Date.parse(data.now) - Date.parse(moment) < 1000 ? "" : ` (for ${age(moment)})`;
const clock = moment => new Date(moment).toLocaleTimeString("en-GB");

// Makes `element` select the member `name` when it is activated by mouse or keyboard, and returns it.
function makeSelectable(element, name, state) {
  element.dataset.name = name;
  element.setAttribute("aria-label", `${name}, ${state}`);
  element.classList.toggle("chosen", name === chosen);
  element.onclick = () => { chosen = name; draw(); };
  element.onkeydown = event => {
    if (event.key === "Enter" || event.key === " ") { event.preventDefault(); element.onclick(); }
  };
  return element;
}

// Returns the button for a member. A healthy member's button shows its name only if `named` is set.
function button(member, named) {
  const state = stateOf(member), element = make("button", {class: state, title: member.name}, MARK[state]);
  if (named || state !== "alive") element.append(make("span", {}, " " + member.name));
  return makeSelectable(element, member.name, state);
}

// --- The list of troubles

function drawTroubles() {
  const known = new Map(data.members.map(member => [member.name, member]));
  const all = data.status.troubles;
  const items = all.slice(0, TROUBLES_MAX).map(trouble => {
    const who = trouble.members.slice(0, WHO_MAX)
      .flatMap(name => [known.has(name) ? button(known.get(name), true) : name, " "]);
    if (trouble.members.length > WHO_MAX) who.push(`and ${trouble.members.length - WHO_MAX} more: `);
    return [make("p", {}, ...(who.length ? who : ["this machine: "]), trouble.reason + durationSuffix(trouble.since)),
      ...adviceOf(trouble)];
  });
  $("wrong").replaceChildren(make("h2", {}, "What is wrong"), ...(items.length ? items.flat() : ["Nothing."]),
    ...(all.length > TROUBLES_MAX ? [`And ${all.length - TROUBLES_MAX} more: `, make("code", {}, "gossipctl status")] : []));
}

// --- The map of members

// Returns a radial map with this node at the center, and the others at a distance that grows with the logarithm of
// their round-trip time.
function byDistance(members) {
  const width = Math.max(280, Math.min($("map").clientWidth, 620));
  const radius = width / 2 - 75;
  const centerX = width / 2, centerY = radius + 30;
  const maxMs = Math.max(1, ...members.map(member => member.rtt_ms ?? 0)) * 1.2;
  const distance = ms => radius * Math.log(1 + ms / 0.1) / Math.log(1 + maxMs / 0.1);
  const map = make("svg", {viewBox: `0 0 ${width} ${2 * centerY}`, role: "group"});
  const taken = [];     // the boxes that labels must not overlap, as [left, top, right, bottom]
  for (const ms of RINGS_MS.filter(ms => ms < maxMs)) {
    map.append(make("circle", {class: "ring", cx: centerX, cy: centerY, r: distance(ms)}),
      make("text", {class: "dim", x: centerX, y: centerY + distance(ms) - 3, "text-anchor": "middle"}, `${ms} ms`));
    taken.push([centerX - 22, centerY + distance(ms) - 14, centerX + 22, centerY + distance(ms)]);
  }
  const others = members.filter(member => member.name !== data.status.node);
  const places = new Map(others.map((member, i) => {
    const angle = 2 * Math.PI * i / others.length - 1.2;
    const r = member.rtt_ms === null ? radius + 14 : Math.max(16, distance(member.rtt_ms));
    return [member, [centerX + r * Math.cos(angle), centerY + r * Math.sin(angle)]];
  }));
  for (const member of members) if (!places.has(member)) places.set(member, [centerX, centerY]);
  for (const [x, y] of places.values()) taken.push([x - 8, y - 8, x + 8, y + 8]);
  // Unhealthy members come first, so that they get the free space for labels.
  const ordered = [...places].sort(([a], [b]) => (stateOf(a) === "alive") - (stateOf(b) === "alive"));
  for (const [member, [x, y]] of ordered) {
    const state = stateOf(member);
    const marker = make("g", {tabindex: 0, role: "button"}, make("title", {}, member.name));
    if (state === "trouble" && isCutOff(member)) map.prepend(make("path", {class: "cut", d: `M${centerX},${centerY}L${x},${y}`}));
    marker.append(make("circle", {class: "halo", cx: x, cy: y, r: 11}),
      make("text", {class: `mark ${state}`, x, y: y + 5}, MARK[state]),
      ...placeLabel(member.name, x, y, x >= centerX, taken));
    map.append(makeSelectable(marker, member.name, state));
  }
  return [map];
}

// Returns a list with the label at the first free position beside the mark at (x, y), or an empty list if none is free.
function placeLabel(name, x, y, toTheRight, taken) {
  const shown = name.length > 18 ? name.slice(0, 17) + "…" : name, width = 7.4 * shown.length;
  const right = [[12, 4], [10, 18], [10, -10]], left = right.map(([dx, dy]) => [-dx - width, dy]);
  for (const [dx, dy] of [...(toTheRight ? [...right, ...left] : [...left, ...right]), [-width / 2, 21], [-width / 2, -12]]) {
    const box = [x + dx, y + dy - 10, x + dx + width, y + dy + 2];
    if (taken.every(other => box[2] < other[0] || other[2] < box[0] || box[3] < other[1] || other[3] < box[1])) {
      taken.push(box);
      return [make("text", {x: x + dx, y: y + dy}, shown)];
    }
  }
  return [];
}

// Returns one paragraph of members for each value of `tag`, starting with those that have the most unhealthy members.
function byTag(members, tag) {
  const groups = new Map();
  for (const member of members) {
    const value = member.tags[tag] ?? "";
    groups.set(value, [...(groups.get(value) ?? []), member]);
  }
  const unhealthy = group => group.filter(member => stateOf(member) !== "alive").length;
  const sorted = [...groups].sort(([a, groupA], [b, groupB]) => unhealthy(groupB) - unhealthy(groupA) || (a < b ? -1 : 1));
  return sorted.map(([value, group]) => {
    const counts = ["failed", "trouble", "left"].map(state => [state, group.filter(m => stateOf(m) === state).length]);
    const title = [`${value || `no ${tag}`}: ${group.length}`, ...counts.filter(([, n]) => n).map(([s, n]) => `${n} ${s}`)];
    return make("p", {}, make("b", {}, title.join(", ")), make("br", {}),
      ...group.map(member => button(member, members.length <= NAMED_MAX)));
  });
}

function drawMap() {
  const members = data.members;
  const tags = [...new Set(members.flatMap(member => Object.keys(member.tags)))].sort();
  let choices = [DISTANCE, ...tags];
  if (members.length > NAMED_MAX) choices = tags.length ? tags : ["tag"];
  const by = $("by");
  // The menu is rebuilt only if its choices have changed, because it may be open.
  if (choices.join("\n") !== [...by.options].map(option => option.value).join("\n")) {
    const before = by.value;
    by.replaceChildren(...choices.map(choice => make("option", {value: choice}, choice)));
    by.value = [before, choices[0] === DISTANCE ? DISTANCE : "role", choices[0]].find(choice => choices.includes(choice));
  }
  $("map").replaceChildren(...(by.value === DISTANCE ? byDistance(members) : byTag(members, by.value)));
}

// --- The details of the selected member

function drawChosen() {
  const member = data.members.find(member => member.name === chosen), panel = $("chosen");
  if (!member) { panel.replaceChildren(make("h2", {}, "Choose a member to see what happened to it.")); return; }
  const state = stateOf(member), tags = Object.entries(member.tags).map(([key, value]) => `${key}=${value}`).join(", ");
  const changes = data.changes.filter(change => change.names.includes(chosen)).slice(-12).reverse();
  panel.replaceChildren(
    make("h2", {}, make("span", {class: state}, MARK[state]), ` ${member.name}`),
    make("p", {}, make("b", {}, member.state === "suspect" ? "suspect" : member.status),
      member.since ? ` for ${age(member.since)}` : "", member.reason ? `: ${member.reason}` : ""),
    ...troublesOf(chosen).flatMap(trouble => [make("p", {}, trouble.reason), ...adviceOf(trouble)]),
    make("p", {class: "dim"}, [member.address, tags, member.rtt_ms === null ? "" : `${member.rtt_ms.toFixed(1)} ms from here`]
      .filter(Boolean).join(" · ")),
    make("ul", {}, ...changes.map(change => make("li", {}, make("span", {class: "dim"}, clock(change.time) + " "),
      change.event, change.reason ? `: ${change.reason}` : ""))));
}

// --- The timeline

function drawTimeline() {
  const end = Date.parse(data.now), rows = new Map();
  const start = data.since && data.changes.length ? Date.parse(data.changes[0].time) : end - 3600e3;
  for (const change of data.changes) {
    // A member whose first event is not a return must have been alive until then.
    const before = STATE_AFTER[change.event] === "alive" ? [] : [{time: new Date(start), event: "member-join"}];
    for (const name of STATE_AFTER[change.event] ? change.names : []) rows.set(name, [...(rows.get(name) ?? before), change]);
  }
  const shown = [...rows].slice(0, ROWS_MAX), width = $("time").clientWidth || 320, x0 = Math.min(140, width / 3);
  const x = time => x0 + (width - x0) * (Math.max(start, time) - start) / Math.max(1, end - start);
  $("when").textContent = (data.since ? `Since ${data.since}` : "The last hour")
    + (rows.size ? "" : ": this machine's journal has no changes that this user may read")
    + (rows.size > ROWS_MAX ? `: ${ROWS_MAX} of ${rows.size} members that changed` : "");
  const time = $("time"), height = 20 * shown.length;
  time.setAttribute("viewBox", `0 0 ${width} ${height + 22}`);
  time.replaceChildren(...shown.flatMap(([name, changes], row) => [
    make("text", {x: 0, y: 20 * row + 14}, name.length > x0 / 7 ? name.slice(0, x0 / 7 - 1) + "…" : name),
    ...changes.map((change, i) => {
      const state = STATE_AFTER[change.event], from = x(Date.parse(change.time)), thick = state === "alive" ? 3 : 11;
      const to = i + 1 < changes.length ? x(Date.parse(changes[i + 1].time)) : width;
      return make("rect", {class: state, x: from, y: 20 * row + 10 - thick / 2, width: Math.max(2, to - from), height: thick},
        make("title", {}, `${name}: ${change.event} ${clock(change.time)} ${change.reason ?? ""}`));
    })]), ...(shown.length ? [0, 0.5, 1] : []).map(part => make("text", {
    class: "dim", x: x0 + part * (width - x0), y: height + 16, "text-anchor": ["start", "middle", "end"][2 * part],
  }, clock(start + part * (end - start)))));
}

function draw() {
  const focused = document.activeElement?.dataset?.name, place = document.activeElement?.closest("section, main");
  document.title = data.headline;
  $("headline").textContent = data.headline;
  $("seen").textContent = pollError || `as ${data.status.node} sees it, ${clock(data.now)}`;
  $("seen").className = pollError ? "failed" : "dim";
  drawTroubles(); drawMap(); drawChosen(); drawTimeline();
  if (focused !== undefined) place?.querySelector(`[data-name="${CSS.escape(focused)}"]`)?.focus();
}

// Fetches new data, redraws the page, and schedules the next poll.
async function poll() {
  clearTimeout(timer);
  try {
    const reply = await fetch("/data");
    if (reply.ok) { data = await reply.json(); pollError = ""; } else pollError = `${await reply.text()}: trying again`;
  } catch { pollError = "The server has stopped: run gossipctl web again."; }
  draw();
  timer = setTimeout(poll, document.hidden ? HIDDEN_MS : VISIBLE_MS);
}

document.querySelector("main").hidden = false;
$("by").onchange = draw;
addEventListener("resize", draw);
draw();
if (data.live) {
  timer = setTimeout(poll, VISIBLE_MS);
  document.addEventListener("visibilitychange", () => { if (!document.hidden) poll(); });
}
