// The history, with the lines of `gossipctl events --since`.
"use strict";

function historyView({history: {lines, omitted}, timeline}, doubt) {
  if (!lines.length) return null;
  const period = timeline.since ? `since ${timeline.since}` : "of the last hour";
  return h(
    "section",
    {id: "history", "aria-labelledby": "history-title", "data-anchor": "section"},
    h("div", {class: "bar"}, h("h2", {id: "history-title"}, `History ${period}`), lastKnown(doubt)),
    omitted > 0 && h("p", {class: "note"}, `For ${pluralize(omitted, "earlier line")}, use gossipctl events --since.`),
    h(
      "ul",
      {},
      lines.map(({time, kind, text}) =>
        h(
          "li",
          {"data-kind": kind, tabindex: "-1"},
          h("span", {class: "when", title: formatFullTime(time)}, `${formatDay(time)} ${formatClock(time)}`),
          h("b", {}, kind),
          h("bdi", {}, text),
        ),
      ),
    ),
  );
}

function historyLink({history: {lines}}) {
  const onclick = () => [...document.getElementById("history").querySelectorAll("li")].at(-1).focus();
  return lines.length > 0 && h("button", {class: "link more", onclick}, "Go to the history, with alerts and commands");
}
