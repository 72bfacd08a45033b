// The list of jobs, which exists only if there are any: the state of each, and when and where it last ran.
"use strict";

function jobsView({jobs, now}, doubt) {
  const items = jobs.map(job => jobView(job, now));
  return listSection("jobs", "Jobs", doubt, items);
}

function jobView({name, state, has_trouble, members, overdue_ms, runs}, now) {
  const limit = overdue_ms ? ` · overdue after ${formatDuration(overdue_ms)}` : "";
  return h(
    "li",
    {key: name},
    h("b", {}, name),
    ": ",
    h(has_trouble ? "b" : "span", {}, state),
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
