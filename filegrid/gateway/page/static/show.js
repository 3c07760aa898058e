// Shared helpers: elements, formatting, notifications and dialogs. Text is only inserted as text
// nodes.

export const find = (id) => document.getElementById(id);

/** Create an element with the given properties and children. String children become text nodes. */
export function make(tag, properties = {}, ...children) {
  const element = Object.assign(document.createElement(tag), properties);
  element.append(...children);
  return element;
}

/** Render a file name. Control and bidirectional characters are replaced by visible symbols. */
export function named(name) {
  const visible = name
    .replace(/[\u202a-\u202e\u2066-\u2069\u0080-\u009f\u2028\u2029]/g, "\ufffd")
    .replace(/[\u0000-\u001f]/g, (char) => String.fromCharCode(0x2400 + char.charCodeAt(0)))
    .replace(/\u007f/g, "\u2421");
  return make("bdi", {}, visible);
}

/** Format an error message as a sentence. */
export function sentence(text) {
  return `${text[0].toUpperCase()}${text.slice(1).replace(/\.$/, "")}.`;
}

const UNITS = ["bytes", "kB", "MB", "GB", "TB", "PB", "EB"];

/** Format a size in powers of 1000, as the command line does. */
export function bytes(count) {
  let unit = 0;
  while (count >= 1000 && unit < UNITS.length - 1) {
    count /= 1000;
    unit += 1;
  }
  return unit ? `${count.toFixed(1)} ${UNITS[unit]}` : several(Math.round(count), "byte");
}

export function several(count, one, many = `${one}s`) {
  return `${count.toLocaleString()} ${count === 1 ? one : many}`;
}

const DATE = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "short" });

export function date(seconds) {
  return DATE.format(seconds * 1000);
}

/** Format a duration, rounded to its largest unit. */
export function duration(seconds) {
  for (const [length, unit] of [[86400, "day"], [3600, "hour"], [60, "minute"]]) {
    if (seconds >= length) return several(Math.round(seconds / length), unit);
  }
  return several(Math.max(1, Math.round(seconds)), "second");
}

const NOTE_SECONDS = 8;
let fading = 0;

/** Show a notification for a few seconds. Without arguments, clear the current one. */
export function note(...text) {
  clearTimeout(fading);
  find("error").replaceChildren();
  find("notice").replaceChildren(...text);
  raise(text.length);
  if (text.length) fading = setTimeout(note, NOTE_SECONDS * 1000);
}

/** Show an error until the next action. */
export function showError(...text) {
  note();
  find("error").replaceChildren(...text);
  raise(true);
}

/** Reopen the notification popover, so that it appears above any open dialog. */
function raise(isNeeded) {
  find("notes").hidePopover();
  if (isNeeded) find("notes").showPopover();
}

/** Wrap an event handler so that its errors are shown to the user. */
export function doing(work) {
  return async (event) => {
    try {
      await work(event);
    } catch (error) {
      showError(error.message);
    }
  };
}

let asked = null;

/**
 * Show a dialog. Return the entered values by field name, or null if the user cancels.
 *
 * A field is {name, label, value, hint}. A drop-down also has `choices`, a list of [value, text].
 * `more` is shown below the fields. If another dialog is open, this one waits for it to close, so
 * that a click never confirms a question that the user has not seen.
 */
export async function showDialog({ title, text = "", yes, no = "Cancel", fields = [], more = "" }) {
  while (asked) await asked;
  note();  // clear any error from an earlier action
  const dialog = find("dialog");
  find("dialog-title").replaceChildren(title);
  find("dialog-text").replaceChildren(text);
  find("dialog-yes").replaceChildren(yes);
  find("dialog-no").replaceChildren(no);
  find("dialog-no").hidden = !no;
  find("dialog-fields").replaceChildren(...fields.map(field), more);
  dialog.returnValue = "";
  dialog.showModal();
  (dialog.querySelector("#dialog-fields :is(input, select)") ?? find("dialog-yes")).focus();
  dialog.querySelector("#dialog-fields input")?.select();
  asked = new Promise((resolve) => {
    dialog.addEventListener("close", () => {
      asked = null;
      const entered = Object.fromEntries(new FormData(dialog.firstElementChild));
      find("dialog-fields").replaceChildren();
      resolve(dialog.returnValue === "yes" ? entered : null);
    }, { once: true });
  });
  return asked;
}

function field({ name, label, value = "", hint = "", choices }) {
  const input = choices
    ? make("select", { name }, ...choices.map(([one, words]) => new Option(words, one)))
    : make("input", { name, required: true, spellcheck: false, autocomplete: "off" });
  input.value = value || (choices?.[0][0] ?? "");
  return make("label", {}, label, input, make("small", {}, hint));
}

/** Show a dialog of values with Copy buttons. `lines` is a list of [label, value]. */
export async function showValues(title, lines) {
  const text = make("span", { className: "told" }, ...lines.flatMap(([name, value]) => {
    const copy = make("button", { type: "button", className: "quiet" }, "Copy");
    copy.addEventListener("click", doing(async () => {
      await navigator.clipboard.writeText(value);
      copy.replaceChildren("Copied");
    }));
    return [make("small", {}, name), make("code", { tabIndex: 0 }, value), copy];
  }));
  await showDialog({ title, text, yes: "Done", no: "" });
}
