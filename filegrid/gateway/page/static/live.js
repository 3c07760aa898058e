// Live grid status, from one stream of server-sent events.
//
// Browsers allow six connections per origin across all tabs, so a hidden tab closes its stream.

import { ask, session } from "./ask.js";
import { duration, sentence, several } from "./show.js";

const RETRY_SECONDS = 5;
const MAX_POINTS = 360;

/**
 * The latest known state of the grid.
 *
 * `status` is undefined before the first update, and null if no head responds. `events` is null if
 * the user may not read the event log. `trouble` is the reason why updates have stopped.
 */
export const grid = { status: undefined, events: null, points: [], trouble: "" };

const listeners = new Set();
let source = null;
let waiting = 0;

/** Call `listener` on every change, and immediately if a state is already known. */
export function follow(listener) {
  listeners.add(listener);
  if (grid.status !== undefined || grid.trouble) listener();
}

function update(changes) {
  Object.assign(grid, changes);
  for (const listener of listeners) listener();
}

const HANDLERS = {
  past: (points) => update({ points, events: null }),  // the user's permissions may have changed
  state({ status, point }) {
    const points = point ? [...grid.points, point].slice(-MAX_POINTS) : grid.points;
    update({ status, points, trouble: "" });
  },
  events: (events) => update({ events }),
};

export function watch() {
  stop();
  source = new EventSource("/page/live");
  for (const [kind, hear] of Object.entries(HANDLERS)) {
    source.addEventListener(kind, ({ data }) => hear(JSON.parse(data)));
  }
  source.addEventListener("ended", () => session.ended());
  source.addEventListener("error", () => {
    update({ trouble: "The gateway is not responding." });
    // Browsers do not reconnect after an HTTP error. An ordinary request reveals the reason.
    if (source?.readyState === EventSource.CLOSED) ask("GET", "/page/session", undefined, 10).then(later, later);
  });
}

function later(error) {
  if (error.status === 401) return;
  if (error.message) update({ trouble: error.message });
  clearTimeout(waiting);
  waiting = setTimeout(watch, RETRY_SECONDS * 1000);
}

export function stop() {
  clearTimeout(waiting);
  source?.close();
  source = null;
}

document.addEventListener("visibilitychange", () => {
  if (document.hidden) stop();
  else if (!document.getElementById("top").hidden) watch();
});

/** The text for each kind of background work: while it runs, and while it is blocked. */
const WORK = {
  repair: ["Re-replicating chunks", "Repair is waiting"],
  spread: ["Spreading replicas across racks", "Spreading replicas across racks is waiting"],
  drain: ["is draining", "cannot be drained yet"],
  balance: ["Rebalancing disks", "Rebalancing is waiting"],
};

export function describeWork({ kind, server, waits_for: reason }) {
  const words = WORK[kind]?.[reason ? 1 : 0] ?? kind;
  return (kind === "drain" ? `${server} ${words}` : words) + (reason ? `: ${reason}` : "");
}

const LIST = new Intl.ListFormat("en");
const MAX_NAMED = 3;

/** Return the sentence that names the nodes that are down, or "" if there are none. */
function describeDown({ heads, health, chunk_servers: servers }) {
  const names = [...heads, ...health, ...servers]
    .filter(({ role, state }) => role === "down" || state === "dead").map(({ name }) => name);
  if (names.length > MAX_NAMED) return `${names.length} nodes are down. `;
  return names.length ? `${LIST.format(names)} ${names.length === 1 ? "is" : "are"} down. ` : "";
}

/** Return a sentence for each group of under-replicated chunks. Files differ in their target, so it is not named. */
function describeChunks({ chunks }) {
  return chunks.short.map(({ chunks: count, replicas }) =>
    `${several(count, "chunk has", "chunks have")} ${replicas ? `only ${several(replicas, "replica")}` : "no replica"}.`);
}

/** Return what the grid is doing about a problem, or what the operator has to do. */
function describeRemedy({ chunks, chunk_servers: servers }, work) {
  const dead = servers.filter(({ state }) => state === "dead");
  const live = servers.filter(({ state }) => state === "live");
  const needsServer = chunks.short.length && chunks.short.every(({ replicas }) => replicas >= live.length);
  if (needsServer && dead.length) {
    const names = dead.length === 1 ? dead[0].name : "the servers that are down";
    return `Start ${names} or add a server so that the missing replicas can be restored.`;
  }
  if (!work) return "";
  const left = !work.waits_for && work.seconds_left >= 60 ? `, about ${duration(work.seconds_left)} left` : "";
  return `${describeWork(work)}${left}.`;
}

/** Summarize the grid's health as [colour, short label, headline, optional details]. */
export function verdict() {
  const { status, trouble } = grid;
  if (trouble) return ["red", "No response", sentence(trouble), "This page keeps retrying."];
  if (status === undefined) return ["unknown", "Loading …", "Loading the grid's status …"];
  if (status === null) return ["red", "No response", "No head is reachable.", "Files cannot be read or changed."];
  if (!status.leader) {
    return ["red", "No leader", "The grid has no leader and cannot accept changes.",
      "The heads elect a leader as soon as a majority of them is running."];
  }
  const work = status.work.find((one) => !one.waits_for) ?? status.work[0];
  const label = work && !work.waits_for ? "Recovering" : "Needs attention";
  const down = describeDown(status);
  const detail = [...describeChunks(status), describeRemedy(status, work)].join(" ").trim();
  return {
    green: ["green", "Healthy", "The grid is healthy."],
    yellow: ["yellow", label, `${down || "The grid is degraded. "}No data is lost.`, detail],
    red: ["red", "Data unavailable", `${down}Some files cannot be read.`, detail],
  }[status.condition] ?? ["unknown", "Checking …", "The grid's health is not known yet."];
}
