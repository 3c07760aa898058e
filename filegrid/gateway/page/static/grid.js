// The Grid view: overall health, racks, servers, disks, charts and the event log.

import { drawCurves } from "./curves.js";
import { draw } from "./icons.js";
import { describeWork, follow, grid, verdict } from "./live.js";
import { offer } from "./operating.js";
import { bytes, date, duration, find, make, several } from "./show.js";

const NEARLY_FULL = 0.9;

/** The colour of each node role, node state and disk state. */
const COLOURS = {
  live: "green", leader: "green", standby: "green", coordinator: "green", member: "green", good: "green",
  draining: "yellow", drained: "off", readable: "yellow", suspect: "red", dead: "red", down: "red", lost: "red",
};

const BAD = new Set(["died", "verdict", "suspect", "rot_found", "disk", "backup_failed", "trash_yielded", "repair_begun"]);

let width = 0;

export async function openGrid() {
  show();
}

function show() {
  if (find("grid").hidden) return;
  const [state, , line, detail = ""] = verdict();
  const heading = find("verdict").firstElementChild;
  find("verdict").dataset.state = state;
  if (heading.textContent !== line) heading.replaceChildren(line);  // screen readers announce every change
  if (find("verdict-detail").textContent !== detail) find("verdict-detail").replaceChildren(detail);
  const { status } = grid;
  const isKnown = Boolean(status?.leader) && !grid.trouble;
  find("grid").classList.toggle("stale", !isKnown);
  offer(isKnown ? status : null);
  if (status) showStatus(status);
  showEvents();
  if (grid.points.length) {
    const isNew = width !== find("curves").clientWidth;
    width = find("curves").clientWidth;
    drawCurves(grid.points, isNew);
  }
}

function showStatus(status) {
  find("reasons").replaceChildren(...[...status.because, ...status.warnings].map((text) => make("li", {}, text)));
  find("work").replaceChildren(...status.work.map(workLine));
  find("heads").replaceChildren(...[...status.heads, ...status.health].map((one) => node(one.name, one.role)));
  if (!status.chunk_servers.length) return;  // only the leader knows the chunk servers
  const { bytes: free, replicas } = status.free;
  const sums = [
    [bytes(free), replicas ? `free for files with ${several(replicas, "replica")}` : "free on disks, before replication"],
    [status.files.toLocaleString(), `files, ${bytes(status.bytes)}`],
    [status.chunks.healthy.toLocaleString(), `of ${several(status.chunks.total, "chunk")} fully replicated`],
  ];
  find("sums").replaceChildren(...sums.map(([value, name]) =>
    make("div", {}, make("dt", {}, name), make("dd", {}, value))));
  const racks = [...new Set(status.chunk_servers.map((one) => one.rack))].sort();
  find("racks").replaceChildren(...racks.map((rack) => make("section", { className: "card" },
    make("h3", {}, rack || "No rack"),
    make("ul", {}, ...status.chunk_servers.filter((one) => one.rack === rack).map(server)))));
}

function workLine(work) {
  const time = work.seconds_left && !work.waits_for ? `, about ${duration(work.seconds_left)}` : "";
  return make("li", {}, make("b", {}, describeWork(work)), make("small", {}, ` ${bytes(work.bytes_left)} left${time}`));
}

function node(name, state, ...more) {
  const item = make("li", {}, make("b", {}, name), " ", make("span", {}, state), ...more);
  item.dataset.state = COLOURS[state] ?? "yellow";
  return item;
}

function server(one) {
  const disks = one.disks.length ? one.disks : [{ ...one, path: "", state: "good", trouble: "" }];
  const trouble = one.reason || disks.map((disk) => disk.trouble).find(Boolean) || "";
  const busy = `${bytes(one.free_bytes)} free, ${Math.round(one.cpu_percent)}% CPU`;
  const item = node(one.name, one.state, picture(disks), make("small", {}, trouble || busy));
  if (trouble && one.state === "live") item.dataset.state = "yellow";
  return item;
}

/** Draw one bar per disk. The colour shows its state, and the fill shows the space used. */
function picture(disks) {
  const part = 100 / disks.length;
  const bars = disks.flatMap((disk, index) => {
    const used = disk.capacity_bytes ? 1 - disk.free_bytes / disk.capacity_bytes : 0;
    const colour = disk.state !== "good" ? COLOURS[disk.state] ?? "red" : used > NEARLY_FULL ? "yellow" : "used";
    const bar = (kind, share) => draw("rect", {
      class: kind, x: `${part * index}%`, width: `${Math.max(0, (part - (disks.length > 1 ? 1.5 : 0)) * share)}%`, height: "100%", rx: 3,
    });
    return [bar("room", 1), bar(colour, disk.state === "lost" ? 1 : used)];
  });
  const words = disks.map(({ path, state, free_bytes: free, capacity_bytes: capacity }) =>
    `${path} ${state}, ${bytes(free)} free of ${bytes(capacity)}`).join("\n");
  return draw("svg", { role: "img", "aria-label": words }, draw("title", {}, words), ...bars);
}

function showEvents() {
  find("past").hidden = !grid.events?.length;
  if (!grid.events || find("events").latest === grid.events) return;
  find("events").latest = grid.events;
  find("events").replaceChildren(...grid.events.map(({ at, kind, text }) => {
    const item = make("li", {}, make("time", {}, date(at)), make("span", {}, text));
    item.dataset.state = BAD.has(kind) ? "yellow" : "off";
    return item;
  }));
}

follow(show);
addEventListener("resize", show);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => {
  width = 0;
  show();
});
