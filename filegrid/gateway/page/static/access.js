// The Access view: the grants, keys and share links that the user may see, and the actions on them.

import { ask, encoded, session } from "./ask.js";
import { isOpen, may } from "./rights.js";
import { date, doing, find, make, named, note, showDialog, showValues } from "./show.js";

const LEVELS = [
  ["read", "Read: list and download"],
  ["add", "Add: also create files, but not change existing ones"],
  ["change", "Change: also replace, rename and remove"],
  ["manage", "Manage: also grant access to others"],
];
const WORDS = { read: "can read", add: "can add to", change: "can change", manage: "can manage" };

const HOURS = [[1, "1 hour"], [24, "1 day"], [168, "7 days"], [720, "30 days"]];
const ROLES = [
  ["client", "A person or program"], ["operator", "An operator"], ["chunk", "A chunk server"],
  ["gateway", "A gateway"], ["head", "A head"], ["health", "A health node"],
];
const EVERYBODY = "*";
const NOBODY = "@nobody";  // a placeholder grant that keeps access control enabled

export async function openAccess() {
  const [user, { grants, shares, keys }] = await Promise.all([ask("GET", "/page/session"), ask("GET", "/page/access")]);
  session.user = user;
  const names = new Map();
  const of = (name) => names.get(name) ?? names.set(name, { grants: [], key: null }).get(name);
  for (const one of grants) if (one.who !== NOBODY) of(one.who).grants.push(one);
  for (const one of keys ?? []) of(one.name).key = one;
  find("people").replaceChildren(...[...names].sort().map(([name, known]) => row(name, known)));
  find("people").hidden = !names.size;
  find("shares").replaceChildren(...shares.map(link));
  find("links").hidden = !shares.length;
  find("new-grant").hidden = !user.is_operator && (isOpen() || !manages(grants));
  find("access-note").replaceChildren(isOpen()
    ? "There are no grants yet, so anyone with a key or a certificate has full access. Access control starts when an operator adds the first grant."
    : "A grant applies to a folder and everything below it. Operators have full access.",
  ...(user.is_operator ? [] : [" To manage keys, invitations and certificates, an operator runs ", make("code", {}, "filegrid page")]));
}

/** Return whether the user can grant access to any folder. */
function manages(grants) {
  return grants.some(({ who, level }) => [session.user.name, EVERYBODY].includes(who) && level === "manage");
}

function row(name, { grants, key }) {
  const rights = grants.map((grant) => {
    const item = make("li", {}, `${WORDS[grant.level] ?? grant.level} `,
      make("a", { href: `#files${encoded(grant.path)}` }, grant.path === "/" ? "everything" : named(grant.path)));
    if (may("manage", grant.path)) item.append(button("Remove grant", () => takeAway(name, grant.path)));
    return item;
  });
  const line = make("li", {},
    make("b", {}, name === EVERYBODY ? "Everyone" : named(name)),
    make("ul", {}, ...(rights.length ? rights : [make("li", { className: "hint" }, "no grants")])));
  if (key) {
    const used = key.used ? `Key last used on ${date(key.used)}` : "Key never used";
    const renew = make("button", { type: "button", className: "quiet" }, "New secret");
    const end = make("button", { type: "button", className: "quiet" }, "Remove key");
    renew.addEventListener("click", doing(() => makeKey(name, true)));
    end.addEventListener("click", doing(() => endKey(name)));
    line.append(make("p", {}, make("small", {}, key.has_secret ? used : "The key needs a new secret because the grid was restored"), renew, end));
  }
  return line;
}

function link({ id, path, level, made_by: maker, expires }) {
  const end = make("button", { type: "button", className: "quiet" }, "Remove link");
  end.addEventListener("click", doing(async () => {
    await ask("POST", "/page/end-share", { id });
    await openAccess();
  }));
  const what = level === "add" ? "upload only" : "read only";
  return make("li", {}, path ? named(path) : "In the trash",
    make("small", {}, what, ", expires ", date(expires), ", created by ", named(maker)), end);
}

function button(label, work) {
  const made = make("button", { type: "button", className: "quiet small", ariaLabel: label, title: label }, "×");
  made.addEventListener("click", doing(work));
  return made;
}

async function takeAway(who, path) {
  const yes = await showDialog({
    title: "Remove this grant?", text: make("span", {}, named(who), " on ", named(path)), yes: "Remove",
  });
  if (!yes) return;
  await ask("POST", "/page/grant", { who, path, level: "" });
  await openAccess();
}

find("new-grant").addEventListener("click", doing(async () => {
  const answer = await showDialog({
    title: "Grant access", yes: "Grant",
    fields: [
      { name: "who", label: "User", hint: "The name of a key or certificate, or * for everyone." },
      { name: "level", label: "Permission", choices: LEVELS },
      { name: "path", label: "Folder", value: "/", hint: "The grant also applies to everything below this folder." },
    ],
  });
  if (!answer) return;
  await ask("POST", "/page/grant", answer);
  await openAccess();
  note("Access granted.");
}));

// Operator actions

find("new-key").addEventListener("click", doing(async () => {
  const answer = await showDialog({
    title: "New key", yes: "Create", text: "An access key is for a person or program without a certificate. It has the permissions granted to its name.",
    fields: [{ name: "name", label: "Name" }],
  });
  if (answer) await makeKey(answer.name, false);
}));

async function makeKey(name, renew) {
  if (renew && !await showDialog({ title: "Create a new secret?", text: "The current key will stop working.", yes: "New secret" })) return;
  const made = await ask("POST", "/page/key", { name, renew });
  await showValues("Copy the secret key now: it is shown only once", [["Access key", made.access_key], ["Secret key", made.secret_key]]);
  await openAccess();
}

async function endKey(name) {
  if (!await showDialog({ title: make("span", {}, "Remove the key of ", named(name), "?"), text: "The key will stop working within seconds.", yes: "Remove" })) return;
  await ask("POST", "/page/end-key", { name });
  await openAccess();
}

find("new-invitation").addEventListener("click", doing(async () => {
  const answer = await showDialog({
    title: "Invite", yes: "Create invitation", text: "An invitation lets a person, program or machine obtain its own certificate.",
    fields: [
      { name: "role", label: "Role", choices: ROLES },
      { name: "name", label: "Name" },
      { name: "hours", label: "Valid for", choices: HOURS },
    ],
  });
  if (!answer) return;
  const { role, name, hours } = answer;
  const { invitation } = await ask("POST", "/page/invite", { role, name, seconds: hours * 3600 });
  await showValues("This invitation can be used once", [["Run on the new machine", `filegrid join ${invitation} --home ~/filegrid`]]);
}));

find("new-revocation").addEventListener("click", doing(async () => {
  const answer = await showDialog({
    title: "Revoke a certificate", yes: "Revoke",
    text: "All certificates and invitations for this name will stop working within seconds. Those issued later will be valid.",
    fields: [{ name: "name", label: "Name" }],
  });
  if (!answer) return;
  const { was_seen: wasSeen } = await ask("POST", "/page/revoke", answer);
  note(named(answer.name), wasSeen ? ": all certificates are revoked." : ": the grid has not seen this name. Check the spelling.");
}));
