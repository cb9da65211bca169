// Elements, and the display of texts that come from elsewhere.

// h creates an element. Strings become text, never markup. Properties that begin with "on" are
// event handlers.
export function h(tag, properties, ...children) {
  const e = document.createElement(tag);
  for (const [name, value] of Object.entries(properties ?? {})) {
    if (name.startsWith("on")) e.addEventListener(name.slice(2), value);
    else if (value === true) e.setAttribute(name, "");
    else if (value !== false && value != null) e.setAttribute(name, value);
  }
  e.append(...children.flat().filter((c) => c != null && c !== false));
  return e;
}

// visible replaces characters that are invisible or change the direction of text by their code
// points: an ID must not look like another one.
export const visible = (text) =>
  text.replace(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, (c) => (c === "\n" ? c : `<U+${c.codePointAt(0).toString(16).toUpperCase().padStart(4, "0")}>`));

// shorten removes the middle of a long text.
export function shorten(text, most = 40) {
  const letters = [...text];
  const end = Math.floor(most / 3);
  return letters.length <= most ? text : letters.slice(0, most - end - 1).join("") + "…" + letters.slice(-end).join("");
}

// name shows an ID or a tuple. If it is shortened, a click copies all of it.
export function name(text, most) {
  const short = shorten(visible(text), most);
  if (short === text) return h("code", { class: "name" }, text);
  const e = h("button", { type: "button", class: "name", title: "Copy " + shorten(visible(text), 1100), "aria-label": `${short}, copy`, onclick: () => copy(e, text, short) }, short);
  return e;
}

// copyButton copies the text that get returns, or its promise.
export function copyButton(label, get) {
  return h("button", { type: "button", onclick: (e) => copy(e.currentTarget, get(), label) }, label);
}

async function copy(button, text, label) {
  try {
    text = await text;
  } catch {
    button.textContent = "Failed, try again";
    return;
  }
  try {
    await navigator.clipboard.writeText(text);
    button.textContent = "Copied";
    setTimeout(() => (button.textContent = label), 1200);
  } catch { // browsers allow it only over HTTPS and on localhost
    prompt("Copy this text:", text);
  }
}

// command shows a command for the shell, to copy.
export function command(...words) {
  const text = words.map(quote).join(" ");
  return h("div", { class: "command" }, h("code", { tabindex: 0 }, visible(text)), copyButton("Copy", () => text));
}

const quote = (word) => (/^[\w@%+=:,./-]+$/.test(word) ? word : "'" + word.replaceAll("'", "'\\''") + "'");

// notice is an empty state or an error: one sentence and the next step.
export const notice = (title, ...next) => h("section", { class: "notice" }, h("p", { class: "title" }, title), ...next);

// count formats a number with its noun.
export const count = (n, one, many = one + "s") => `${Number(n).toLocaleString("en")} ${Number(n) === 1 ? one : many}`;

// time formats a time of the API in UTC.
export const time = (text) => text.replace("T", " ").replace(/(\.\d+)?Z$/, " UTC");
