// The list of problems: what is broken, since when, and what the broken members have in common.
"use strict";

const PROBLEMS_SHOWN = 6; // further problems are behind a button
const PROBLEM_NAMES_SHOWN = 8;

function problemsView(cluster, doubt) {
  const {problems} = cluster;
  // The most urgent problem opens by itself. None closes by itself, because the user may be reading it.
  if (problems.length && !view.expanded.has(problems[0].id)) view.expanded.set(problems[0].id, true);
  const failure = mainFailure(cluster);
  const shown = problems.filter(
    (problem, i) => i < PROBLEMS_SHOWN || isExpanded("problems") || isExpanded(problem.id) || problem === failure,
  );
  const hidden = problems.length - shown.length;
  return h(
    "section",
    {id: "problems", "aria-labelledby": "problems-title", "data-anchor": "section"},
    h(
      "div",
      {class: "bar"},
      h("h2", {id: "problems-title"}, "Problems"),
      problems.length > 0 && h("span", {class: "dim"}, formatCount(problems.length)),
      lastKnown(doubt && (doubt.isStale || problems.some(problem => problem.members.length))),
      h("button", {class: "link skip", onclick: goToMembers}, "Go to members"),
    ),
    !problems.length && h("p", {class: "empty"}, noProblemsText(cluster, doubt)),
    !problems.length &&
      !doubt &&
      cluster.data.live &&
      adviceView([
        {text: "This page does not test the paths to other members. To test them, run:"},
        {text: "gossipctl status", command: true},
      ]),
    h(
      "ul",
      {},
      shown.map(problem => problemView(cluster, problem)),
    ),
    (hidden > 0 || (isExpanded("problems") && problems.length > PROBLEMS_SHOWN)) &&
      h(
        "button",
        {class: "link more", ...toggles("problems")},
        hidden ? `Show ${pluralize(hidden, "more problem")}` : "Show fewer",
      ),
  );
}

function noProblemsText(cluster, doubt) {
  if (doubt) return `None was known at ${formatMoment(cluster.now, doubt.now)}. There may be some now.`;
  const suspects = cluster.members.filter(member => member.state === "suspect").length;
  return suspects
    ? `None is confirmed yet, but ${pluralize(suspects, "member")} did not respond to a probe.`
    : "This node knows of none.";
}

function problemView(cluster, problem) {
  const {id, members, level} = problem;
  let subject = pluralize(members.length, "member");
  if (members.length <= 1) subject = members.length ? labelOf(cluster, members[0]) : "This machine";
  const isListed = members.some(name => cluster.byName.has(name));
  return h(
    "li",
    {key: id, class: `problem is-${level}`, "data-anchor": "item"},
    h(
      "button",
      {class: "summary", ...toggles(id)},
      mark(level),
      h("span", {class: "what"}, h("b", {}, subject), ": ", h("span", {}, printable(problem.reason))),
      h("span", {class: "when"}, problemTime(problem, cluster.now)),
    ),
    problem.shared_tags.length > 0 &&
      h("ul", {class: "shared"}, problem.shared_tags.slice(0, isExpanded(id) ? undefined : 1).map(sharedTagView)),
    isExpanded(id) &&
      h(
        "div",
        {class: "body"},
        members.length > 0 && nameList(cluster, members, `names ${id}`, PROBLEM_NAMES_SHOWN),
        adviceView(problem.advice),
        isListed &&
          members.length > 1 &&
          h("button", {class: "link", onclick: () => showMembers({problem: id})}, "Show only these members"),
      ),
  );
}

function problemTime({since, latest, harmless}, now) {
  return [
    harmless && h("span", {}, "harmless · "),
    h("span", {title: formatFullTime(since)}, `since ${formatMoment(since, now)}`),
    " · ",
    h("b", {}, formatDuration(now - since)),
    isSpread(since, latest) && h("span", {}, `, latest ${formatDuration(now - latest)} ago`),
  ];
}

// Describes the sentence about a shared tag, in which the tag is a button.
function sharedTagView({tag, text}) {
  const label = printable(tag),
    sentence = printable(text),
    at = sentence.indexOf(label);
  const button = h(
    "button",
    {class: "tag", title: "Show the members with this tag", onclick: () => showMembers({tags: [tag]})},
    label,
  );
  if (at < 0) return h("li", {key: tag}, button, ` ${sentence}`);
  return h("li", {key: tag}, capitalize(sentence.slice(0, at)), button, sentence.slice(at + label.length));
}
