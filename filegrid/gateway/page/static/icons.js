// Line icons, drawn in the colour of the surrounding text.

const PATHS = {
  close: "M6 6l12 12M18 6 6 18",
  download: "M12 4v11M7.5 10.5 12 15l4.5-4.5M5 19.5h14",
  file: "M6.5 3.5H14l4 4v13H6.5zM14 3.5v4h4",
  folder: "M3.5 6.5a1 1 0 0 1 1-1h4.6l2 2.2h8.4a1 1 0 0 1 1 1v9.3a1 1 0 0 1-1 1h-15a1 1 0 0 1-1-1z",
  grid: "M4 4.5h16v6H4zM4 13.5h16v6H4zM7.5 7.5h.01M7.5 16.5h.01M11 7.5h5.5M11 16.5h5.5",
  key: "M12.5 11.5 20 4M17 7l2.5 2.5M14.5 9.5l1.5 1.5M5.2 13a4.2 4.2 0 1 0 5.9 5.9A4.2 4.2 0 0 0 5.2 13z",
  left: "M14.5 5.5 8 12l6.5 6.5",
  link: "M10 14a4 4 0 0 0 5.7 0l3-3A4 4 0 0 0 13 5.3l-.8.8M14 10a4 4 0 0 0-5.7 0l-3 3a4 4 0 0 0 5.7 5.7l.8-.8",
  pencil: "M4.5 19.5l1-4L16 5l3 3L8.5 18.5z",
  people: "M9 11.5a3.5 3.5 0 1 0 0-7 3.5 3.5 0 0 0 0 7zM2.5 19.5c0-3.3 2.9-5 6.5-5s6.5 1.7 6.5 5M16 5a3.3 3.3 0 0 1 0 6.2M18 14.9c2.2.6 3.5 2.1 3.5 4.6",
  picture: "M4 5h16v14H4zM4 16l4.5-4.5 4.2 4.2 2.8-2.8L20 17.3M15.5 9h.01",
  right: "M9.5 5.5 16 12l-6.5 6.5",
  trash: "M4.5 7h15M9.5 7V4.5h5V7M6.5 7l1 12.5h9l1-12.5",
  upload: "M12 15V4M7.5 8.5 12 4l4.5 4.5M5 19.5h14",
};

const SVG = "http://www.w3.org/2000/svg";

/** Create an SVG element with the given attributes and children. */
export function draw(tag, attributes, ...children) {
  const element = document.createElementNS(SVG, tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.append(...children);
  return element;
}

/** Create a decorative icon. It is hidden from screen readers, because its label says the same. */
export function icon(name) {
  return draw("svg", { class: "icon", viewBox: "0 0 24 24", "aria-hidden": "true" },
    draw("path", { d: PATHS[name] }));
}

for (const element of document.querySelectorAll("[data-icon]")) {
  element.prepend(icon(element.dataset.icon));
}
