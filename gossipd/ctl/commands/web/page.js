// Starts the page, and draws it. Each section is a function from the data and the view to a description (see dom.js).
"use strict";

let latest = null; // the cluster in the latest data; null until there is any

function accept(data) {
  latest = readCluster(data);
  connection.serverTime = latest.now;
}

function draw() {
  const cluster = latest,
    doubt = currentDoubt(cluster),
    summary = summarize(cluster, doubt);
  const {selected} = view,
    focused = document.activeElement,
    neighbors = neighborsOf(focused);
  if (selected) selected.member = cluster.byName.get(selected.name) ?? selected.member;
  keepingScrollPosition(() => {
    document.body.className = `level-${summary.level}${doubt ? " in-doubt" : ""}`;
    patch(document.getElementById("page"), [
      headerView(cluster, doubt, summary),
      h(
        "main",
        {},
        noticeView(cluster, doubt),
        cluster && h("div", {id: "overview"}, troublesView(cluster, doubt), timelineView(cluster, doubt)),
        cluster && silencesView(cluster, doubt),
        cluster && jobsView(cluster, doubt),
        cluster && membersView(cluster, doubt),
        cluster && historyView(cluster, doubt),
      ),
      selected && !selected.inTable && h("div", {id: "popover"}, detailsView(cluster, doubt)),
    ]);
  });
  placePopover();
  drawNearRows();
  ensureTabStops();
  updateTab(summary);
  announce(summary);
  if (document.activeElement !== focused) restoreFocus(focused, neighbors);
}

// Gives the focus back to an element that was moved, or to its successor, as when a dot on the map becomes a cross.
// If the element has left its list, the first of its `neighbors` that remains gets the focus.
function restoreFocus(element, neighbors) {
  const isSameMember = other => other.dataset.name === element.dataset.name;
  const successors = element?.matches("[role=button]")
    ? [...document.querySelectorAll("#map .lane [data-name]")].filter(isSameMember)
    : [];
  [element, ...successors, ...neighbors].find(one => one?.isConnected)?.focus({preventScroll: true});
}

function drawIfInDoubt() {
  if (currentDoubt(latest)?.isStale) draw();
}

function handleKey(event) {
  if (event.key === "Escape" && view.selected) {
    event.preventDefault();
    closeDetails();
  } else if (
    event.key === "/" &&
    latest &&
    !event.target.matches("input, select") &&
    !event.ctrlKey &&
    !event.metaKey
  ) {
    event.preventDefault();
    document.getElementById("search").focus();
  } else {
    handleListKey(event);
  }
}

function start() {
  const data = JSON.parse(document.getElementById("data").textContent);
  if (data.error === undefined) {
    accept(data);
  } else {
    connection.serverTime = data.now;
    connection.failure = daemonFailure(data.error);
  }
  if (data.live) startPolling();
  document.addEventListener("keydown", handleKey);
  document.addEventListener("focusin", moveTabStop);
  document.addEventListener("pointerdown", closePopoverOnClickOutside);
  addEventListener("resize", placePopover);
  addEventListener("resize", drawNearRows);
  addEventListener("scroll", drawNearRows);
  addEventListener("beforeprint", () => drawForPrinting(true));
  addEventListener("afterprint", () => drawForPrinting(false));
  addEventListener("hashchange", () => showViewOfUrl(latest));
  showViewOfUrl(latest);
  // The header stays at the top of the window, and whatever scrolls into view must stay below it.
  const header = document.querySelector("header");
  new ResizeObserver(() => document.documentElement.style.setProperty("--header", `${header.offsetHeight}px`)).observe(
    header,
  );
}

start();
