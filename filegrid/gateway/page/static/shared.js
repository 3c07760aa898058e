// The page of an upload link. Files are uploaded one at a time, each with a status line.

import { bytes, find, make, named, several } from "./show.js";

const here = location.pathname.replace(/\/?$/, "/");

let last = Promise.resolve();
let left = 0;
let received = 0;

function send(files) {
  for (const file of files) {
    const state = make("span", {}, "waiting");
    find("sent").append(make("li", {}, named(file.name), state));
    left += 1;
    last = last.then(() => put(file, state)).then((text) => {
      state.replaceChildren(text);
      left -= 1;
      received += text === "received";
      find("told").replaceChildren(left ? `${several(left, "file")} left` : `${several(received, "file")} received`);
    });
  }
}

/** Upload a file and return the text for its status line. */
function put(file, state) {
  return new Promise((resolve) => {
    const request = new XMLHttpRequest();  // fetch does not report upload progress
    request.open("PUT", here + encodeURIComponent(file.name));
    request.upload.onprogress = ({ loaded }) =>
      state.replaceChildren(`${bytes(loaded)} of ${bytes(file.size)}`);
    request.onload = () =>
      resolve(request.status < 300 ? "received" : `not received: ${request.responseText.trim()}`);
    request.onerror = () => resolve("not received: the connection was lost; upload the file again");
    request.send(file);
  });
}

find("sending").addEventListener("change", ({ target }) => {
  send([...target.files]);
  target.value = "";
});

addEventListener("dragover", (event) => {
  event.preventDefault();
  document.body.classList.add("takes");
});
for (const over of ["dragleave", "drop"]) {
  addEventListener(over, () => document.body.classList.remove("takes"));
}
addEventListener("drop", (event) => {
  event.preventDefault();  // otherwise the browser navigates to the file
  const items = [...event.dataTransfer.items].filter(({ kind }) => kind === "file");
  const files = items.filter((item) => !item.webkitGetAsEntry()?.isDirectory).map((item) => item.getAsFile());
  if (files.length < items.length) find("told").replaceChildren("Folders cannot be uploaded here. Upload their files instead.");
  send(files);
});

addEventListener("beforeunload", (event) => {
  if (left) event.preventDefault();  // makes the browser confirm before leaving
});
