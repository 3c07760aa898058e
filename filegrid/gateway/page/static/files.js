// The Files view: a folder's entries and the actions on them.

import { address, ask, encoded, session, within } from "./ask.js";
import { allChosen, choice, choose, lay } from "./listing.js";
import { askFolder } from "./move.js";
import { may } from "./rights.js";
import { share } from "./share.js";
import { openSheet } from "./sheet.js";
import { doing, find, make, named, note, several, showDialog } from "./show.js";
import { dropped, send, sent } from "./uploads.js";

/** The maximum number of rows loaded at once. Browsers limit a page's height to about 17 million pixels. */
const MAX_ROWS = 100000;

const NAMES = new Intl.Collator(undefined, { numeric: true });
const ORDERS = {
  name: (one, other) => NAMES.compare(one.name, other.name),
  size: (one, other) => other.size - one.size,
  changed: (one, other) => other.changed - one.changed,
};

let folder = "/";
let entries = [];  // the entries loaded so far, in the grid's order
let after = null;  // the name after which the next page starts; null after the last page
let from = "";  // the search text at which a partial listing starts
let order = null;
let shownCount = 0;
let reading = null;  // identifies the latest page request
let isLost = false;  // the last request failed; a click retries it

function decoded(path) {
  try {
    return decodeURIComponent(path.replace(/\/$/, "")) || "/";
  } catch {
    return "/";
  }
}

export function isHere(path) {
  return folder === decoded(path);
}

/** Show the folder at a percent-encoded path. */
export async function openFolder(path) {
  if (!isHere(path)) {
    find("find").value = "";
    lay(decoded(path), []);  // clear the previous folder's rows
  }
  folder = decoded(path);
  from = "";
  order = null;
  showCrumbs();
  await readFrom("");
}

/** Show the file at a percent-encoded path in a dialog over its folder. */
export async function openFile(path) {
  const file = decoded(path);
  const parent = file.slice(0, file.lastIndexOf("/")) || "/";
  if (parent !== folder || !entries.length) await openFolder(encoded(parent));
  const files = shown().filter(({ kind }) => kind !== "folder");
  const at = files.findIndex(({ name }) => within(folder, name) === file);
  const beside = (step) => at >= 0 && files[at + step] && within(folder, files[at + step].name);
  find("sheet-share").hidden = !may("manage", folder);
  await openSheet(file, beside(-1), beside(1));
}

async function readFrom(start) {
  entries = [];
  from = start;
  after = "";
  choose([]);
  await readOn();
}

async function readOn() {
  const asked = reading = {};
  const more = find("more");
  more.disabled = true;
  nearEnd.disconnect();
  try {
    const where = after ? `after=${encodeURIComponent(after)}` : `from=${encodeURIComponent(from)}`;
    const page = await ask("GET", `/page/list${encoded(folder)}?${where}`);
    if (reading !== asked) return;  // another folder was opened meanwhile
    const isMore = entries.length > 0 && page.after !== null;  // the last page triggers a full sort
    entries = entries.concat(page.entries);
    after = page.after;
    if (isLost) note();
    isLost = false;
    showEntries(isMore);
    nearEnd.observe(more);
  } catch (error) {
    if (reading === asked) {
      isLost = true;
      if (error.status === 403) session.user = await ask("GET", "/page/session");  // permissions may have been reduced
      showEntries();
      throw error;
    }
  } finally {
    if (reading === asked) more.disabled = false;
  }
}

const nearEnd = new IntersectionObserver((seen) => {
  if (seen.at(-1).isIntersecting) find("more").click();
}, { rootMargin: "2000px" });

/** Return whether the whole folder is loaded, so that it can be sorted and searched locally. */
function isWhole() {
  return after === null && !from;
}

function shown() {
  if (!isWhole()) return entries;
  const wanted = find("find").value.trim().toLowerCase();
  const found = wanted ? entries.filter(({ name }) => name.toLowerCase().includes(wanted)) : [...entries];
  const compare = ORDERS[order ?? "name"];
  return found.sort((one, other) => (other.kind === "folder") - (one.kind === "folder") || compare(one, other));
}

function showEntries(isMore = false) {
  const rows = shown();
  lay(folder, rows, isMore);
  const isCut = entries.length >= MAX_ROWS && after !== null;
  shownCount = rows.length;
  find("more").hidden = after === null || isCut;
  find("more").replaceChildren(isLost ? "Try again" : "Show more");
  find("cut").hidden = !isCut;
  find("listing").hidden = !rows.length;
  find("empty").hidden = Boolean(rows.length) || after !== null;
  find("empty-text").replaceChildren(find("find").value ? "No names match your search." : "This folder is empty.");
  for (const button of document.querySelectorAll("[data-order]")) {
    button.disabled = !isWhole();
    button.ariaPressed = isWhole() && button.dataset.order === (order ?? "name");
  }
  showTools();
}

function showCrumbs() {
  const names = folder.split("/").filter(Boolean);
  const crumbs = names.map((name, index) =>
    make("a", { href: `#files/${names.slice(0, index + 1).map(encodeURIComponent).join("/")}` },
      named(name)));
  const all = [make("a", { href: "#files/" }, "Files"), ...crumbs];
  all.at(-1).setAttribute("aria-current", "location");
  const between = () => make("span", { ariaHidden: "true" }, "/");
  find("crumbs").replaceChildren(...all.flatMap((crumb) => [between(), crumb]).slice(1));
}

