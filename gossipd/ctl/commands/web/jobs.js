// The list of jobs, which exists only if there are any: the state of each, and when and where it last ran.
"use strict";

// A job in trouble has the color that its trouble gives to the whole page.
const jobLevel = ({state, has_trouble}) => (has_trouble ? "trouble" : state === "succeeded" ? "alive" : "left");

function jobsView({jobs, now}, doubt) {
  const items = jobs.map(job => jobView(job, now));
  return listSection("jobs", "Jobs", doubt, items);
}

function jobView(job, now) {
  const {name, state, has_trouble, members, overdue_ms, runs} = job,
    level = jobLevel(job);
  const limit = overdue_ms ? ` · overdue after ${formatDuration(overdue_ms)}` : "";
  return h(
    "li",
    {key: name},
    mark(level),
    h("b", {}, name),
    ": ",
    h(has_trouble ? "b" : "span", {class: level}, state),
    runs.map(({kind, time, member}) =>
      h(
        "span",
        {key: kind, title: formatFullTime(time)},
        ` · last ${kind} ${formatMoment(time, now)} on `,
        h("bdi", {}, printable(member)),
      ),
    ),
    h("span", {class: "dim"}, `${limit} · ${pluralize(members, "member")} can run it`),
  );
}
