// The Trash view: removed and replaced entries, newest first.

import { ask, encoded } from "./ask.js";
import { may } from "./rights.js";
import { bytes, date, doing, duration, find, make, named, note, sentence, several, showDialog } from "./show.js";

export async function openTrash() {
  const list = find("trashed");
  find("trash-note").replaceChildren("Loading …");
  const { entries } = await ask("GET", "/page/trash");
  list.replaceChildren(...entries.map(row));
  list.hidden = !entries.length;
  find("trash-note").replaceChildren(entries.length
    ? "Removed and replaced items, newest first. They can be restored until they expire."
    : "The trash is empty.");
}

function row(entry) {
  const button = make("button", { type: "button", ariaLabel: `Restore ${entry.path}` }, "Restore");
  button.addEventListener("click", doing(async () => {
    const path = await restore(entry).finally(openTrash);
    if (!path) return;
    const folder = path.slice(0, path.lastIndexOf("/")) || "/";
    note(make("a", { href: `#files${encoded(folder)}` }, named(path)), " was restored.");
  }));
  button.hidden = !may("change", entry.path);
  const size = entry.kind === "folder" ? several(entry.files, "file") : bytes(entry.bytes);
  return make("li", {}, named(entry.path),
    make("small", {}, `${size}, removed ${date(entry.removed)}, expires in ${duration(entry.left_seconds)}`), button);
}

const CHOICES = [
  ["both", "Keep it, and restore to the path below"],
  ["replace", "Replace it, and move it to the trash"],
];

/** Restore an entry, and ask for another path while that fails. Returns the path, or null if cancelled. */
async function restore(entry) {
  let answer = {};
  for (;;) {
    let path;
    try {
      ({ path } = await ask("POST", "/page/restore", { id: entry.id, target: answer.target }));
    } catch (error) {
      if (!await needsOtherPath(entry, error)) throw error;
      answer = await askPath(entry, error, answer);
      if (!answer) return null;
      continue;
    }
    if (answer.current !== "replace" || path === entry.path) return path;
    // Restoring first and renaming second leaves both versions in place if the rename fails.
    await ask("POST", "/page/rename", { source: path, target: entry.path, replaces: true }).catch((error) => {
      throw new Error(`Restored as ${path}, but the current file was not replaced. ${sentence(error.message)}`);
    });
    return entry.path;
  }
}

/** Whether the path is invalid, is taken or has no folder. A 404 can also mean that the entry has expired. */
async function needsOtherPath(entry, { status }) {
  if (status !== 404) return status === 400 || status === 409;
  const { entries } = await ask("GET", "/page/trash");
  return entries.some(({ id }) => id === entry.id);
}

/** Ask where to restore an entry. `last` is the previous answer, which failed with `error`. */
function askPath(entry, error, last) {
  const isTaken = error.status === 409;
  const canReplace = last.current || (isTaken && !last.target && entry.kind === "file");
  const suggested = isTaken
    ? entry.path.replace(/(?<=[^/])(\.[^./]+)?$/, " (restored)$1")
    : entry.path.slice(entry.path.lastIndexOf("/"));
  return showDialog({
    title: make("span", {}, "Restore ", named(entry.path)),
    text: last.target ? sentence(error.message) : isTaken ? "This path is in use." : "Its folder no longer exists.",
    yes: "Restore",
    fields: [
      ...(canReplace ? [{ name: "current", label: "The current file", choices: CHOICES, value: last.current }] : []),
      { name: "target", label: "Restore as", value: last.target ?? suggested },
    ],
  });
}
