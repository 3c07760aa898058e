// The upload queue: several files at a time, with one progress bar for all.
//
// A large file is uploaded in parts. After a lost connection, the upload resumes with the
// interrupted part. It also resumes if the page was closed and the user selects the same file
// again.

import { address, ask, session, within } from "./ask.js";
import { bytes, find, make, named, note, several } from "./show.js";

const CONCURRENCY = 4;

/** Files above this size are uploaded in parts. The gateway chooses the part size. */
const WHOLE_BYTES = 64 * 1024 * 1024;

/**
 * For files above this size, check first that the target does not exist. The gateway could only
 * reject such an upload by closing the connection.
 */
const SENT_ANYWAY_BYTES = 128 * 1024;

const MAX_BACKOFF_SECONDS = 30;
const EXISTS = "a file with this name already exists";

/** Holds the callback for when the queue becomes empty. */
export const sent = { all() {} };

let waiting = [];
const running = new Set();  // the progress and the stop function of each running upload
const failed = new Map();  // the failed uploads, by their list element
let done = { files: 0, bytes: 0 };
let total = { files: 0, bytes: 0 };

/**
 * Queue files for upload into a folder. Each is {file, path}, with `path` relative to the folder. A
 * null `file` stands for an empty folder.
 */
export function send(folder, files) {
  for (const { file, path } of files) {
    add({ file, path: within(folder, path), replaces: false });
  }
  advance();
}

function add(job) {
  waiting.push(job);
  total.files += 1;
  total.bytes += job.file?.size ?? 0;
}

function advance() {
  while (waiting.length && running.size < CONCURRENCY) start(waiting.shift());
  show();
  if (running.size || !total.files) return;
  if (done.files) note(`${several(done.files, "file")} uploaded.`);
  done = { files: 0, bytes: 0 };
  total = { files: 0, bytes: 0 };
  show();
  sent.all();
}

async function start(job) {
  const state = { bytes: 0, isLost: false, began: Date.now(), stop() {} };
  running.add(state);
  let trouble = "";
  try {
    await (job.file?.size > WHOLE_BYTES ? uploadInParts(job, state) : whole(job, state));
  } catch (error) {
    trouble = error.message;
  }
  if (!running.delete(state)) return;  // the user stopped the upload
  if (trouble) {
    fail(job, trouble);
    total.files -= 1;
    total.bytes -= job.file?.size ?? 0;
  } else {
    done.files += 1;
    done.bytes += job.file?.size ?? 0;
  }
  advance();
}

class Lost extends Error {}

/** Run `work`, and retry with exponential backoff for as long as it fails with a connection error. */
async function withRetries(state, work) {
  for (let tries = 0; ; tries += 1) {
    try {
      return await work(tries);
    } catch (error) {
      // A gateway responds with 503 while it is stopping or cannot reach the grid.
      if (!(error instanceof Lost || error.status === 0 || error.status === 503)) throw error;
    }
    state.isLost = true;
    show();
    await new Promise((resolve) => {
      state.stop = resolve;
      addEventListener("online", resolve, { once: true });
      setTimeout(resolve, Math.min(MAX_BACKOFF_SECONDS, 0.5 * 2 ** tries) * 1000);
    });
    if (!running.has(state)) throw new Error("stopped");
    state.isLost = false;
  }
}

function whole({ file, path, replaces }, state) {
  const target = address(path) + (file ? "" : "/");
  return withRetries(state, async (tries) => {
    if (file && !replaces && (tries || file.size > SENT_ANYWAY_BYTES)) {
      const there = await look(target, state);
      if (there === "ours" && tries) return;  // the upload succeeded, but its response was lost
      if (there) throw new Error(EXISTS);
    }
    await put(target, file, state, 0, file && !replaces ? { "If-None-Match": "*" } : {});
  });
}

/** Return "" if the target does not exist, "ours" if it was written since this upload began, or "another". */
async function look(target, { began }) {
  let answer;
  try {
    answer = await fetch(target, { method: "HEAD" });
  } catch {
    throw new Lost();
  }
  if (!answer.ok) return "";
  const [now, changed] = ["date", "last-modified"].map((name) => Date.parse(answer.headers.get(name)));
  return now - changed <= Date.now() - began + 1000 ? "ours" : "another";
}

