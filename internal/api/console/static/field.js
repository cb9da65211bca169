// Text fields with completions.

import { h, shorten, visible } from "./dom.js";
import { parseSubject, recent, types } from "./names.js";

const mostOptions = 8;
let fields = 0;

// field returns a labelled text field. offer returns the completions of its text, or a promise.
export function field(label, value, placeholder, offer) {
  const id = `options-${++fields}`;
  const input = h("input", {
    value, placeholder, role: "combobox", autocomplete: "off", autocapitalize: "off", spellcheck: "false", required: true,
    "aria-autocomplete": "list", "aria-expanded": "false", "aria-controls": id,
  });
  const options = h("ul", { id, role: "listbox", "aria-label": label, hidden: true });
  let chosen = -1;

  const close = () => {
    options.hidden = true;
    input.setAttribute("aria-expanded", "false");
    choose(-1);
  };
  const choose = (i) => {
    chosen = i;
    [...options.children].forEach((o, n) => o.setAttribute("aria-selected", n === i));
    if (i < 0) input.removeAttribute("aria-activedescendant");
    else input.setAttribute("aria-activedescendant", options.children[i].id);
    options.children[i]?.scrollIntoView({ block: "nearest" });
  };
  const take = (text) => {
    input.value = text;
    input.setCustomValidity("");
    close();
    if (/[:#]$/.test(text)) show(); // it continues
  };
  const show = async () => {
    const text = input.value;
    const offered = await Promise.resolve(offer(text)).catch(() => []);
    if (input.value !== text || document.activeElement !== input) return;
    const found = [...new Set(offered)].filter((o) => o !== text && o.toLowerCase().startsWith(text.toLowerCase())).slice(0, mostOptions);
    options.replaceChildren(...found.map((o, i) => h("li", {
      id: `${id}-${i}`, role: "option", "aria-selected": "false",
      onmousedown: (e) => (e.preventDefault(), take(o)),
    }, shorten(visible(o)))));
    close();
    options.hidden = !found.length;
    input.setAttribute("aria-expanded", String(found.length > 0));
    options.texts = found;
  };

  input.addEventListener("input", () => (input.setCustomValidity(""), show()));
  input.addEventListener("focus", show);
  input.addEventListener("blur", close);
  input.addEventListener("keydown", (e) => {
    const n = options.children.length;
    if (e.key === "Escape" && !options.hidden) close();
    else if ((e.key === "ArrowDown" || e.key === "ArrowUp") && options.hidden) show();
    else if (e.key === "ArrowDown") choose((chosen + 1) % n);
    else if (e.key === "ArrowUp") choose((chosen + n) % n === 0 ? n - 1 : (chosen < 0 ? n : chosen) - 1);
    else if (e.key === "Enter" && chosen >= 0) take(options.texts[chosen]);
    else return;
    e.preventDefault();
  });
  const e = h("label", { class: "field" }, label, input, options);
  e.input = input;
  return e;
}

// offerObjects completes type:id.
export async function offerObjects(text) {
  const names = recent().filter((n) => !n.includes("#"));
  return text.includes(":") ? names : [...(text ? [] : names.slice(0, 4)), ...(await types()).map((t) => t.name + ":")];
}

// offerSubjects also completes type:id#relation.
export async function offerSubjects(text) {
  if (!text.includes("#")) return text ? offerObjects(text) : [...recent().slice(0, 4), ...(await types()).map((t) => t.name + ":")];
  const [start] = text.split("#");
  const type = (await types()).find((t) => t.name === parseSubject(start)?.type);
  return type?.relations.map((r) => `${start}#${r.name}`) ?? [];
}

// offerPermissions completes permissions of a type, then relations; "" = of all types.
export async function offerPermissions(type) {
  const relations = (await types()).filter((t) => !type || t.name === type).flatMap((t) => t.relations);
  return [...relations.filter((r) => r.permission), ...relations.filter((r) => !r.permission)].map((r) => r.name);
}

// read returns the value of a field as parse reads it. If it cannot, the browser shows why.
export function read(field, parse, expected) {
  const parsed = parse(field.input.value);
  field.input.setCustomValidity(parsed ? "" : expected);
  return field.input.reportValidity() ? parsed : undefined;
}
