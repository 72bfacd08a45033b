// What the user has chosen to see. The fragment of the URL has the filters, the order, the view and the open member.
"use strict";

const NO_FILTERS = {search: "", state: "", service: "", trouble: "", tags: []};
const VIEW_DEFAULTS = {...NO_FILTERS, mode: "table", sort: "state", order: "ascending", lanes: "", range: ""};

const view = {
  ...VIEW_DEFAULTS,
  selected: null, // {member or name, opener, inTable} while details are open
  expanded: new Map(), // whether each part that can be opened is open, by an ID
  unlisted: "", // the member that the URL names, if there is no such member
  copied: null, // {text, succeeded} for a moment after a copy
};

// Draws the view that the URL describes.
function showViewOfUrl(cluster) {
  const parameters = new URLSearchParams(location.hash.slice(1));
  for (const [name, value] of Object.entries(VIEW_DEFAULTS)) view[name] = parameters.get(name) ?? value;
  view.tags = [...new Set(parameters.getAll("tag"))];
  if (!Object.hasOwn(MARKS, view.state)) view.state = "";
  // An unknown ID does not show that the trouble is over, because the ID depends on when the server first saw it.
  if (!cluster?.groupsById.has(view.trouble)) view.trouble = "";
  const name = parameters.get("member"),
    isListed = cluster?.byName.has(name);
  view.unlisted = cluster && name && !isListed ? name : "";
  view.selected = null;
  draw();
  if (isListed) revealDetails(name);
}

function viewFragment() {
  const parameters = new URLSearchParams(view.tags.map(tag => ["tag", tag]));
  for (const [name, value] of Object.entries(VIEW_DEFAULTS)) {
    if (name !== "tags" && view[name] !== value) parameters.set(name, view[name]);
  }
  if (view.selected) parameters.set("member", view.selected.name);
  // Chat programs take these characters for markup, or for the punctuation after a link.
  return parameters.toString().replace(/\*|[._-]$/g, character => `%${character.charCodeAt(0).toString(16)}`);
}

// Returns a URL for the view. It has neither the query nor a password, with which a snapshot may have been opened.
function linkToView() {
  const url = new URL(location.href);
  url.username = url.password = url.search = "";
  url.hash = viewFragment();
  return url.href;
}

function saveView() {
  view.unlisted = "";
  const url = new URL(location.href);
  url.hash = viewFragment();
  try {
    history.replaceState(null, "", url);
  } catch {
    // Browsers refuse this in a sandboxed preview, and if it happens too often. The view works without it.
  }
}

function changeView(changes) {
  Object.assign(view, changes);
  if (view.selected?.inTable) view.selected = null;
  saveView();
  draw();
  // Another selection or order of members is read from its beginning.
  const section = document.getElementById("members");
  if (!("range" in changes) && section.getBoundingClientRect().top < 0) section.scrollIntoView();
}

// Replaces the filters, and brings the list of members into the window.
function showMembers(filters) {
  view.selected = null;
  changeView({...NO_FILTERS, ...filters});
  goToMembers();
}

function goToMembers() {
  const section = document.getElementById("members");
  section.focus({preventScroll: true});
  const {top} = section.getBoundingClientRect();
  if (top < 0 || top > innerHeight * 0.6) section.scrollIntoView();
}

const isExpanded = id => view.expanded.get(id) ?? false;

// Returns the attributes of a button that opens and closes the part `id`.
function toggles(id) {
  return {
    "aria-expanded": String(isExpanded(id)),
    onclick() {
      view.expanded.set(id, !isExpanded(id));
      draw();
    },
  };
}

// Returns the attributes of a button that sets a field of the view to `value`. With `off`, a second click sets that.
function chooses(field, value, off = value) {
  return {
    "aria-pressed": String(view[field] === value),
    onclick: () => changeView({[field]: view[field] === value ? off : value}),
  };
}

const hasFilters = () => Boolean(view.search || view.state || view.service || view.trouble || view.tags.length);
const searchTerms = () => view.search.toLowerCase().split(/\s+/).filter(Boolean);

function searchText(member) {
  const tags = () => [...member.tags, ...member.service_tags].map(tag => tag.join("="));
  return (member.searchText ??= printable([member.name, member.address, ...tags()].join(" ")).toLowerCase());
}

// Returns the members that pass all filters except the one for the state, whose buttons show how many each would leave.
function matchingMembers(cluster) {
  const tests = searchTerms().map(term => {
    // A complete tag matches only itself, so that rack=r1 does not also find rack=r10.
    const hasTag = member => ` ${searchText(member)} `.includes(` ${term} `);
    if (term.includes("=") && cluster.members.some(hasTag)) return hasTag;
    return member =>
      searchText(member).includes(term) || member.state === term || member.label.toLowerCase() === term;
  });
  // Several values of one tag are alternatives.
  for (const tags of groupBy(view.tags, tag => tag.split("=")[0]).values()) {
    tests.push(member => member.tags.some(tag => tags.includes(tag.join("="))));
  }
  if (view.service) tests.push(member => member.services.some(service => service.name === view.service));
  if (view.trouble) tests.push(member => member.troubles.some(trouble => trouble.group === view.trouble));
  return cluster.members.filter(member => tests.every(test => test(member)));
}