async function uploadInParts({ file, path, replaces }, state) {
  if (!replaces && await withRetries(state, () => look(address(path), state))) throw new Error(EXISTS);
  const said = { path, size: file.size, changed: Math.max(1, file.lastModified), type: file.type, replaces };
  const { folder, piece_bytes: length, there } = await withRetries(state, () => ask("POST", "/page/begin-upload", said));
  const known = new Set(there);
  for (let start = 0, number = 1; start < file.size; start += length, number += 1) {
    if (!running.has(state)) throw new Error("stopped");
    if (!known.has(number)) {
      const target = address(`${folder}/${String(number).padStart(5, "0")}`);
      const piece = file.slice(start, start + length);
      await withRetries(state, () => put(target, piece, state, start, { "If-None-Match": "*" }, true));
    }
    state.bytes = Math.min(file.size, start + length);
  }
  await withRetries(state, () => ask("POST", "/page/end-upload", said, 600));
}

/** PUT a file or a part. An existing part counts as success, because only its response was lost. */
function put(target, data, state, start, headers, isPiece = false) {
  return new Promise((resolve, reject) => {
    const request = new XMLHttpRequest();  // fetch does not report upload progress
    request.open("PUT", target);
    for (const [name, value] of Object.entries(headers)) request.setRequestHeader(name, value);
    request.upload.onprogress = ({ loaded }) => {
      state.bytes = start + loaded;
      show();
    };
    request.onload = () => {
      const { status, responseText } = request;
      if (status === 401) session.ended();
      if (status < 300 || (status === 412 && isPiece)) resolve();
      else if (status === 503) reject(new Lost());
      else reject(new Error(status === 412 ? EXISTS : responseText.trim() || `status ${status}`));
    };
    request.onerror = () => reject(new Lost());
    request.onabort = () => reject(new Error("stopped"));
    state.stop = () => request.abort();
    if (running.has(state)) request.send(data);
    else reject(new Error("stopped"));
  });
}

function fail(job, trouble) {
  const replaces = trouble === EXISTS;
  const line = make("li", {}, named(job.path), `: ${trouble} `);
  const again = make("button", { type: "button" }, replaces ? "Replace" : "Try again");
  const leave = make("button", { type: "button", className: "quiet" }, "Skip");
  again.addEventListener("click", () => retryOrSkip([line], true));
  leave.addEventListener("click", () => retryOrSkip([line], false));
  line.append(again, leave);
  failed.set(line, { ...job, replaces: job.replaces || replaces });
  find("upload-failed").append(line);
}

/** Retry the failed uploads in `lines` if `sends` is true; otherwise dismiss them. */
function retryOrSkip(lines, sends) {
  for (const line of lines) {
    if (sends) add(failed.get(line));
    failed.delete(line);
    line.remove();
  }
  advance();
}

find("upload-again").addEventListener("click", () => retryOrSkip([...failed.keys()], true));
find("upload-leave").addEventListener("click", () => retryOrSkip([...failed.keys()], false));

function show() {
  const isBusy = total.files > 0;
  find("uploads").hidden = !isBusy && !failed.size;
  find("upload-all").hidden = failed.size < 2;
  find("upload-bar").hidden = find("upload-stop").hidden = !isBusy;
  if (!isBusy) {
    find("upload-text").replaceChildren(`${several(failed.size, "file")} not uploaded`);
    return;
  }
  let now = done.bytes;
  for (const one of running) now += one.bytes;
  find("upload-bar").value = total.bytes ? Math.min(1, now / total.bytes) : done.files / total.files;
  find("upload-text").replaceChildren([...running].some(({ isLost }) => isLost)
    ? "Connection lost. The upload will resume automatically."
    : `${done.files} of ${several(total.files, "file")}, ${bytes(now)} of ${bytes(total.bytes)}`);
}

find("upload-stop").addEventListener("click", () => {
  waiting = [];
  const stopped = [...running];
  running.clear();
  for (const one of stopped) one.stop();
  advance();
});

addEventListener("beforeunload", (event) => {
  if (running.size) event.preventDefault();  // makes the browser confirm before leaving
});

/** Return the dropped files, including those inside dropped folders. */
export async function dropped(transfer) {
  // Collect all entries now: the browser invalidates the list after the first await.
  const entries = [...transfer.items].map((item) => item.webkitGetAsEntry()).filter(Boolean);
  const found = [];
  while (entries.length) {
    const entry = entries.pop();
    const path = entry.fullPath.slice(1);
    if (entry.isFile) {
      found.push({ file: await new Promise((...both) => entry.file(...both)), path });
      continue;
    }
    const reader = entry.createReader();
    let isEmpty = true;
    for (;;) {
      const some = await new Promise((...both) => reader.readEntries(...both));
      if (!some.length) break;
      isEmpty = false;
      for (const one of some) entries.push(one);
    }
    if (isEmpty) found.push({ file: null, path });
  }
  return found;
}
