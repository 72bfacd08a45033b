// The section with the members: its search and filters, and the services and tags beside the table or the map.
"use strict";

const TAG_KEYS_SHOWN = 12; // further tags are behind a button

function membersView(cluster, doubt) {
  const matching = matchingMembers(cluster);
  const shown = view.state ? matching.filter(member => member.state === view.state) : matching;
  const total = formatCount(cluster.members.length);
  return h(
    "div",
    {id: "inventory", "data-anchor": "section"},
    h(
      "section",
      {id: "members", class: hasFilters() && "filtered", "aria-labelledby": "members-title", tabindex: -1},
      h(
        "div",
        {class: "bar"},
        h("h2", {id: "members-title"}, "Members"),
        h("span", {id: "count", class: "dim"}, hasFilters() ? `${formatCount(shown.length)} of ${total}` : total),
        lastKnown(doubt),
        segments(
          "View",
          h("button", chooses("mode", "table"), "Table"),
          h("button", chooses("mode", "map"), "Round-trip map"),
        ),
      ),
      h(
        "div",
        {class: "filters"},
        h("input", {
          id: "search",
          type: "search",
          value: view.search,
          placeholder: "Search name, address or key=value  ( / )",
          "aria-label": "Search members",
          autocomplete: "off",
          spellcheck: "false",
          oninput: event => changeView({search: event.target.value}),
        }),
        stateFilters(matching),
        activeFilters(cluster),
      ),
      view.mode === "map" ? mapView(cluster, shown) : tableView(cluster, shown, doubt),
      !shown.length && h("p", {class: "empty"}, "No member matches."),
    ),
    h("aside", {}, servicesView(cluster, doubt), tagsView(cluster)),
  );
}

function stateFilters(members) {
  const byState = membersByState(members);
  if (view.state && !byState.has(view.state)) byState.set(view.state, []); // or the filter could not be turned off
  return h(
    "div",
    {id: "states", role: "group", "aria-label": "Filter by state"},
    Array.from(byState, ([state, {length}]) =>
      h(
        "button",
        {key: state, class: "chip", ...chooses("state", state, "")},
        mark(state),
        `${formatCount(length)} ${state === "trouble" ? "in trouble" : state}`,
      ),
    ),
  );
}

function activeFilters(cluster) {
  const chip = (text, changes) =>
    h(
      "button",
      {
        key: text,
        class: "chip active",
        "aria-label": `Remove the filter ${text}`,
        onclick: () => removeFilters(changes),
      },
      text,
      h("span", {class: "remove"}, "×"),
    );
  const group = cluster.groupsById.get(view.trouble);
  return h(
    "div",
    {id: "active"},
    view.trouble && chip(group ? `trouble: ${printable(group.reason)}` : "a trouble that is over", {trouble: ""}),
    view.service && chip(`service ${printable(view.service)}`, {service: ""}),
    view.tags.map(tag => chip(printable(tag), {tags: view.tags.filter(other => other !== tag)})),
    hasFilters() &&
      h("button", {key: "clear", class: "link", onclick: () => removeFilters(NO_FILTERS)}, "Clear filters"),
  );
}

function removeFilters(changes) {
  changeView(changes);
  document.getElementById("members").focus({preventScroll: true}); // the button that had the focus is gone
}

function servicesView(cluster, doubt) {
  return h(
    "section",
    {id: "services", "aria-labelledby": "services-title"},
    h("div", {class: "bar"}, h("h2", {id: "services-title"}, "Services"), lastKnown(doubt)),
    !cluster.services.length && h("p", {class: "empty"}, "No member announces one."),
    h(
      "div",
      {class: "facets", "data-list": true},
      cluster.services.map(service => {
        const present = ["failed", "down", "drained"].filter(state => service[state]);
        return h(
          "button",
          {key: service.name, class: "facet", ...ITEM, ...chooses("service", service.name, "")},
          h("b", {}, service.name),
          h(
            "span",
            {class: service.is_out && "failed"},
            `${formatCount(service.up)} of ${formatCount(service.total)} up`,
          ),
          h(
            "span",
            {class: "meter"},
            ["up", ...present].map(state =>
              h("i", {key: state, class: SERVICE_LEVELS[state], style: {"flex-grow": service[state]}}),
            ),
          ),
          present.length > 0 &&
            h(
              "span",
              {class: "faults"},
              present.map(state =>
                h("span", {key: state, class: SERVICE_LEVELS[state]}, `${formatCount(service[state])} ${state} `),
              ),
            ),
        );
      }),
    ),
  );
}

function tagsView({tags}) {
  const isLong = tags.length > TAG_KEYS_SHOWN;
  return (
    tags.length > 0 &&
    h(
      "section",
      {id: "tags", "aria-labelledby": "tags-title"},
      h("div", {class: "bar"}, h("h2", {id: "tags-title"}, "Tags")),
      h(
        "div",
        {class: "facets", "data-list": true},
        (isExpanded("tags") ? tags : tags.slice(0, TAG_KEYS_SHOWN)).map(({key, values}) =>
          h(
            "div",
            {key, class: isExpanded(`tag ${key}`) ? "open" : null},
            h(
              "button",
              {class: "facet key", ...ITEM, ...toggles(`tag ${key}`)},
              h("span", {}, printable(key)),
              h("span", {class: "dim"}, pluralize(values.length, "value")),
            ),
            isExpanded(`tag ${key}`) && tagValuesView(key, values),
          ),
        ),
      ),
      isLong &&
        h(
          "button",
          {class: "link more", ...toggles("tags")},
          isExpanded("tags") ? "Show fewer" : `Show all ${tags.length}`,
        ),
    )
  );
}

function tagValuesView(key, values) {
  const failedFirst = [...values].sort((a, b) => b.failed - a.failed);
  return failedFirst.map(({value, size, failed}) => {
    const tag = `${key}=${value}`,
      isActive = view.tags.includes(tag);
    const onclick = () => changeView({tags: isActive ? view.tags.filter(other => other !== tag) : [...view.tags, tag]});
    return h(
      "button",
      {key: value, class: "facet value", ...ITEM, "aria-pressed": String(isActive), onclick},
      h("span", {}, printable(value) || "(empty)"),
      h(
        "span",
        {class: failed ? "failed" : "dim"},
        failed ? `${failed} of ${formatCount(size)} failed` : formatCount(size),
      ),
    );
  });
}