function showTools() {
  const count = allChosen().length;
  for (const button of document.querySelectorAll("[data-needs]")) {
    button.hidden = !may(button.dataset.needs, folder);
  }
  find("tools").hidden = count > 0;
  find("selection").hidden = !count;
  find("chosen-count").replaceChildren(`${count.toLocaleString()} selected`);
  find("rename").disabled = find("share").disabled = count !== 1;
  const isAll = count > 0 && count >= shownCount;
  find("choose-all").checked = isAll;
  find("choose-all").indeterminate = count > 0 && !isAll;
}

choice.changed = showTools;
find("choose-all").addEventListener("click", ({ target }) => choose(target.checked ? shown() : []));
find("choose-none").addEventListener("click", () => choose([]));
find("more").addEventListener("click", doing(readOn));

for (const button of document.querySelectorAll("[data-order]")) {
  button.addEventListener("click", () => {
    order = button.dataset.order;
    showEntries();
  });
}

let typing = 0;
find("find").addEventListener("input", ({ target }) => {
  clearTimeout(typing);
  if (isWhole()) showEntries();
  else typing = setTimeout(doing(() => readFrom(target.value)), 250);
});

async function again() {
  await readFrom("");
}

// Actions

find("new-folder").addEventListener("click", doing(async () => {
  const answer = await showDialog({
    title: "New folder", yes: "Create", fields: [{ name: "name", label: "Name" }],
  });
  if (!answer) return;
  await ask("POST", "/page/folder", { path: within(folder, answer.name) });
  await again();
  note("Created ", named(answer.name), ".");
}));

find("rename").addEventListener("click", doing(async () => {
  const [{ name }] = allChosen();
  const answer = await showDialog({
    title: "Rename", yes: "Rename", fields: [{ name: "target", label: "New name", value: name }],
  });
  if (!answer || answer.target === name) return;
  const { target } = answer;
  await ask("POST", "/page/rename", { source: within(folder, name), target: within(folder, target) });
  await again();
  note("Renamed ", named(name), " to ", named(target), ".");
}));

find("move").addEventListener("click", doing(async () => {
  const found = allChosen();
  const target = await askFolder(make("span", {}, "Move ", called(found)), folder);
  if (!target || target === folder) return;
  await takeAway(found, (source, name) =>
    ask("POST", "/page/rename", { source, target: within(target, name) }));
  note("Moved ", called(found), " to ", make("a", { href: `#files${encoded(target)}` }, named(target)), ".");
}));

/** Describe a selection for use in a sentence: one name, or a count. */
function called(found) {
  return found.length === 1 ? named(found[0].name) : several(found.length, "entry", "entries");
}

/** Move or remove each entry with `work`, and drop the rows of those that succeeded. */
async function takeAway(found, work) {
  const from = folder;  // the user may open another folder meanwhile
  const gone = new Set();
  try {
    for (const { name } of found) {
      await work(within(from, name), name);
      gone.add(name);
    }
  } finally {
    if (folder === from) {
      entries = entries.filter(({ name }) => !gone.has(name));
      choose(found.filter(({ name }) => !gone.has(name)));
      showEntries();  // keeps the scroll position
    }
  }
}

find("share").addEventListener("click", doing(async () => {
  const [{ name, kind }] = allChosen();
  await share(within(folder, name), kind === "folder");
}));

find("remove").addEventListener("click", doing(async () => {
  const found = allChosen();
  const yes = await showDialog({
    title: make("span", {}, "Remove ", called(found), "?"),
    text: `${found.some(({ kind }) => kind === "folder") ? "Folders are removed with all their contents. " : ""}Removed items can be restored from the trash until they expire.`,
    yes: "Remove",
  });
  if (!yes) return;
  await takeAway(found, (path) => ask("DELETE", `${address(path)}?recursive=yes`));
  note("Removed. ", make("a", { href: "#trash" }, "Open the trash"));
}));

find("download").addEventListener("click", () => {
  for (const { name, kind } of allChosen()) {
    save(address(within(folder, name)) + (kind === "folder" ? "?archive=zip" : ""));
  }
});
find("download-all").addEventListener("click", () => save(`${address(folder)}?archive=zip`));

function save(href) {
  make("a", { href, download: "" }).click();
}

// Uploads

for (const [button, input] of [["upload", "chosen-files"], ["upload-folder", "chosen-folder"]]) {
  find(button).addEventListener("click", () => find(input).click());
  find(input).addEventListener("change", ({ target }) => {
    send(folder, [...target.files].map((file) => ({ file, path: file.webkitRelativePath || file.name })));
    target.value = "";
  });
}

addEventListener("dragover", (event) => {
  event.preventDefault();
  const takes = !find("files").hidden && may("add", folder);
  event.dataTransfer.dropEffect = takes ? "copy" : "none";
  document.body.classList.toggle("takes", takes);
});
for (const over of ["dragleave", "drop"]) {
  addEventListener(over, () => document.body.classList.remove("takes"));
}
addEventListener("drop", doing(async (event) => {
  event.preventDefault();  // otherwise the browser navigates to the file
  const into = folder;
  if (!find("files").hidden && may("add", folder)) send(into, await dropped(event.dataTransfer));
}));

sent.all = doing(async () => {
  if (!find("files").hidden) await again();
});
