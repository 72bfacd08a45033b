// Works out when members were failed or in trouble, and arranges that in the rows of the timeline.
//
// An episode is {name, state, from, to, reason, problem, ending}, where `to` is Infinity while it lasts. The sources
// are the present state, the journal, and what the page has seen. Only the present says that an episode lasts.
//
// A member also stops being listed as failed if it is forgotten or reaped, or if the daemon restarts. A failure is
// therefore over only if its `ending` is "returned". Otherwise the ending is "removed", or undefined if it is unknown.
"use strict";

const TOGETHER_MS = 30 * SECOND; // episodes that begin within this time of each other share a row
const SEEN_MAX = 5000; // how many past episodes the page remembers
const ENDINGS = new Map([
  ["member-join", "returned"],
  ["member-leave", "removed"],
  ["member-reap", "removed"],
]);
const THIS_MACHINE = "this machine"; // the journal's name for the subject of a trouble without members

// Returns the history for `cluster`, which continues the `previous` history, if there is one.
function readHistory(cluster, previous) {
  const present = presentEpisodes(cluster);
  const seen = previous ? [...previous.seen, ...endedEpisodes(previous, present, cluster)].slice(-SEEN_MAX) : [];
  const episodes = mergeEpisodes([...journalEpisodes(cluster), ...seen, ...present]);
  markEndedByFailure(episodes);
  return {
    cluster,
    present,
    seen,
    episodes,
    bursts: findBursts(episodes),
    watchedSince: previous?.watchedSince ?? cluster.now,
  };
}

function presentEpisodes(cluster) {
  const episodes = [];
  for (const {name, state, since, record, problems} of cluster.members) {
    const problem = problems.find(problem => problem.level === "failed" && !isAboutService(problem));
    const from = since ?? problem?.since ?? cluster.now,
      reason = record.reason;
    if (state === "failed") episodes.push({name, state, from, to: Infinity, reason, problem});
    else if (state === "suspect") episodes.push({name, state, from, to: Infinity, reason});
    else if (state === "left" && since !== null) episodes.push({name, state, from, to: from, reason});
  }
  for (const problem of cluster.problems.filter(problem => !problem.harmless)) {
    // A group has only the first and the last start, so each member's own comes from its trouble.
    const starts = new Map(
      problem.troubles.flatMap(({members, since}) => members.map(name => [name, Date.parse(since)])),
    );
    for (const name of problem.members.length ? problem.members : [THIS_MACHINE]) {
      if (cluster.byName.get(name)?.state === "failed") continue;
      const state = problem.cause === "missing" ? "failed" : "trouble";
      const from = starts.get(name) ?? problem.since;
      episodes.push({name, state, from, to: Infinity, reason: problem.reason, problem});
    }
  }
  return episodes;
}

// Returns the episodes that have ended since the `previous` history, and the members that have joined.
function endedEpisodes(previous, present, cluster) {
  const key = episode => `${episode.state} ${episode.name}`;
  const current = new Map(present.map(episode => [key(episode), episode]));
  const ended = [];
  for (const episode of previous.present) {
    const successor = current.get(key(episode));
    if (successor && successor.from <= previous.cluster.now) continue;
    const member = cluster.byName.get(episode.name);
    if (episode.state === "suspect" && member?.state === "failed") continue; // the failure stands for both
    const changed = !successor && member?.since > previous.cluster.now ? member.since : previous.cluster.now;
    const to = Math.max(episode.from, Math.min(episode.to, changed));
    // A member that has returned and failed again between two updates has a higher incarnation.
    const incarnation = previous.cluster.byName.get(episode.name)?.record.incarnation;
    const hasRefuted = incarnation > 0 && member?.record.incarnation > incarnation;
    ended.push({...episode, problem: undefined, to, ending: hasRefuted ? "returned" : failureEnding(member)});
  }
  for (const {name, state, since} of cluster.members) {
    const from = since ?? cluster.now;
    const wasGone = (previous.cluster.byName.get(name)?.state ?? "left") === "left";
    if (wasGone && state !== "failed" && state !== "left") ended.push({name, state: "joined", from, to: from});
  }
  return ended;
}

