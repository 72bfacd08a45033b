// The headline, the tab's title and its icon, which all say whether the cluster is well, is not, or is unknown.
"use strict";

const ICONS = {
  alive: '<circle cx="8" cy="8" r="8" fill="#1a7f4b" stroke="none"/><path d="M4.5 8.3l2.4 2.4 4.6-5"/>',
  trouble: '<path d="M8 0l8 15.5H0z" fill="#b36b00" stroke="none"/><path d="M8 6v3.5M8 12.6v.1"/>',
  failed: '<rect width="16" height="16" rx="3" fill="#cf2e25" stroke="none"/><path d="M5 5l6 6M11 5l-6 6"/>',
  unknown:
    '<circle cx="8" cy="8" r="8" fill="#636b76" stroke="none"/>' +
    '<path d="M5.7 6a2.3 2.3 0 1 1 3.4 2Q8 8.6 8 9.5M8 12.4v.1"/>',
  snapshot: '<path d="M1 0h10l4 4v12H1z" fill="#2b62c9" stroke="none"/><path d="M5 7h6M5 11h6"/>',
};
const TITLE_MARKS = {alive: "✓ ", trouble: "▲ ", failed: "✕ ", unknown: "? ", snapshot: ""};

function iconUrl(level) {
  const pen = 'fill="none" stroke="#fff" stroke-width="1.9" stroke-linecap="round" stroke-linejoin="round"';
  const picture = `<svg xmlns="${SVG}" viewBox="0 0 16 16" ${pen}>${ICONS[level]}</svg>`;
  return `data:image/svg+xml,${encodeURIComponent(picture)}`;
}

// Returns {level, headline, title}. `doubt` is as `currentDoubt` returns it.
function summarize(cluster, doubt) {
  if (doubt && (!cluster || cluster.live)) {
    const headline = `State unknown since ${formatMoment(doubt.since, doubt.now)}`;
    return {level: "unknown", headline, title: headline};
  }
  const {level, live, failed} = cluster;
  const headline = doubt ? `State unknown since ${formatMoment(doubt.since, cluster.now)}` : cluster.headline;
  if (!live) return {level: "snapshot", headline, title: `Snapshot of ${formatFullTime(cluster.now)}: ${headline}`};
  // A tab shows only the first few words.
  return {level, headline, title: failed ? `${formatCount(failed)} failed · ${headline}` : headline};
}

function updateTab({level, title}) {
  const fullTitle = TITLE_MARKS[level] + title,
    icon = document.querySelector("link[rel=icon]");
  if (document.title !== fullTitle) document.title = fullTitle;
  if (icon.getAttribute("href") !== iconUrl(level)) icon.setAttribute("href", iconUrl(level));
}

// Has screen readers read the headline, but only when it changes.
function announce({headline}) {
  const region = document.getElementById("announcement");
  if (region.textContent !== headline) region.textContent = headline;
}

function headerView(cluster, doubt, {level, headline}) {
  let source = null;
  if (cluster && !cluster.live) source = h("b", {}, `Snapshot of ${formatFullTime(cluster.now)}`);
  else if (doubt?.isStale && cluster)
    source = `last update ${formatMoment(cluster.now, doubt.now)} ${formatZone(cluster.now)}`;
  else if (cluster) source = `updated ${formatClock(cluster.now)} ${formatZone(cluster.now)}`;
  return h(
    "header",
    {},
    h("h1", {}, h("img", {src: iconUrl(level), alt: ""}), h("span", {id: "headline"}, headline)),
    cluster &&
      h(
        "p",
        {id: "source"},
        h("span", {class: "node", title: printable(cluster.node)}, `Seen from ${labelOf(cluster, cluster.node)} · `),
        source,
        copyLinkButton(),
      ),
  );
}

function copyLinkButton() {
  const link = linkToView(),
    title = "Copy a link with the filters and the open member. It does not contain the page's key.";
  return h("button", {id: "copy-link", title, onclick: () => copy(link)}, copyResult(link) || "Copy link");
}

function noticeView(cluster, doubt) {
  const snapshot =
    cluster &&
    !cluster.live &&
    h(
      "p",
      {},
      h("b", {}, "This is a snapshot, which does not update. "),
      `It shows the cluster at ${formatFullTime(cluster.now)}, and all ages are counted from then.`,
    );
  const unlisted =
    view.unlisted &&
    !cluster?.byName.has(view.unlisted) &&
    h("p", {}, "The link is to a member that is not listed: ", h("bdi", {class: "name"}, printable(view.unlisted)));
  if (!doubt) return (snapshot || unlisted) && h("div", {id: "notice"}, snapshot, unlisted);
  let consequence = "The page keeps trying, and recovers by itself.";
  if (!doubt.isStale) consequence = "What this node last knew about the other members may be out of date.";
  else if (cluster)
    consequence = `Below is the last known state, from ${formatDuration(doubt.now - cluster.now)} ago. ${consequence}`;
  return h(
    "div",
    {id: "notice"},
    snapshot,
    unlisted,
    h("p", {}, h("b", {}, doubt.reason), " ", h("span", {}, consequence)),
    adviceView(doubt.advice ?? []),
  );
}

// Describes the label that marks a section as out of date.
const lastKnown = doubt => doubt && h("span", {class: "badge"}, "last known");
