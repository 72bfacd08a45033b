// The table of members: its columns, its order and the content of a row. rows.js decides which rows are drawn.
"use strict";

const LONG_TABLE_ROWS = 100;
const NAME_COLUMN_MAX = 34; // in characters; a longer name wraps, and is never cut
const ADDRESS_COLUMN_MAX = 26;
const SERVICE_LEVELS = {up: "alive", down: "trouble", failed: "failed", drained: "left"};

// The sort key of each column. Ties are sorted by name.
const COLUMNS = new Map([
  ["name", member => member.nameKey],
  ["state", member => STATES.indexOf(member.state) * 1e14 - stateSortTime(member)],
  ["address", member => (member.fixed.addressKey ??= naturalKey(member.record.address))],
  ["services", member => member.services.map(service => `${service.name} ${service.state}`).join(" ") || "\uffff"],
  ["tags", (member, order) => (tagCell(member, order).sortKey ??= naturalKey(tagCell(member, order).text) || "\uffff")],
]);

// The latest problems come first, but the members of one problem stay in the order of their names.
function stateSortTime({state, problems, since}) {
  if (state === "alive" || state === "suspect") return 0;
  return problems[0]?.latest ?? since ?? 0;
}

function tableView(past, members, doubt) {
  const {cluster} = past;
  const order = tagOrder(cluster);
  const column = COLUMNS.has(view.sort) ? view.sort : VIEW_DEFAULTS.sort,
    sign = view.order === "descending" ? -1 : 1;
  // The member whose details are open stays, even if an update has made it fail the filters or has removed it.
  const selected = view.selected?.inTable ? view.selected.member : null;
  const sorted = (selected && !members.includes(selected) ? [...members, selected] : members)
    .map(member => ({member, key: COLUMNS.get(column)(member, order)}))
    .sort((a, b) => sign * (compare(a.key, b.key) || compare(a.member.nameKey, b.member.nameKey)));
  const isLong = cluster.members.length > LONG_TABLE_ROWS;
  const rows = listRows(
    sorted.map(({member}) => member),
    isLong,
    (member, index) => [
      rowView(cluster, member, index, order, member === selected),
      member === selected &&
        h(
          "tr",
          {key: "details", class: "details-row", role: "row", "data-anchor": "details"},
          h("td", {role: "gridcell", colspan: COLUMNS.size}, detailsView(past, doubt)),
        ),
    ],
  );
  const widest = (text, min) => cluster.members.reduce((width, member) => Math.max(width, text(member).length), min);
  const name = widest(member => member.label, 8),
    address = widest(member => member.record.address, 9);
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
        [...COLUMNS.keys()].map(name =>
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

// Returns {keys, version, leading}: the order of the tags in a row, and the tags that move to its front. Those are the
// ones that the user has asked for, and the ones that the members of a problem share.
function tagOrder(cluster) {
  const shared = cluster.problems.flatMap(({shared_tags: [first], names}) =>
    first?.affected > names.size / 2 ? [first.tag] : [],
  );
  const keys = [...cluster.tags.keys()];
  return {keys, version: JSON.stringify(keys), leading: [...view.tags, ...searchTerms(), ...shared].map(printable)};
}

// Returns {texts, text}: a member's tags in their order, separately and joined.
function tagCell({tags, fixed}, {keys, version}) {
  if (fixed.tagCell?.version !== version) {
    const texts = [...tags]
      .sort(([a], [b]) => keys.indexOf(a) - keys.indexOf(b))
      .map(([key, value]) => tagText(key, value));
    fixed.tagCell = {version, texts, text: texts.join("  ")};
  }
  return fixed.tagCell;
}

function rowView(cluster, member, index, order, isSelected) {
  const {name, state} = member;
  const since = state === "trouble" ? member.problems[0].since : member.since;
  const age = state !== "alive" && since !== null ? formatDuration(cluster.now - since) : "";
  const {texts, text} = tagCell(member, order),
    lead = order.leading.find(tag => texts.includes(tag));
  return memo("tr", `member ${name}`, [member.fixed.version, index, state, age, lead, text, isSelected], () =>
    h(
      "tr",
      {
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
      h("td", {role: "gridcell", class: "address"}, member.record.address),
      h(
        "td",
        {role: "gridcell", class: "services"},
        [...member.services].sort((a, b) => compare(a.state === "up", b.state === "up")).map(serviceView),
      ),
      h(
        "td",
        {role: "gridcell", class: "tags", title: text},
        lead && h("b", {}, `${lead}  `),
        texts.filter(tag => tag !== lead).join("  "),
      ),
    ),
  );
}

function serviceView({name, state}) {
  const isNews = state === "down" || state === "drained"; // the row says already that the member has failed
  return h(
    "span",
    {key: name, class: isNews ? SERVICE_LEVELS[state] : state === "failed" && "dim"},
    isNews ? `${name} ${state} ` : `${name} `,
  );
}

function onRowClick(event) {
  const row = event.currentTarget,
    selection = getSelection();
  const hasSelectedText = event.detail > 0 && selection.type === "Range" && row.contains(selection.anchorNode);
  if (!hasSelectedText) toggleDetails(row.dataset.name, row, true);
}