// Returns how an earlier failure of `member` has ended, as far as its present state shows that.
function failureEnding(member) {
  if (!member || member.state === "failed") return undefined;
  return member.state === "left" ? "removed" : "returned";
}

function journalEpisodes(cluster) {
  const episodes = [];
  const failures = new Map(),
    troubles = new Map(); // the episodes that have not ended yet
  for (const {time: text, event, names, reason} of cluster.data.changes) {
    const time = Date.parse(text);
    const begin = (name, state) => {
      episodes.push({name, state, from: time, to: time, reason});
      return episodes.at(-1);
    };
    if (event === "trouble" || event === "isolated") {
      addTo(
        troubles,
        names.join("\n"),
        names.map(name => begin(name, "trouble")),
      );
    } else if (event === "trouble-over" || event === "reconnected") {
      const open = troubles.get(names.join("\n")) ?? [];
      const [ended = []] = open.splice(
        open.findLastIndex(([episode]) => episode?.reason === reason),
        1,
      );
      for (const episode of ended) episode.to = time;
    } else if (event !== "member-update") {
      for (const name of names) {
        const failure = failures.get(name);
        if (failure) Object.assign(failure, {to: time, ending: ENDINGS.get(event)});
        failures.delete(name);
        if (event === "member-failed") failures.set(name, begin(name, "failed"));
        else if (event === "member-leave") begin(name, "left");
        else if (event === "member-join" && !failure) begin(name, "joined");
      }
    }
  }
  for (const [name, failure] of failures) {
    const member = cluster.byName.get(name);
    if (member?.state === "failed") continue; // its present failure may be a later one
    Object.assign(failure, {to: Math.max(failure.from, member?.since ?? 0), ending: failureEnding(member)});
  }
  return episodes;
}

// Combines the episodes that several sources report, and returns them sorted by their start.
function mergeEpisodes(episodes) {
  const merged = [],
    latest = new Map();
  for (const episode of episodes.sort((a, b) => a.from - b.from)) {
    const key = `${episode.state} ${episode.name}`,
      last = latest.get(key);
    const failure = episode.state === "joined" && latest.get(`failed ${episode.name}`);
    if (failure) {
      if (!failure.ending) Object.assign(failure, {to: Math.max(failure.to, episode.from), ending: "returned"});
      latest.delete(`failed ${episode.name}`);
    }
    const isStillFailed = last?.state === "failed" && last.ending !== "returned";
    if (last && (isStillFailed || episode.from <= last.to + SECOND) && !(last.problem && episode.problem)) {
      last.ending = episode.to > last.to + SECOND ? episode.ending : (last.ending ?? episode.ending);
      last.to = Math.max(last.to, episode.to);
      last.problem ??= episode.problem;
    } else {
      merged.push({...episode});
      latest.set(key, merged.at(-1));
    }
  }
  return merged;
}

// Gives the ending "failed" to each trouble or suspicion that ended only because its member had failed.
function markEndedByFailure(episodes) {
  const failures = groupBy(
    episodes.filter(episode => episode.state === "failed"),
    episode => episode.name,
  );
  for (const episode of episodes.filter(({state}) => state === "trouble" || state === "suspect")) {
    const isFailedAtEnd = ({from, to}) => from <= episode.to + SECOND && episode.to < to;
    episode.ending = failures.get(episode.name)?.some(isFailedAtEnd) ? "failed" : undefined;
  }
}

// Returns the bursts: {state, problem, from, to, ending, names, episodes} for similar episodes that began together.
function findBursts(episodes) {
  const bursts = [],
    latest = new Map();
  for (const episode of episodes) {
    const {state, problem, from, to} = episode;
    const ending = isBad(episode) && to !== Infinity ? episode.ending : undefined;
    const key = `${state} ${to === Infinity} ${ending} ${problem?.id ?? (state === "trouble" ? episode.reason : "")}`;
    let burst = latest.get(key);
    if (!burst || from - burst.episodes.at(-1).from > TOGETHER_MS) {
      burst = {state, problem, from, to, ending, names: new Set(), episodes: []};
      bursts.push(burst);
      latest.set(key, burst);
    }
    burst.to = Math.max(burst.to, to);
    burst.names.add(episode.name);
    burst.episodes.push(episode);
  }
  return bursts;
}

