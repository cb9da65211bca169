// A text field with numbered lines.

import { h } from "./dom.js";

const lineHeight = 20, padding = 8; // pixels, as in style.css

// editor returns a text field. It calls changed after each change by a person. e.text is the
// textarea; call e.number after setting its value.
export function editor(label, changed, properties) {
  const numbers = h("div", { class: "numbers", "aria-hidden": "true" }, h("div"));
  const text = h("textarea", { "aria-label": label, spellcheck: "false", autocomplete: "off", autocapitalize: "off", wrap: "off", ...properties });
  const e = h("div", { class: "editor" }, numbers, text);
  let marks = new Map(), shown = "";
  const follow = () => (numbers.firstChild.style.transform = `translateY(${-text.scrollTop}px)`);
  e.text = text;
  e.number = () => {
    const lines = text.value.split("\n").length, next = JSON.stringify([lines, ...marks]);
    if (next !== shown) numbers.firstChild.replaceChildren(...Array.from({ length: lines }, (_, i) => h("span", { class: marks.get(i + 1) }, String(i + 1))));
    shown = next;
    follow();
  };
  // mark sets the classes of lines, by number. The first line that is "marked" has a background.
  e.mark = (classes) => {
    marks = classes;
    const first = Math.min(...[...marks.keys()].filter((line) => marks.get(line) === "marked"));
    text.style.backgroundPositionY = isFinite(first) ? `${padding + (first - 1) * lineHeight}px` : "-100px";
    e.number();
  };
  e.goTo = (line, column) => {
    const start = text.value.split("\n").slice(0, line - 1).reduce((n, l) => n + l.length + 1, 0) + Math.max(column, 1) - 1;
    text.focus();
    text.setSelectionRange(start, start);
    text.scrollTop = (line - 6) * lineHeight;
  };
  text.addEventListener("input", () => {
    e.number();
    changed();
  });
  text.addEventListener("keydown", (event) => {
    if (event.key !== "Enter" || event.ctrlKey || event.metaKey || event.isComposing) return;
    const [indent] = text.value.slice(0, text.selectionStart).match(/[^\n]*$/)[0].match(/^ */);
    if (indent && document.execCommand("insertText", false, "\n" + indent)) event.preventDefault(); // unlike setRangeText, it can be undone
  });
  text.addEventListener("scroll", follow);
  return e;
}
