// The details of one member. They open below its row in the table, and elsewhere in a box beside what was clicked.
"use strict";

const POPOVER_MARGIN = 8; // in pixels

// Returns the attributes of a button that opens the details of the member `name`.
function opensDetails(name) {
  return {
    "data-name": name,
    "aria-haspopup": "dialog",
    onclick: event => toggleDetails(name, event.currentTarget, false),
  };
}

function toggleDetails(name, opener, inTable) {
  if (view.selected?.opener === opener) return closeDetails();
  const {top} = opener.getBoundingClientRect();
  view.selected = {name, opener, inTable, member: null};
  saveView();
  draw();
  scrollBy(0, opener.getBoundingClientRect().top - top); // other details may have closed above it
  focusDetails();
}

function focusDetails() {
  const {opener, inTable} = view.selected,
    details = document.getElementById("details");
  (inTable ? opener : details).focus({preventScroll: true});
  details.scrollIntoView({block: "nearest"});
  if (inTable) opener.scrollIntoView({block: "nearest"});
}

// Opens the details of a member that nothing was clicked for, and brings them into the window.
function revealDetails(name) {
  const inTable = view.mode !== "map",
    section = document.getElementById("members"),
    title = document.getElementById("members-title");
  // The table has a row for the selected member, whatever the filters and the scroll position are.
  view.selected = {name, opener: title, inTable, member: null};
  if (inTable) draw();
  const opener = [...section.querySelectorAll("[data-name]")].find(one => one.getAttribute("data-name") === name);
  view.selected.opener = opener ?? title;
  view.selected.opener.scrollIntoView({block: "center"});
  draw();
  focusDetails();
}

function closeDetails() {
  const {opener} = view.selected;
  const neighbors = opener.isConnected ? neighborsOf(opener) : [];
  view.selected = null;
  saveView();
  draw();
  restoreFocus(opener, neighbors);
}

function closePopoverOnClickOutside({target}) {
  const {selected} = view;
  if (!selected || selected.inTable || selected.opener.contains(target)) return;
  if (target.closest("#details, #copy-link")) return;
  view.selected = null;
  saveView();
  draw();
}

// Moves the box below its opener, or above it if only there is room. If the opener has gone, the box stays where it is.
function placePopover() {
  const box = document.getElementById("popover"),
    {selected} = view;
  if (!box || !selected.opener.isConnected) return;
  const opener = selected.opener.getBoundingClientRect(),
    {offsetWidth: width, offsetHeight: height} = box;
  const headerHeight = document.querySelector("header").offsetHeight;
  selected.isAbove ??=
    opener.bottom + height + POPOVER_MARGIN > innerHeight && opener.top - height - POPOVER_MARGIN > headerHeight;
  const left = Math.min(opener.left, document.documentElement.clientWidth - width - POPOVER_MARGIN);
  box.style.left = `${Math.max(POPOVER_MARGIN, left)}px`;
  box.style.top = `${scrollY + (selected.isAbove ? opener.top - height - 4 : opener.bottom + 4)}px`;
}

function detailsView(cluster, doubt) {
  const {member, inTable} = view.selected,
    {name, state, reason, address, since, may_be_older, troubles, earlier} = member,
    {now} = cluster;
  const field = (label, ...content) => h("div", {key: label}, h("dt", {}, label), h("dd", {}, ...content));
  return h(
    "div",
    {
      key: name,
      id: "details",
      role: inTable ? "region" : "dialog",
      "aria-label": `Details of ${printable(name)}`,
      tabindex: -1,
    },
    h(
      "div",
      {class: "title"},
      h("h3", {}, printable(name)),
      lastKnown(doubt),
      copyButton(name, "the name"),
      h(
        "button",
        {class: "close", "aria-label": "Close the details", title: "Close (Escape)", onclick: closeDetails},
        "×",
      ),
    ),
    !cluster.byName.has(name) &&
      h("p", {}, h("b", {}, "This member is no longer listed."), " This is what was last known about it."),
    h(
      "dl",
      {},
      field(
        "State",
        mark(state),
        h("b", {class: state}, state === "trouble" ? "alive" : state),
        since !== null && ` since ${formatMoment(since, now)}`,
        since !== null && h("span", {class: "dim"}, ` · ${formatAge(now - since, may_be_older)}`),
        reason && h("div", {class: "dim"}, printable(reason)),
      ),
      troubles.length > 0 &&
        field(
          "Troubles",
          troubles.map((trouble, i) => memberTroubleView(cluster, trouble, i)),
        ),
      field(
        "Address",
        h("code", {}, address),
        name === cluster.node
          ? " · this node"
          : member.rtt !== null && h("span", {class: "dim"}, ` · round trip ${formatRtt(member.rtt)}`),
      ),
      member.services.length > 0 &&
        field(
          "Services",
          member.services.map(({name, id, port, state, reason, tags}) =>
            h(
              "div",
              {key: id},
              id === name ? `${name}, port ${port}: ` : `${id}: `,
              h("span", {class: SERVICE_LEVELS[state]}, state),
              reason && ` (${printable(reason)})`,
              tags.length > 0 && h("span", {class: "dim"}, ` · ${tags.join(", ")}`),
            ),
          ),
        ),
      member.tags.length > 0 &&
        field(
          "Tags",
          h(
            "div",
            {class: "names", "data-list": true},
            member.tags.map(([key, value]) =>
              h(
                "button",
                {key, class: "tag", ...ITEM, onclick: () => showMembers({tags: [`${key}=${value}`]})},
                tagText(key, value),
              ),
            ),
          ),
        ),
      earlier.length > 0 &&
        field(
          "Earlier",
          earlier.map(({state, start, end, over_by, reason}) =>
            h(
              "div",
              {},
              h("span", {class: "dim"}, `${formatMoment(start, now)} `),
              state,
              end - start >= SECOND && ` for ${formatLength(start, end, over_by)}`,
              reason && `: ${printable(reason)}`,
            ),
          ),
        ),
    ),
  );
}

function memberTroubleView(cluster, {group, reason, since, may_be_older, advice}, position) {
  const size = cluster.groupsById.get(group)?.members.length; // the group of a member that is gone may be gone too
  return h(
    "div",
    {key: `${group} ${position}`}, // a check may have several troubles in one group
    printable(reason),
    h("span", {class: "dim"}, " · ", groupTime({since, may_be_older}, cluster.now)),
    size > 1 && h("span", {class: "dim"}, ` · one of ${pluralize(size, "member")}`),
    adviceView(advice),
  );
}
