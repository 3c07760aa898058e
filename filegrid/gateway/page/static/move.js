// The Move dialog: a path field, with a list of subfolders to pick from.

import { ask, encoded, within } from "./ask.js";
import { icon } from "./icons.js";
import { make, named, showDialog } from "./show.js";

const TYPING_SECONDS = 0.3;

/** Ask for a destination folder, starting at `start`. Return null if the user cancels. */
export async function askFolder(title, start) {
  const list = make("ul", { className: "choices", ariaLabel: "Subfolders" });
  const asking = showDialog({
    title, yes: "Move here", fields: [{ name: "folder", label: "Destination folder", value: start }], more: list,
  });
  const input = list.closest("form").elements.folder;
  let typing = 0;
  const go = (path) => {
    input.value = path;
    offer(list, path, go);
  };
  input.addEventListener("input", () => {
    clearTimeout(typing);
    typing = setTimeout(() => offer(list, input.value, go), TYPING_SECONDS * 1000);
  });
  offer(list, start, go);
  return (await asking)?.folder.replace(/(?<=.)\/+$/, "") ?? null;
}

/** List the parent and the subfolders of `path`. Only the first page of a large folder is read. */
async function offer(list, path, go) {
  const asked = list.asked = {};
  const folder = path.replace(/(?<=.)\/+$/, "");
  const { entries } = await ask("GET", `/page/list${encoded(folder)}`).catch(() => ({ entries: [] }));
  if (list.asked !== asked) return;
  const found = entries.filter(({ kind }) => kind === "folder").map(({ name }) => [name, within(folder, name)]);
  const above = folder === "/" ? [] : [["..", folder.slice(0, folder.lastIndexOf("/")) || "/"]];
  list.replaceChildren(...[...above, ...found].map(([name, target]) => {
    const button = make("button", { type: "button", className: "quiet" }, icon("folder"), name === ".." ? "Up" : named(name));
    button.addEventListener("click", () => go(target));
    return make("li", {}, button);
  }));
}
