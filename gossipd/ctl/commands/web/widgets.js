// The small parts that several sections use.
"use strict";

const COPIED_MS = 2000; // how long a copy button shows its result

const mark = state => h("span", {class: `mark ${state}`, "aria-hidden": "true"}, MARKS[state]);

// Describes a section with a plain list. It exists only while there are `items`.
function listSection(id, title, doubt, items) {
  if (!items.length) return null;
  return h(
    "section",
    {id, "aria-labelledby": `${id}-title`, "data-anchor": "section"},
    h("div", {class: "bar"}, h("h2", {id: `${id}-title`}, title), lastKnown(doubt)),
    h("ul", {}, items),
  );
}

// Describes a button that opens the details of a member. It must be inside a list (see keyboard.js).
function nameButton(cluster, name, ...after) {
  const member = cluster.byName.get(name);
  if (!member) return h("span", {key: name, class: "name"}, printable(name));
  return h(
    "button",
    {key: name, class: "name", title: printable(name), ...ITEM, ...opensDetails(name)},
    member.label,
    ...after,
  );
}

// Describes the buttons for `names`. Only `limit` are shown until the user asks for all.
// With `linesOf`, each name has a row, with the lines that this function returns for it.
function nameList(cluster, names, id, limit, linesOf = null) {
  const isLong = names.length > limit + 1;
  const shown = isLong && !isExpanded(id) ? names.slice(0, limit) : names;
  return h(
    "div",
    {class: "names"},
    h(
      "span",
      {class: linesOf ? "own" : null, "data-list": true, role: "group", "aria-label": "Members"},
      shown.map(name => [nameButton(cluster, name), linesOf && h("div", {key: `lines ${name}`}, linesOf(name))]),
    ),
    isLong &&
      h(
        "button",
        {class: "link", ...toggles(id)},
        isExpanded(id) ? "Show fewer" : `Show all ${formatCount(names.length)}`,
      ),
  );
}

// Describes advice, which consists of prose and commands. Each command has an element and a copy button of its own.
function adviceView(parts) {
  if (!parts.length) return null;
  return h(
    "div",
    {class: "advice"},
    parts.map(({text, command}, i) => {
      if (command) return h("div", {class: "command"}, h("code", {}, text), copyButton(text, "the command"));
      return h("p", {}, parts[i - 1]?.command ? text : capitalize(text));
    }),
  );
}

const copyResult = text => view.copied?.text === text && (view.copied.succeeded ? "Copied" : "Not copied");

function copyButton(text, what) {
  const result = copyResult(text);
  return h(
    "button",
    {class: "copy", "aria-label": result || `Copy ${what}`, onclick: () => copy(text)},
    result || "Copy",
  );
}

async function copy(text) {
  const copied = {text, succeeded: true};
  try {
    await navigator.clipboard.writeText(text);
  } catch {
    // That interface is missing if a snapshot is served over plain HTTP, and may be denied.
    const supply = event => {
      event.clipboardData.setData("text/plain", text);
      event.preventDefault();
    };
    document.addEventListener("copy", supply);
    copied.succeeded = document.execCommand("copy");
    document.removeEventListener("copy", supply);
  }
  view.copied = copied;
  draw();
  setTimeout(() => {
    if (view.copied === copied) view.copied = null;
    draw();
  }, COPIED_MS);
}

// Describes a row of buttons, of which one is pressed.
const segments = (label, ...buttons) => h("div", {class: "segments", role: "group", "aria-label": label}, ...buttons);
