// Entry point: login, and routing to the view named in the URL fragment.

import "./icons.js";
import { openAccess } from "./access.js";
import { ask, session } from "./ask.js";
import { isHere, openFile, openFolder } from "./files.js";
import { openGrid } from "./grid.js";
import { follow, stop, verdict, watch } from "./live.js";
import { closeSheet } from "./sheet.js";
import { doing, find, make, note, sentence, showError } from "./show.js";
import { openTrash } from "./trash.js";

const VIEWS = { files: openFolder, grid: openGrid, access: openAccess, trash: openTrash };
const RETRY_SECONDS = 5;

async function begin() {
  const user = await ask("GET", "/page/session", undefined, 10);
  session.user = user;
  find("waiting").hidden = find("login").hidden = true;
  find("top").hidden = false;
  find("user").replaceChildren(user.name);
  find("log-out").hidden = !user.has_key;
  for (const one of document.querySelectorAll("[data-operator]")) one.hidden = !user.is_operator;
  for (const one of document.querySelectorAll("[data-others]")) one.hidden = user.is_operator;
  watch();
  await route();
}

async function route() {
  if (find("top").hidden) return;
  const [, view, path] = /^#(\w+)(.*)$/su.exec(location.hash) ?? [null, "files", "/"];
  const name = Object.hasOwn(VIEWS, view) ? view : "files";
  for (const one of Object.keys(VIEWS)) find(one).hidden = one !== name;
  for (const link of document.querySelectorAll("nav a")) {
    if (link.hash.startsWith(`#${name}`)) link.setAttribute("aria-current", "page");
    else link.removeAttribute("aria-current");
  }
  document.title = `${find(name).dataset.title} - FileGrid`;
  if (view === "file") {
    await openFile(path);
  } else if (!(closeSheet() && name === "files" && isHere(path))) {
    scrollTo(0, 0);
    await VIEWS[name](path);
  }
}

session.ended = () => {
  stop();
  closeSheet();
  for (const one of ["waiting", "top", ...Object.keys(VIEWS)]) find(one).hidden = true;
  find("login").hidden = false;
  find("login").elements.access_key.focus();
};

find("login").addEventListener("submit", doing(async (event) => {
  event.preventDefault();
  const { access_key, secret_key } = event.target.elements;
  await logIn(access_key.value.trim(), secret_key.value.trim());
  event.target.reset();
  note();
  await begin();
}));

function logIn(access_key, secret_key) {
  return ask("POST", "/page/session", { access_key, secret_key });
}

find("log-out").addEventListener("click", doing(async () => {
  await ask("DELETE", "/page/session");
  location.reload();  // clears the user's data from the page
}));

addEventListener("hashchange", doing(async () => {
  note();
  await route();
}));

follow(() => {
  const [state, words] = verdict();
  const pill = find("condition");
  pill.hidden = false;
  pill.dataset.state = state;
  if (pill.textContent !== words) pill.replaceChildren(make("span", {}, words));
});

async function beginSoon() {
  try {
    const [, secret] = /^#enter\/([\w-]+)$/.exec(location.hash) ?? [];  // from the URL that `filegrid page` prints
    if (secret) {
      history.replaceState(null, "", "/");
      await logIn("", secret);
    }
    await begin();
  } catch (error) {
    if (error.status === 401) return;
    if (!find("top").hidden) {
      showError(error.message);
      return;
    }
    find("waiting").hidden = false;
    find("waiting").replaceChildren(`${sentence(error.message)} Retrying …`);
    setTimeout(beginSoon, RETRY_SECONDS * 1000);  // the grid may recover
  }
}

beginSoon();
