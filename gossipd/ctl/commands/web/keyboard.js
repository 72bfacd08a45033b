// Makes each long list a single tab stop, within which the arrow keys move.
//
// A list has the attribute data-list. Its items have data-item and tabindex="-1", except for the current one.
"use strict";

const PAGE_ITEMS = 20; // how far Page Up and Page Down move
const KEY_STEPS = new Map([
  ["ArrowDown", 1],
  ["ArrowRight", 1],
  ["ArrowUp", -1],
  ["ArrowLeft", -1],
  ["PageDown", PAGE_ITEMS],
  ["PageUp", -PAGE_ITEMS],
  ["End", Infinity],
  ["Home", -Infinity],
]);
const ITEM = {"data-item": true, tabindex: -1};
const CURRENT_ITEM = '[data-item][tabindex="0"]';

// Gives a tab stop to each list that is new or has lost its current item.
function ensureTabStops() {
  for (const list of document.querySelectorAll("[data-list]")) {
    if (!list.querySelector(CURRENT_ITEM)) list.querySelector("[data-item]")?.setAttribute("tabindex", "0");
  }
}

function moveTabStop({target}) {
  if (!target.matches?.("[data-item]")) return;
  target.closest("[data-list]").querySelector(CURRENT_ITEM)?.setAttribute("tabindex", "-1");
  target.setAttribute("tabindex", "0");
}

// Returns the other items in the list of `item`: the following ones, and then the preceding ones backward.
function neighborsOf(item) {
  if (!item?.matches("[data-item]")) return [];
  const items = itemsOf(item),
    index = items.indexOf(item);
  return [...items.slice(index + 1), ...items.slice(0, index).reverse()];
}

const itemsOf = item => [...item.closest("[data-list]").querySelectorAll("[data-item]")];
const itemAfter = (items, index, step) => items[Math.max(0, Math.min(items.length - 1, index + step))];

function handleListKey(event) {
  const item = event.target;
  if (!item.matches("[data-item]") || event.altKey || event.ctrlKey || event.metaKey) return;
  if (KEY_STEPS.has(event.key)) {
    event.preventDefault();
    const items = itemsOf(item),
      step = KEY_STEPS.get(event.key);
    const next = item.matches("tr") ? rowAfter(item, step) : itemAfter(items, items.indexOf(item), step);
    next.focus({preventScroll: true});
    next.scrollIntoView({block: "nearest"});
  } else if ((event.key === "Enter" || event.key === " ") && item.tagName !== "BUTTON") {
    event.preventDefault();
    item.dispatchEvent(new MouseEvent("click", {bubbles: true}));
  }
}
