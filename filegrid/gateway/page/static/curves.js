// Charts of the last hour. Each legend shows the latest values, or those under the cursor.

import { bytes, find, make } from "./show.js";

const HEIGHT = 130;

/** The columns of a data point, in the order of `Point` in charts.py. */
const [AT, NETWORK, DISKS, HEADS, REQUESTS, LOST, SINGLE, FEWER] = Array(8).keys();

const rate = (value) => `${bytes(value)}/s`;
const time = (value) => (value >= 1 ? `${value.toFixed(1)} s` : `${(value * 1000).toFixed(value < 0.01 ? 1 : 0)} ms`);
const count = (value) => Math.round(value).toLocaleString();

const CURVES = [
  { title: "Throughput", shown: rate, least: 1e6,
    lines: [["Network", NETWORK, "accent"], ["Disks", DISKS, "soft"]] },
  { title: "Latency", shown: time, least: 0.01,
    lines: [["Requests (p95)", REQUESTS, "accent"], ["Leader", HEADS, "soft"]] },
  { title: "Under-replicated chunks", shown: count, least: 4,
    lines: [["No replica", LOST, "red"], ["One replica", SINGLE, "yellow"], ["Two or more", FEWER, "soft"]] },
];

let drawn = [];

/** Plot the points. If `isNew`, rebuild the charts, because the colours or the width have changed. */
export function drawCurves(points, isNew) {
  if (isNew || !drawn.length) {
    for (const { plot } of drawn) plot.destroy();
    drawn = CURVES.map(begin);
    find("curves").replaceChildren(...drawn.map(({ figure }) => figure));
    for (const one of drawn) one.plot = plotOf(one);
  }
  const columns = Array.from({ length: 8 }, (_, column) => points.map((point) => point[column]));
  for (const one of drawn) {
    one.plot.setData([columns[AT], ...one.curve.lines.map(([, column]) => columns[column])]);
    say(one, points.length - 1);
  }
}

function begin(curve) {
  const values = curve.lines.map(([name, , colour]) => {
    const value = make("b", {}, "-");
    const item = make("li", {}, value, ` ${name}`);
    item.dataset.colour = colour;
    return { item, value };
  });
  const canvas = make("div", { ariaHidden: "true" });
  const figure = make("figure", { className: "card" },
    make("figcaption", {}, curve.title), make("ul", {}, ...values.map(({ item }) => item)), canvas);
  return { curve, values, canvas, figure };
}

function say({ curve, values, plot }, index) {
  values.forEach(({ value }, line) => {
    const found = plot.data[line + 1]?.[index];
    const text = found === null || found === undefined ? "-" : curve.shown(found);
    if (value.textContent !== text) value.textContent = text;
  });
}

/** Return the indexes of isolated points, which a line would not show. */
function isolatedPoints(plot, line) {
  const values = plot.data[line];
  const isThere = (index) => values[index] !== null && values[index] !== undefined;
  return [...values.keys()].filter((index) => isThere(index) && !isThere(index - 1) && !isThere(index + 1));
}

function plotOf(one) {
  const { curve, canvas } = one;
  const style = getComputedStyle(document.documentElement);
  const colour = (name) => style.getPropertyValue(`--${name}`).trim();
  const axis = { stroke: colour("soft"), font: "11px system-ui, sans-serif", ticks: { show: false } };
  return new uPlot({
    width: canvas.clientWidth,
    height: HEIGHT,
    legend: { show: false },
    cursor: { y: false, points: { size: 6 }, drag: { x: false, y: false } },
    scales: { y: { range: (plot, low, high) => [0, Math.max(curve.least, (high ?? 0) * 1.15)] } },
    axes: [
      { ...axis, grid: { show: false }, size: 22, space: 70,
        values: (plot, splits) => splits.map((at) => new Date(at * 1000).toLocaleTimeString([], { timeStyle: "short" })) },
      { ...axis, grid: { stroke: colour("line"), width: 1 }, size: 76, space: 40,
        values: (plot, splits) => splits.map(curve.shown) },
    ],
    series: [{}, ...curve.lines.map(([, , name], line) => ({
      stroke: colour(name), width: line ? 1.25 : 2, points: { show: true, size: 3, filter: isolatedPoints },
      fill: line ? undefined : `${colour(name)}1a`,
    }))],
    hooks: { setCursor: [(plot) => say({ ...one, plot }, plot.cursor.idx ?? plot.data[0].length - 1)] },
  }, [[], ...curve.lines.map(() => [])], canvas);
}
