// The table of members. Every member has a row, so that scrolling and the keyboard need no special care. In a long
// table, the rows far from the window show only their names, which saves most of the layout and painting.
"use strict";

const LONG_TABLE_ROWS = 100;
const NEAR_PIXELS = 250; // rows within this distance of the window are complete
const NAME_COLUMN_MAX = 34; // in characters; a longer name wraps, and is never cut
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
  const rows = [];
  for (const {member} of sorted) {
    rows.push(rowView(cluster, member, order, member === selected));
    if (member === selected) {
      rows.push(
        h(
          "tr",
          {key: "details", class: "details-row", role: "row", "data-anchor": "details"},
          h("td", {role: "gridcell", colspan: COLUMNS.size}, detailsView(past, doubt)),
        ),
      );
    }
  }
  const widest = text => cluster.members.reduce((width, member) => Math.max(width, text(member).length), 0);
  const style = {
    "--name": `${Math.max(
      8,
      Math.min(
        NAME_COLUMN_MAX,
        widest(member => member.label),
      ),
    )}`,
    "--address": `${Math.max(
      9,
      Math.min(
        26,
        widest(member => member.record.address),
      ),
    )}`,
  };
  return h(
    "table",
    {
      role: "grid",
      "aria-labelledby": "members-title",
      class: cluster.members.length > LONG_TABLE_ROWS && "long",
      style,
    },
    h(
      "thead",
      {role: "rowgroup"},
      h(
        "tr",
        {role: "row"},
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

function rowView(cluster, member, order, isSelected) {
  const {name, state} = member;
  const since = state === "trouble" ? member.problems[0].since : member.since;
  const age = state !== "alive" && since !== null ? formatDuration(cluster.now - since) : "";
  const {texts, text} = tagCell(member, order),
    lead = order.leading.find(tag => texts.includes(tag));
  return memo("tr", `member ${name}`, [member.fixed.version, state, age, lead, text, isSelected], () =>
    h(
      "tr",
      {
        role: "row",
        "data-name": name,
        "data-anchor": "item",
        ...ITEM,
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
        [...member.services].sort((a, b) => (a.state === "up") - (b.state === "up")).map(serviceView),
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

// Marks the rows that are in or near the window. The style sheet hides most cells of the others.
function markNearRows() {
  const rows = document.querySelector("table.long tbody")?.children ?? [];
  const firstBelow = y => {
    let low = 0,
      high = rows.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      if (rows[middle].getBoundingClientRect().bottom < y) low = middle + 1;
      else high = middle;
    }
    return low;
  };
  const near = new Set(
    Array.prototype.slice.call(rows, firstBelow(-NEAR_PIXELS), firstBelow(innerHeight + NEAR_PIXELS) + 1),
  );
  const anchor = rows[firstBelow(0)],
    top = anchor?.getBoundingClientRect().top,
    selection = getSelection();
  const far = [...document.querySelectorAll("[data-near]")].filter(
    row => !near.has(row) && !selection.containsNode(row, true),
  );
  for (const row of far) row.removeAttribute("data-near");
  for (const row of near) row.toggleAttribute("data-near", true);
  // A row above the window changes its height if a long address wraps.
  const shift = anchor ? Math.round(anchor.getBoundingClientRect().top - top) : 0;
  if (shift) scrollBy(0, shift);
}

function onRowClick(event) {
  const row = event.currentTarget,
    selection = getSelection();
  const hasSelectedText = event.detail > 0 && selection.type === "Range" && row.contains(selection.anchorNode);
  if (!hasSelectedText) toggleDetails(row.dataset.name, row, true);
}
