// The file dialog: a preview of one file, the location of its replicas, and its permissions.
//
// A file's content is never executed. Images, audio and video use elements that run no scripts,
// text is inserted as text, and PDFs open in the browser's own viewer.

import { address, ask, encoded } from "./ask.js";
import { grid } from "./live.js";
import { isOpen } from "./rights.js";
import { share } from "./share.js";
import { bytes, date, doing, find, make, named, several } from "./show.js";

const TEXT_BYTES = 256 * 1024;
const TEXT = /^text\/|^application\/(json|ld\+json|javascript|sql|toml|xml|x-sh|x-yaml|yaml)\b|^$/;

let shown = null;

/** Open the dialog for a file. `before` and `after` are the paths of the adjacent files, if any. */
export async function openSheet(path, before, after) {
  const asked = shown = { path };
  const about = await ask("GET", `/page/about${encoded(path)}`);
  if (shown !== asked) return;  // the dialog was closed, or shows another file
  find("sheet-name").replaceChildren(named(path.slice(path.lastIndexOf("/") + 1)));
  find("sheet-download").href = address(path);
  for (const [id, target] of [["sheet-before", before], ["sheet-after", after]]) {
    find(id).disabled = !target;
    find(id).onclick = () => location.replace(`#file${encoded(target)}`);
  }
  find("sheet-facts").replaceChildren(...facts(about));
  find("sheet-view").replaceChildren(make("p", { className: "hint" }, "Opening …"));
  if (!find("sheet").open) find("sheet").showModal();
  const view = await viewOf(about);
  if (shown === asked) find("sheet-view").replaceChildren(view);
}

/** Close the dialog, and return whether it was open. */
export function closeSheet() {
  const wasOpen = find("sheet").open;
  shown = null;
  find("sheet-view").replaceChildren();  // stops playback
  find("sheet").close();
  return wasOpen;
}

find("sheet").addEventListener("close", () => {
  if (!shown) return;
  const folder = shown.path.slice(0, shown.path.lastIndexOf("/"));
  closeSheet();
  history.replaceState(null, "", `#files${encoded(folder) || "/"}`);
});
find("sheet-close").addEventListener("click", () => find("sheet").close());
find("sheet-share").addEventListener("click", doing(() => share(shown.path, false)));
find("sheet").addEventListener("keydown", ({ key, target }) => {
  if (target.matches("audio, video, pre")) return;
  if (key === "ArrowLeft") find("sheet-before").click();
  if (key === "ArrowRight") find("sheet-after").click();
});

async function viewOf({ path, type, size, kind }) {
  const src = address(path);
  const name = path.slice(path.lastIndexOf("/") + 1);
  const none = make("p", { className: "hint" }, "No preview is available for this file type.");
  const [, medium] = /^(image|audio|video)\//.exec(type) ?? [];
  if (medium) {
    const view = medium === "image" ? make("img", { src, alt: name }) : make(medium, { src, controls: true });
    view.addEventListener("error", () => view.replaceWith(none));  // the browser may not support the format
    return view;
  }
  if (type === "application/pdf") return make("iframe", { src, title: name });
  const text = kind === "file" && TEXT.test(type) ? await textOf(src, size, type) : null;
  return text === null ? none : make("pre", { tabIndex: 0 }, text || "This file is empty.");
}

/** Return the start of a file as text, or null if the file is binary or cannot be read. */
async function textOf(src, size, type) {
  const headers = size > TEXT_BYTES ? { Range: `bytes=0-${TEXT_BYTES - 1}` } : {};
  const answer = await fetch(src, { headers });
  if (!answer.ok) return null;
  const data = await answer.arrayBuffer();
  let text;
  try {
    // Streaming mode tolerates a range that ends in the middle of a character.
    text = new TextDecoder("utf-8", { fatal: true }).decode(data, { stream: true });
  } catch {
    if (!type.startsWith("text/")) return null;
    text = new TextDecoder("windows-1252").decode(data);  // spreadsheets still export this encoding
  }
  return text.includes("\0") ? null : size > TEXT_BYTES ? `${text}\n…` : text;
}

function facts(about) {
  const found = [
    ["Size", bytes(about.size)],
    ["Modified", date(about.changed)],
    ["Type", about.type || "unknown"],
    ["Path", named(about.path)],
    ["Stored on", replicas(about)],
    ["Access", people(about)],
  ];
  return [make("dl", {}, ...found.flatMap(([name, value]) => [make("dt", {}, name), make("dd", {}, value)]))];
}

function replicas({ size, servers, chunks, fewest, replication }) {
  if (!chunks) return `the heads only${size ? ", until it is flushed to chunk servers" : " (the file is empty)"}`;
  const known = new Map((grid.status?.chunk_servers ?? []).map((one) => [one.name, one]));
  const list = make("ul", { className: "nodes" }, ...Object.entries(servers).map(([name, count]) => {
    const part = count < chunks ? ` ${Math.round((100 * count) / chunks)}%` : "";
    const item = make("li", { title: known.get(name)?.rack ?? "" }, name, make("small", {}, part));
    item.dataset.state = known.get(name)?.state ?? "unknown";
    return item;
  }));
  const words = fewest >= replication
    ? `Fully replicated (${several(replication, "replica")})`
    : `Some chunks have ${fewest} of ${several(replication, "replica")} and need repair`;
  return make("div", {}, list, make("small", {}, words));
}

const MAY = {
  read: "can read", add: "can read", change: "can change", manage: "can change and grant access",
};

function people({ grants }) {
  if (!grants.length) {
    return isOpen()
      ? "Anyone with a key or a certificate (there are no grants yet)"
      : "Operators, and any users whose grants you cannot see";
  }
  return make("ul", {}, ...grants.map(({ who, level, path }) =>
    make("li", {}, make("b", {}, who === "*" ? "Everyone" : named(who)), ` ${MAY[level] ?? level}`,
      make("small", {}, path === "/" ? "" : " through ", path === "/" ? "" : named(path)))));
}
