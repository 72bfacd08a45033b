// Draws only those rows of a long table that are near the window or in use, which keeps an update fast.
//
// The other members are lines of text in gaps, one name to a line as high as a row. The scroll bar is therefore right,
// and the browser's own search finds every name.
"use strict";

const NEAR_PIXELS = 100; // rows within this distance of the window are drawn
const GAP_ROWS_MAX = 50; // the browser skips a gap that is far from the window, but lays out all lines of a near one

const listing = {
  members: [], // in the table's order
  isLong: false,
  describe: null,
  drawn: new Set(), // the names of the members that have a row in a long table
  isPrinting: false,
};

// Returns the rows and gaps for `members`. `describe(member, index)` returns the rows of one member.
function listRows(members, isLong, describe) {
  Object.assign(listing, {members, isLong, describe});
  return rowsAndGaps();
}

function rowsAndGaps() {
  const {members, isLong, describe, drawn, isPrinting} = listing;
  // The first row is the tab stop if there is no other.
  const hasRow = i =>
    !isLong || isPrinting || i === 0 || drawn.has(members[i].name) || members[i].name === view.selected?.name;
  const rows = [];
  for (let i = 0; i < members.length; ) {
    const start = i++;
    if (hasRow(start)) {
      rows.push(...describe(members[start], start));
    } else {
      while (i < members.length && i % GAP_ROWS_MAX && !hasRow(i)) i++;
      rows.push(gapView(start, i));
    }
  }
  return rows;
}

function gapView(start, end) {
  const labels = listing.members.slice(start, end).map(member => member.label);
  return h(
    "tr",
    {key: `gap ${start}`, class: "gap", "aria-hidden": "true", "data-start": start, style: {"--rows": end - start}},
    h("td", {class: "name"}, labels.join("\n")),
  );
}

// Gives rows to the members that are near the window, and takes them from the others unless they are in use.
function drawNearRows() {
  const body = document.getElementById("members")?.querySelector("tbody");
  if (!body || !listing.isLong || listing.isPrinting) return;
  const names = new Set(),
    selection = getSelection();
  let anchor = null;
  for (const row of body.rows) {
    const {top, bottom, height} = row.getBoundingClientRect(),
      {name, start} = row.dataset;
    const isNear = bottom > -NEAR_PIXELS && top < innerHeight + NEAR_PIXELS;
    if (name !== undefined) {
      const isSelectedText = selection.type === "Range" && selection.containsNode(row, true);
      if (isNear || isSelectedText || row.matches(CURRENT_ITEM)) names.add(name);
    } else if (start !== undefined && isNear) {
      const count = Number(row.style.getPropertyValue("--rows"));
      const indexAt = y => Number(start) + Math.max(0, Math.min(count, (count * (y - top)) / height));
      const near = listing.members.slice(indexAt(-NEAR_PIXELS), Math.ceil(indexAt(innerHeight + NEAR_PIXELS)));
      for (const member of near) names.add(member.name);
    }
    if (start === undefined && bottom > 0 && top < innerHeight) anchor ??= {row, top};
  }
  if (names.size === listing.drawn.size && [...names].every(name => listing.drawn.has(name))) return;
  listing.drawn = names;
  patch(body, rowsAndGaps());
  // A row is higher than its line in a gap if a long name or address wraps.
  const shift = anchor ? Math.round(anchor.row.getBoundingClientRect().top - anchor.top) : 0;
  if (shift) scrollBy(0, shift);
}

// Returns the row that is `step` members after `row`, or else the first or the last one. It is drawn if necessary.
function rowAfter(row, step) {
  const {members} = listing,
    body = row.parentElement;
  const index = members.findIndex(member => member.name === row.dataset.name),
    {name} = itemAfter(members, index, step);
  listing.drawn.add(name);
  patch(body, rowsAndGaps());
  return [...body.children].find(other => other.dataset.name === name);
}

function drawForPrinting(isPrinting) {
  listing.isPrinting = isPrinting;
  draw();
}
