// Derives what the page shows from one version of the server's data. Everything that is keyed by a name or a tag is a
// Map, because other machines choose those keys.
"use strict";

// The states in which a member is shown, the most urgent first. Each has a shape as well as a color.
const STATES = ["failed", "suspect", "trouble", "leaving", "left", "alive"];
const MARKS = {failed: "✕", suspect: "▲", trouble: "▲", leaving: "○", left: "○", alive: "●", joined: "+"};
const TAG_VALUES_MAX = 100; // a tag with more values than this is not offered as a filter, but can be searched

let lastVersion = 0;

const isAboutService = problem => ["service", "outage", "drained", "check"].includes(problem.cause);

// Returns the cluster for `data`. Problems keep the identity that they had in the `previous` cluster, if there is one.
function readCluster(data, previous) {
  const problems = readProblems(data.status, previous?.problems ?? []);
  const problemsOf = new Map();
  // A member's first problem explains its state. The outage of a service is only a consequence of its failure.
  for (const problem of [...problems].sort((a, b) => compare(isAboutService(a), isAboutService(b)))) {
    for (const name of problem.names) addTo(problemsOf, name, problem);
  }
  const members = data.members.map(record => readMember(record, problemsOf.get(record.name) ?? [], previous));
  members.sort((a, b) => compare(a.nameKey, b.nameKey) || compare(a.name, b.name));
  const byName = new Map(members.map(member => [member.name, member]));
  for (const problem of problems) problem.level = problemLevel(problem, byName);
  return {
    data,
    members,
    byName,
    problems,
    now: Date.parse(data.now),
    node: data.status.node,
    services: countServices(members),
    tags: indexTags(members),
  };
}

function readMember(record, problems, previous) {
  const known = previous?.byName.get(record.name);
  const isUnchanged =
    known &&
    known.record.short_name === record.short_name &&
    known.record.address === record.address &&
    hasSameTags(known.record.tags, record.tags);
  const fixed = isUnchanged ? known.fixed : readFixedParts(record);
  return {
    record,
    problems,
    fixed,
    name: record.name,
    label: fixed.label,
    nameKey: fixed.nameKey,
    tags: fixed.tags,
    searchText: fixed.searchText,
    services: record.services,
    state: memberState(record, problems),
    since: record.since ? Date.parse(record.since) : null,
    rtt: record.status === "alive" ? record.rtt_ms : null,
  };
}

// Returns the parts of a member that rarely change. The views also cache in this object what they derive from them.
function readFixedParts(record) {
  const serviceTags = record.services.map(service => `service:${service.name}`),
    tags = Object.entries(record.tags);
  return {
    version: ++lastVersion,
    label: printable(record.short_name),
    nameKey: naturalKey(record.name),
    tags: new Map(tags.filter(([key]) => !serviceTags.includes(key))),
    searchText: printable([record.name, record.address, ...tags.map(tag => tag.join("="))].join(" ")).toLowerCase(),
  };
}

function hasSameTags(a, b) {
  const keys = Object.keys(a);
  return keys.length === Object.keys(b).length && keys.every(key => a[key] === b[key]);
}

function memberState(record, problems) {
  if (record.status !== "alive") return STATES.includes(record.status) ? record.status : "left";
  if (record.state === "suspect") return "suspect";
  return problems.some(problem => !problem.harmless) ? "trouble" : "alive";
}

// Returns the problems for the server's groups. While an incident develops, its size, reason and even its cause change,
// so a group continues the earlier problem with which it has the most members in common.
function readProblems({groups, troubles}, earlier) {
  const problems = groups.map(group => ({
    ...group,
    id: null,
    names: new Set(group.members),
    troubles: group.troubles.map(position => troubles[position]),
    since: Date.parse(group.since),
    latest: Date.parse(group.latest),
  }));
  const family = problem => (problem.cause === "split" ? "down" : problem.cause);
  const subjects = problem =>
    (problem.members.length ? problem.members : [""]).map(name => `${family(problem)} ${name}`);
  const earlierOf = new Map();
  for (const old of earlier) for (const subject of subjects(old)) addTo(earlierOf, subject, old);
  const ids = new Set();
  const pairs = problems.flatMap(problem => {
    const candidates = subjects(problem).flatMap(subject => earlierOf.get(subject) ?? []);
    return Array.from(
      groupBy(candidates, old => old),
      ([old, common]) => ({problem, old, likeness: common.length + (old.reason === problem.reason ? 0.5 : 0)}),
    );
  });
  for (const {problem, old} of pairs.sort((a, b) => b.likeness - a.likeness)) {
    if (problem.id || ids.has(old.id)) continue;
    problem.id = old.id;
    ids.add(old.id);
  }
  for (const problem of problems.filter(problem => !problem.id)) {
    const id = `${family(problem)}-${Math.floor(problem.since / SECOND)}`;
    problem.id = id;
    for (let n = ids.size; ids.has(problem.id); n++) problem.id = `${id}-${n}`;
    ids.add(problem.id);
  }
  return problems;
}

// Returns the state whose mark and color a problem gets.
function problemLevel(problem, byName) {
  if (problem.harmless) return "left";
  const hasFailed = problem.members.some(name => byName.get(name)?.state === "failed");
  return hasFailed || problem.cause === "outage" || problem.cause === "missing" ? "failed" : "trouble";
}

// Returns the number of instances in each state for each service, sorted by name.
function countServices(members) {
  const services = new Map();
  for (const {name, state} of members.flatMap(member => member.services)) {
    if (!services.has(name)) services.set(name, {name, total: 0, up: 0, down: 0, failed: 0, drained: 0});
    services.get(name).total++;
    services.get(name)[state]++;
  }
  return [...services.values()].sort((a, b) => compare(naturalKey(a.name), naturalKey(b.name)));
}

// Returns a Map from each tag's key to a Map from its values to their members. Keys that divide the cluster into
// groups come first, and short ones before long ones, because a row of the table has room for only a few.
function indexTags(members) {
  const tags = new Map();
  for (const member of members) {
    for (const [key, value] of member.tags) {
      if (!tags.has(key)) tags.set(key, new Map());
      addTo(tags.get(key), value, member);
    }
  }
  const ranked = [...tags].map(([key, values]) => {
    const [[example, holders]] = values;
    const isUniform = holders.length === members.length;
    const isUnique = values.size > Math.max(3, members.length / 2);
    return {key, values, rank: isUniform ? 2 : isUnique ? 1 : 0, length: key.length + example.length};
  });
  ranked.sort((a, b) => a.rank - b.rank || a.length - b.length || compare(a.key, b.key));
  return new Map(ranked.map(({key, values}) => [key, values]));
}

// Returns the most urgent problem that explains why members have failed, if there is one.
const mainFailure = cluster => cluster.problems.find(problem => problem.level === "failed" && !isAboutService(problem));

const labelOf = (cluster, name) => cluster.byName.get(name)?.label ?? printable(name);
const tagText = (key, value) => printable(`${key}=${value}`);
const countFailed = members => members.filter(member => member.state === "failed").length;
