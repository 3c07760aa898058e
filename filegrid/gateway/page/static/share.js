// The Share dialog: create a link to a file or folder for people without an account.

import { ask } from "./ask.js";
import { date, make, named, showDialog, showValues } from "./show.js";

const DAY = 86400;
const TIMES = [[7 * DAY, "7 days"], [DAY, "1 day"], [30 * DAY, "30 days"], [365 * DAY, "1 year"]];
const USES = [["read", "View and download files"], ["add", "Upload files only"]];

export async function share(path, isFolder) {
  const answer = await showDialog({
    title: make("span", {}, "Share ", named(path.slice(path.lastIndexOf("/") + 1))),
    text: "Anyone with the link can use it without an account. You can remove the link at any time under Access.",
    yes: "Create link",
    fields: [
      { name: "seconds", label: "Valid for", choices: TIMES },
      ...(isFolder ? [{ name: "use", label: "Permission", choices: USES }] : []),
    ],
  });
  if (!answer) return;
  const { link, expires } = await ask("POST", "/page/share", {
    path, seconds: Number(answer.seconds), upload: answer.use === "add",
  });
  // A relative link points to the gateway that serves this page.
  const address = link.startsWith("/") ? location.origin + link : link;
  await showValues("Share link", [[`Valid until ${date(expires)}. The link is shown only once.`, address]]);
}
