// Updates the document in place from a description of it, so that a redraw keeps focus, selected text and open menus.
//
// A description is a string or the result of `h` or `memo`. Strings become text nodes and are never parsed as markup,
// because names, tags and reasons come from other machines.
"use strict";

const SVG = "http://www.w3.org/2000/svg";
const descriptions = new WeakMap(); // the description from which each element was last drawn
let selectedNode = null; // where the selected text begins; asking during an update would force a layout

// Describes an element. `key` identifies it among its siblings, `style` is an object, and `on...` are event handlers.
// Attributes and children that are null, undefined or false are omitted.
function h(tag, attributes, ...children) {
  return {tag, key: attributes.key, attributes, children: children.flat(2)};
}

// Describes an element that is rebuilt only if a value in the array `version` has changed since it was last drawn.
function memo(tag, key, version, build) {
  return {tag, key, version, build};
}

// Makes the children of `root` match their descriptions.
function patch(root, children) {
  const selection = getSelection();
  selectedNode = selection.type === "Range" ? selection.anchorNode : null;
  patchChildren(root, children);
}

function patchChildren(parent, children) {
  const unused = new Map();
  const keys = [];
  // Children without a key are identified by their place, in which omitted children count too.
  const wanted = children.filter((child, place) => {
    if (child === null || child === undefined || child === false || child === "") return false;
    keys.push(child.key === undefined ? `${place} ${child.tag}` : `${child.tag}:${child.key}`);
    return true;
  });
  const surplus = [];
  let oldPlace = 0;
  for (let node = parent.firstChild; node; node = node.nextSibling) {
    if (unused.has(node.patchKey)) surplus.push(node);
    else unused.set(node.patchKey, node);
    node.patchPlace = oldPlace++;
  }
  const nodes = wanted.map((child, i) => {
    const node = unused.get(keys[i]) ?? createNode(parent, child, keys[i]);
    unused.delete(keys[i]);
    patchNode(node, child);
    return node;
  });
  for (const node of [...surplus, ...unused.values()]) node.remove();
  arrange(parent, nodes);
}

function createNode(parent, description, key) {
  const {tag} = description;
  let node;
  if (!tag) node = document.createTextNode("");
  else if (tag === "svg" || parent.namespaceURI === SVG) node = document.createElementNS(SVG, tag);
  else node = document.createElement(tag);
  node.patchKey = key;
  node.patchPlace = -1;
  return node;
}

function patchNode(node, description) {
  if (!description.tag) {
    if (node.data !== description) node.data = description;
    return;
  }
  const before = descriptions.get(node);
  const {version} = description;
  if (version && before?.version?.every((value, i) => value === version[i])) return;
  const {attributes, children} = description.build?.() ?? description;
  const old = before?.attributes ?? {};
  for (const name in old) if (!(name in attributes)) setAttribute(node, name, null, old[name]);
  for (const name in attributes)
    if (attributes[name] !== old[name]) setAttribute(node, name, attributes[name], old[name]);
  descriptions.set(node, {version, attributes});
  patchChildren(node, children);
}

function setAttribute(element, name, value, old) {
  if (name === "key") return;
  if (name === "style") {
    // The security policy forbids the attribute "style", but allows this interface.
    for (const property in {...old, ...value}) {
      if (value?.[property] !== old?.[property]) element.style.setProperty(property, value?.[property] ?? "");
    }
  } else if (name.startsWith("on") || name === "value" || name === "selected") {
    if (element[name] !== value) element[name] = value;
  } else if (value === null || value === undefined || value === false) {
    element.removeAttribute(name);
  } else {
    element.setAttribute(name, value === true ? "" : value);
  }
}

// Puts `nodes` into `parent` in this order, with as few moves as possible. A node that is moved loses the focus and the
// selection, so the one that has them stays where it is.
function arrange(parent, nodes) {
  let kept = nodes.filter(node => node.patchPlace >= 0);
  if (kept.some((node, i) => i > 0 && node.patchPlace < kept[i - 1].patchPlace)) {
    const inUse = parent.contains(selectedNode) ? selectedNode : document.activeElement;
    const fixed = kept.findIndex(node => node.contains(inUse));
    if (fixed >= 0) {
      const place = kept[fixed].patchPlace;
      kept = kept.filter((node, i) => Math.sign(i - fixed) === Math.sign(node.patchPlace - place));
    }
    kept = longestOrderedRun(kept);
  }
  let next = 0;
  for (const node of nodes) {
    if (node === kept[next]) next++;
    else parent.insertBefore(node, kept[next] ?? null);
  }
}

// Returns the longest subsequence of `nodes` that is in the document's order already, by patience sorting.
function longestOrderedRun(nodes) {
  const ends = []; // ends[n] is the last link of the best subsequence of length n + 1
  for (const node of nodes) {
    let low = 0,
      high = ends.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      if (ends[middle].node.patchPlace < node.patchPlace) low = middle + 1;
      else high = middle;
    }
    ends[low] = {node, previous: ends[low - 1]};
  }
  const run = [];
  for (let link = ends.at(-1); link; link = link.previous) run.push(link.node);
  return run.reverse();
}

// Calls `change`, and scrolls so that what was in the window stays there. Elements with the attribute data-anchor serve
// as landmarks. The browser's own anchoring would follow a single row, even one that a failure has moved to the top.
function keepingScrollPosition(change) {
  if (scrollY === 0) return change(); // at the top, new troubles are meant to appear
  const visible = [];
  for (const element of document.querySelectorAll("[data-anchor]")) {
    const {top, bottom} = element.getBoundingClientRect();
    if (top >= innerHeight) break;
    if (bottom > 0) visible.push({element, top: top + scrollY});
  }
  const scrollBefore = scrollY;
  change();
  const shifts = visible
    .filter(({element}) => element.isConnected)
    .map(({element, top}) => ({
      kind: element.getAttribute("data-anchor"),
      by: Math.round(element.getBoundingClientRect().top + scrollY - top),
    }));
  const items = shifts.filter(shift => shift.kind === "item");
  const [common = []] = [...groupBy(items, shift => shift.by).values()].sort((a, b) => b.length - a.length);
  const shift =
    shifts.find(shift => shift.kind === "details") ??
    (3 * common.length > items.length ? common[0] : shifts.findLast(shift => shift.kind === "section"));
  if (shift && scrollY !== scrollBefore + shift.by) scrollTo(scrollX, scrollBefore + shift.by);
}
