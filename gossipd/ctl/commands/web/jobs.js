// The list of jobs, which exists only if there are any: the state of each, when and where it last ran, and its next run.
"use strict";

// A job in trouble has the color that its trouble gives to the whole page.
const jobLevel = ({state, has_trouble}) => (has_trouble ? "trouble" : state === "succeeded" ? "alive" : "left");

const DUE_FOR = 2 * MINUTE; // A start may take this long to become known.

function formatNextRun(time, now) {
  if (time > now) return `next run ${formatMoment(time, now)}`;
  return now - time < DUE_FOR ? "next run is due" : `due since ${formatMoment(time, now)}`;
}

function jobsView({jobs, now}, doubt) {
  const items = jobs.map(job => jobView(job, now));
  return listSection("jobs", "Jobs", doubt, items);
}

function jobView(job, now) {
  const {name, state, has_trouble, is_running, members, schedule, next_run, overdue_ms, runs} = job,
    level = jobLevel(job);
  const plan = schedule ? ` · schedule ${printable(schedule)}` : "";
  const limit = overdue_ms ? ` · overdue after ${formatDuration(overdue_ms)}` : "";
  return h(
    "li",
    {key: name},
    mark(level),
    h("b", {}, name),
    ": ",
    h(has_trouble ? "b" : "span", {class: level}, state),
    is_running && state !== "running" ? ", running" : "",
    next_run ? h("span", {key: "next", title: formatFullTime(next_run)}, ` · ${formatNextRun(next_run, now)}`) : "",
    runs.map(({kind, time, member}) =>
      h(
        "span",
        {key: kind, title: formatFullTime(time)},
        ` · last ${kind} ${formatMoment(time, now)} on `,
        h("bdi", {}, printable(member)),
      ),
    ),
    h("span", {class: "dim"}, `${plan}${limit} · ${pluralize(members, "member")} can run it`),
  );
}
