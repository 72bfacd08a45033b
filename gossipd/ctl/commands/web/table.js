// The table of members: its columns and the content of a row. rows.js decides which rows are drawn.
"use strict";

const LONG_TABLE_ROWS = 100;
const NAME_COLUMN_MAX = 34; // in characters; a longer name wraps, and is never cut
const ADDRESS_COLUMN_MAX = 26;
const SERVICE_LEVELS = {up: "alive", down: "trouble", failed: "failed", drained: "left"};

const COLUMNS = ["name", "state", "address", "services", "tags"];

function tableView(cluster, members, doubt) {
  const leading = leadingTags(cluster);
  const column = COLUMNS.includes(view.sort) ? view.sort : VIEW_DEFAULTS.sort,
    sign = view.order === "descending" ? -1 : 1;
  // The member whose details are open stays, even if an update has made it fail the filters or has removed it.
  const selected = view.selected?.inTable ? view.selected.member : null;
  const sorted = selected && !members.includes(selected) ? [...members, selected] : [...members];
  sorted.sort((a, b) => sign * (a.ranks[column] - b.ranks[column]));
  const isLong = cluster.members.length > LONG_TABLE_ROWS;
  const rows = listRows(sorted, isLong, (member, index) => [
    rowView(cluster, member, index, leading, member === selected),
    member === selected &&
      h(
        "tr",
        {key: "details", class: "details-row", role: "row", "data-anchor": "details"},
        h("td", {role: "gridcell", colspan: COLUMNS.length}, detailsView(cluster, doubt)),
      ),
  ]);
  const widest = (text, min) => cluster.members.reduce((width, member) => Math.max(width, text(member).length), min);
  const name = widest(member => member.label, 8),
    address = widest(member => member.address, 9);
  const style = {"--name": Math.min(NAME_COLUMN_MAX, name), "--address": Math.min(ADDRESS_COLUMN_MAX, address)};
  return h(
    "table",
    {role: "grid", "aria-labelledby": "members-title", "aria-rowcount": sorted.length + 1, style},
    h(
      "thead",
      {role: "rowgroup"},
      h(
        "tr",
        {role: "row", "aria-rowindex": 1},
        COLUMNS.map(name =>
          columnHeader(name, name === "state" && doubt ? "Last known" : capitalize(name), name === column, sign),
        ),
      ),
    ),
    h("tbody", {role: "rowgroup", "data-list": true}, rows),
  );
}

function columnHeader(name, label, isSorted, sign) {
  const onclick = () => changeView({sort: name, order: isSorted && sign > 0 ? "descending" : "ascending"});
  return h(
    "th",
    {role: "columnheader", "aria-sort": isSorted && (sign > 0 ? "ascending" : "descending")},
    h("button", {onclick}, label),
  );
}

// Returns the tags that move to the front of a row: those that the user has asked for, and those typical of a trouble.
function leadingTags({groups}) {
  return [...view.tags, ...searchTerms(), ...groups.flatMap(group => group.typical_tag ?? [])].map(printable);
}

function rowView(cluster, member, index, leading, isSelected) {
  const {name, state, troubles} = member;
  const {since, may_be_older} = (state === "trouble" && cluster.groupsById.get(troubles[0].group)) || member;
  const bound = may_be_older ? "≥" : ""; // the column has no room for words
  const age = state !== "alive" && since !== null ? bound + formatDuration(cluster.now - since) : "";
  const tags = member.tags.map(([key, value]) => tagText(key, value)),
    lead = leading.find(tag => tags.includes(tag));
  return h(
    "tr",
    {
      key: `member ${name}`,
      role: "row",
      "data-name": name,
      "data-anchor": "item",
      ...ITEM,
      "aria-rowindex": index + 2,
      "aria-selected": String(isSelected),
      onclick: onRowClick,
    },
    h("td", {role: "gridcell", class: "name", title: printable(name)}, member.label),
    h(
      "td",
      {role: "gridcell", class: "state"},
      mark(state),
      h("span", {class: state}, state),
      age && h("span", {class: "dim"}, ` ${age}`),
    ),
    h("td", {role: "gridcell", class: "address"}, member.address),
    h(
      "td",
      {role: "gridcell", class: "services"},
      [...member.services].sort((a, b) => compare(a.state === "up", b.state === "up")).map(serviceView),
    ),
    h(
      "td",
      {role: "gridcell", class: "tags", title: tags.join("  ")},
      lead && h("b", {}, `${lead}  `),
      tags.filter(tag => tag !== lead).join("  "),
    ),
  );
}

function serviceView({id, state}) {
  const isNews = state === "down" || state === "drained"; // the row says already that the member has failed
  return h(
    "span",
    {key: id, class: isNews ? SERVICE_LEVELS[state] : state === "failed" && "dim"},
    isNews ? `${id} ${state} ` : `${id} `,
  );
}

function onRowClick(event) {
  const row = event.currentTarget,
    selection = getSelection();
  const hasSelectedText = event.detail > 0 && selection.type === "Range" && row.contains(selection.anchorNode);
  if (!hasSelectedText) toggleDetails(row.dataset.name, row, true);
}
