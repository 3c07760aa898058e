// A virtualized list of a folder's entries: only rows near the viewport have DOM elements.

import { encoded, within } from "./ask.js";
import { icon } from "./icons.js";
import { bytes, date, find, make, named } from "./show.js";

const BLOCK_ROWS = 50;

const box = find("entries");
const chosen = new Map();  // the selected entries, by name

let folder = "/";
let entries = [];
let last = 0;  // the row clicked last, where a shift-click range starts

const near = new IntersectionObserver((seen) => {
  for (const { target, isIntersecting } of seen) {
    target.isNear = isIntersecting;
    if (isIntersecting) fill(target);
    else if (!target.contains(document.activeElement)) target.replaceChildren();
  }
}, { rootMargin: "600px" });

/**
 * Show a folder's entries. Changing folders clears the selection.
 *
 * @param isMore whether `found` only appends to the entries already shown.
 */
export function lay(path, found, isMore = false) {
  if (path !== folder) chosen.clear();
  const first = isMore ? Math.floor(entries.length / BLOCK_ROWS) : 0;
  folder = path;
  entries = found;
  const count = Math.ceil(entries.length / BLOCK_ROWS);
  while (box.childElementCount > count) {
    near.unobserve(box.lastChild);
    box.lastChild.remove();
  }
  for (let index = first; index < count; index += 1) {
    const block = box.children[index] ?? make("div", { role: "presentation" });
    block.start = index * BLOCK_ROWS;
    block.style.setProperty("--rows", Math.min(BLOCK_ROWS, entries.length - block.start));
    if (block.isNear) fill(block);
    if (!block.isConnected) {
      near.observe(block);
      box.append(block);
    }
  }
}

function fill(block) {
  const shown = entries.slice(block.start, block.start + BLOCK_ROWS);
  block.replaceChildren(...shown.map((entry, index) => row(entry, block.start + index)));
}

const PICTURE = /\.(avif|bmp|gif|jpe?g|png|svg|webp)$/i;

function row(entry, index) {
  const isFolder = entry.kind === "folder";
  const tick = make("input", {
    type: "checkbox", checked: chosen.has(entry.name), ariaLabel: `Select ${entry.name}`,
  });
  tick.index = index;
  const picture = isFolder ? "folder" : PICTURE.test(entry.name) ? "picture" : "file";
  const link = make("a", { href: `#${isFolder ? "files" : "file"}${encoded(within(folder, entry.name))}` },
    icon(entry.kind === "link" ? "link" : picture), named(entry.name));
  link.title = entry.name;
  const line = make("div", { role: "listitem", className: "row" },
    make("label", {}, tick), link,
    make("span", {}, entry.kind === "file" ? bytes(entry.size) : ""),
    make("time", {}, date(entry.changed)));
  line.dataset.kind = entry.kind;
  line.setAttribute("aria-posinset", index + 1);
  line.setAttribute("aria-setsize", entries.length);
  return line;
}

// Selection

/** Holds the callback for changes to the selection. */
export const choice = { changed() {} };

export function allChosen() {
  return [...chosen.values()];
}

export function choose(found) {
  chosen.clear();
  for (const entry of found) chosen.set(entry.name, entry);
  for (const tick of box.querySelectorAll("input")) tick.checked = chosen.has(entries[tick.index].name);
  choice.changed();
}

box.addEventListener("click", ({ target, shiftKey }) => {
  if (target.type !== "checkbox") return;
  const range = shiftKey ? [last, target.index].sort((one, other) => one - other) : [target.index, target.index];
  for (const entry of entries.slice(range[0], range[1] + 1)) {
    if (target.checked) chosen.set(entry.name, entry);
    else chosen.delete(entry.name);
  }
  last = target.index;
  for (const tick of box.querySelectorAll("input")) tick.checked = chosen.has(entries[tick.index].name);
  choice.changed();
});

box.addEventListener("keydown", (event) => {
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  if (!step) return;
  event.preventDefault();
  const links = [...box.querySelectorAll("a")];
  const here = event.target.closest(".row")?.querySelector("a");
  links[links.indexOf(here) + step]?.focus();
});
