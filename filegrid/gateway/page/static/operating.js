// Operator actions: drain servers and transfer leadership. Each explains its effect and asks first.

import { ask } from "./ask.js";
import { grid } from "./live.js";
import { bytes, doing, find, make, note, several, showDialog } from "./show.js";

const LEAVING = new Set(["draining", "drained"]);

/** Enable the actions that are possible now. Without a leader, `status` is null and none is. */
export function offer(status) {
  const { chunk_servers: servers, heads } = status ?? { chunk_servers: [], heads: [] };
  find("drain").disabled = !servers.some(({ state }) => !LEAVING.has(state));
  find("stay").hidden = !servers.some(({ state }) => LEAVING.has(state));
  find("hand-over").hidden = !heads.some(({ role }) => role === "standby");
}

const names = (found) => found.map(({ name }) => [name, name]);

find("drain").addEventListener("click", doing(async () => {
  const servers = grid.status.chunk_servers.filter(({ state }) => !LEAVING.has(state));
  const racks = [...new Set(servers.map(({ rack }) => rack))].filter(Boolean).sort();
  const answer = await showDialog({
    title: "Drain a server", yes: "Preview",
    text: "Draining copies a server's chunks to other servers, so that it can be shut down without losing data.",
    fields: [{ name: "target", label: "Server", choices: [
      ...names(servers), ...racks.map((rack) => [`rack:${rack}`, `All servers in ${rack}`]),
    ] }],
  });
  if (!answer) return;
  const { servers: found } = await ask("POST", "/page/drain", { ...answer, ask: true });
  const what = found.map(({ server }) => server).join(", ");
  const yes = await showDialog({ title: `Drain ${what}?`, text: describeDrain(found), yes: "Drain" });
  if (!yes) return;
  await ask("POST", "/page/drain", answer);
  note(`Draining ${what} in the background. This page shows the progress.`);
}));

/** Describe how much data a drain would copy, and what blocks it. */
function describeDrain(found) {
  const sum = (key) => found.reduce((total, one) => total + one[key], 0);
  const blockers = new Set(found.flatMap((one) => one.blockers));
  const work = sum("chunks_left")
    ? `${several(sum("chunks_left"), "chunk")} (${bytes(sum("bytes_left"))}) will be copied to other servers.`
    : "No chunks need to be copied.";
  return make("span", { className: "lines" },
    make("span", {}, work),
    make("span", {}, "All files stay readable, and new data goes to other servers. You can cancel the drain at any time."),
    ...[...blockers].map((text) => make("strong", {}, `Blocked: ${text}`)));
}

find("stay").addEventListener("click", doing(async () => {
  const answer = await showDialog({
    title: "Cancel a drain", yes: "Return to service",
    text: "The server will accept writes again. Surplus replicas from the drain are removed automatically.",
    fields: [{ name: "target", label: "Server", choices: names(grid.status.chunk_servers.filter(({ state }) => LEAVING.has(state))) }],
  });
  if (!answer) return;
  await ask("POST", "/page/drain", { ...answer, undo: true });
  note(`${answer.target} is back in service and accepts writes.`);
}));

find("hand-over").addEventListener("click", doing(async () => {
  const { heads, leader } = grid.status;
  const answer = await showDialog({
    title: "Transfer leadership", yes: "Transfer",
    text: `${leader} will become a standby, and can then be stopped without affecting clients. Writes pause briefly; none is lost.`,
    fields: [{ name: "head", label: "New leader", choices: names(heads.filter(({ role }) => role === "standby")) }],
  });
  if (!answer) return;
  await ask("POST", "/page/lead", answer);
  note(`${answer.head} is now the leader.`);
}));
