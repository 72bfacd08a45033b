// Indexes one version of the server's data, which data.py describes. Everything that is keyed by a name or a tag is a
// Map, because other machines choose those keys.
"use strict";

// Each state has a shape as well as a color.
const MARKS = {failed: "✕", suspect: "▲", trouble: "▲", leaving: "○", left: "○", alive: "●", joined: "+"};

function readCluster(data) {
  data.members.forEach((member, position) => (member.ranks.name = position));
  return {
    ...data,
    byName: new Map(data.members.map(member => [member.name, member])),
    groupsById: new Map(data.groups.map(group => [group.id, group])),
  };
}

// Returns the states of `members`, the most urgent first, with the members that are in each.
function membersByState(members) {
  return groupBy(
    [...members].sort((a, b) => a.ranks.state - b.ranks.state),
    member => member.state,
  );
}

const labelOf = (cluster, name) => cluster.byName.get(name)?.label ?? printable(name);
const tagText = (key, value) => printable(`${key}=${value}`);