const isBad = ({state}) => state === "failed" || state === "suspect" || state === "trouble";

// Returns the start of the period that --since selects.
function periodStart({data, now}) {
  if (data.period_start) return Math.min(Date.parse(data.period_start), now - MINUTE);
  return data.changes.length ? Math.min(Date.parse(data.changes[0].time), now - MINUTE) : now - HOUR;
}

// Returns [start, end] around the incident, which is the largest recent burst of failures, or else of troubles.
function incidentRange({bursts, cluster}) {
  const {now} = cluster,
    start = periodStart(cluster);
  const bad = bursts.filter(isBad),
    recent = bad.filter(burst => burst.from >= start);
  const weight = burst => burst.names.size / (1 + Math.max(0, now - burst.from) / HOUR);
  const candidates = [recent.filter(burst => burst.state === "failed"), recent, bad].find(list => list.length);
  if (!candidates) return [start, now];
  const incident = candidates.reduce((best, burst) => (weight(burst) >= weight(best) ? burst : best));
  const last = Math.min(
    now,
    bad.reduce((last, burst) => (burst.from >= incident.from ? Math.max(last, burst.to) : last), 0),
  );
  const margin = Math.max(30 * SECOND, (last - incident.from) / 3);
  return [Math.min(incident.from, now) - margin, Math.min(now, last + margin)];
}

// Returns the rows for a range: {key, state, names, bursts, from, lasts}, failures first.
function timelineRows({bursts}, start, end) {
  const ORDER = ["failed", "suspect", "trouble", "left", "joined"];
  const rowKey = burst => {
    if (!isBad(burst)) return burst.state;
    if (burst.problem && (burst.from < start || burst.names.size < 3))
      return `${burst.state} problem ${burst.problem.id}`;
    if (burst.state === "failed" && burst.to === Infinity && burst.from < start && burst.names.size < 3)
      return "failed earlier";
    return `${burst.state} members ${[...burst.names].sort().join("\n")}`; // a member that flaps has one row
  };
  const rows = [
    ...groupBy(
      bursts.filter(burst => burst.to >= start && burst.from <= end),
      rowKey,
    ),
  ].map(([key, parts]) => ({
    state: parts[0].state,
    key:
      parts[0].problem && parts.length === 1 && parts[0].names.size === parts[0].problem.names.size
        ? `${parts[0].state} problem ${parts[0].problem.id}`
        : key,
    names: [...new Set(parts.flatMap(burst => [...burst.names]))],
    bursts: parts,
    from: parts[0].from,
    isOld: parts.at(-1).from < start,
    lasts: parts.some(burst => burst.to === Infinity),
  }));
  return rows.sort(
    (a, b) =>
      ORDER.indexOf(a.state) - ORDER.indexOf(b.state) ||
      compare(a.isOld, b.isOld) ||
      b.names.length - a.names.length ||
      compare(b.lasts, a.lasts) ||
      b.from - a.from,
  );
}

// Returns the text of the tag that sets the members of a row apart from the others, or "".
function rowTag(row, cluster) {
  const problem = row.bursts[0].problem;
  if (problem?.names.size === row.names.length) {
    return printable(problem.shared_tags.find(tag => tag.affected === row.names.length)?.tag ?? "");
  }
  if (row.names.length < 3) return "";
  const members = row.names.map(name => cluster.byName.get(name));
  const size = ([key, value]) => cluster.tags.get(key).get(value).length;
  const [best] = [...(members[0]?.tags ?? [])]
    .filter(([key, value]) => members.every(member => member?.tags.get(key) === value))
    .sort((a, b) => size(a) - size(b));
  return best && size(best) <= 2 * members.length && size(best) < cluster.members.length ? tagText(...best) : "";
}
