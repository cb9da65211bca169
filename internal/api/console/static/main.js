// The frame around the pages: which one is shown, the key, the tenant, colours and shortcuts.

import { access } from "./access.js";
import { address, call, onMissingKey, tenant } from "./api.js";
import { ask } from "./ask.js";
import { h, notice, visible } from "./dom.js";
import { files } from "./files.js";
import { forgetTypes, pemba } from "./names.js";
import { play } from "./play.js";
import { schema } from "./schema.js";

const pages = { ask, access, schema, ...(files.length && { play }) };
const home = files.length ? "play" : "ask";
const element = (id) => document.getElementById(id);
let first, shown = 0;
let isFocusLost = false; // the element that had it was on the page before

// show renders the page that the URL names. A link holds the tenant too, unless it is the default one.
async function show() {
  const [, wanted, query] = location.hash.match(/^#\/(\w+)\??(.*)/s) ?? [];
  const id = Object.hasOwn(pages, wanted ?? "") ? wanted : home;
  const question = Object.fromEntries(new URLSearchParams(query));
  const asked = question.tenant === "default" ? "" : question.tenant ?? "";
  if (asked !== tenant.name) {
    tenant.name = asked;
    forgetTypes();
  }
  chooseTenant();
  for (const a of document.querySelectorAll("nav [data-page]")) {
    a.href = address(a.dataset.page);
    if (a.dataset.page === id) a.setAttribute("aria-current", "page");
    else a.removeAttribute("aria-current");
  }
  document.title = `${id[0].toUpperCase()}${id.slice(1)} – pemba`;
  const n = ++shown;
  isFocusLost ||= element("page").contains(document.activeElement);
  const before = element("page").querySelector(".result");
  const page = pages[id](element("page"), question, go);
  first = page.first;
  if (before && element("page").dataset.page === id) { // the last result stays until there is a new one
    page.result.replaceChildren(...before.childNodes);
    page.result.classList.add("old");
  }
  element("page").dataset.page = id;
  let reason;
  const content = await page.load().catch((e) => {
    ({ reason } = e);
    return explain(e);
  });
  if (!["NO_KEY", "UNREACHABLE"].includes(reason)) offerTenants();
  if (n !== shown) return;
  page.result.classList.remove("old");
  page.result.replaceChildren(...content.filter(Boolean));
  const [start] = page.result.children;
  if (start && isFocusLost && document.activeElement === document.body) { // Tab continues in the result
    start.tabIndex = -1;
    start.focus({ preventScroll: true });
  }
  isFocusLost = false;
}

function go(hash) {
  if (hash === location.hash) show();
  else location.hash = hash;
}

// final are the codes of errors that another try does not change.
const final = ["invalid_argument", "failed_precondition", "not_found", "permission_denied", "out_of_range"];

// explain turns an error into a sentence and the next step.
function explain(e) {
  const again = (label) => h("button", { type: "button", onclick: show }, label);
  switch (e.reason) {
    case "NO_SCHEMA":
      if (files.length) return [notice("There is no schema yet.", h("p", {}, "Write one on the page ", h("a", { href: address("play") }, "Play"), "."))];
      return [notice("There is no schema yet.", h("p", {}, "Write one on the page ", h("a", { href: address("schema") }, "Schema"), ", or load an example:"), pemba("import", "examples/docs.yaml"))];
    case "NO_KEY":
      return [notice("This server requires a key.", again("Enter a key"))];
    case "UNREACHABLE":
      return [notice("The node does not answer.", h("p", {}, "Check that it runs and that you can reach it."), again("Try again"))];
    default:
      if (!e.reason) console.error(e);
      return [notice(visible(e.message), !final.includes(e.code) && again("Try again"))];
  }
}

onMissingKey((key) => new Promise((resolve) => {
  const dialog = element("login"), input = dialog.querySelector("input");
  element("login-text").textContent = key ? "The server rejected this key." : "It stays in this tab and is never part of a link.";
  input.value = key;
  dialog.returnValue = "";
  dialog.showModal();
  dialog.addEventListener("close", () => resolve(dialog.returnValue && input.value.trim()), { once: true });
}));

// offerTenants shows the tenants once if there are several.
let offered = false;
async function offerTenants() {
  if (offered) return;
  offered = true;
  const { tenants } = await call("TenantService/ListTenants", { pageSize: 1000 }).catch(() => ({ tenants: [] }));
  const names = [...new Set(["default", ...tenants.map((t) => t.name)])];
  element("tenant").querySelector("select").replaceChildren(...names.map((t) => h("option", { value: t }, t)));
  element("tenant").hidden = names.length < 2;
  chooseTenant();
}

const chooseTenant = () => (element("tenant").querySelector("select").value = tenant.name || "default");

element("tenant").addEventListener("change", (e) => {
  const { page } = element("page").dataset;
  go(address(page, { tenant: e.target.value }));
});

const themeItem = "pemba-theme", dark = matchMedia("(prefers-color-scheme: dark)");
function paint() {
  const theme = localStorage.getItem(themeItem) ?? (dark.matches ? "dark" : "light");
  document.documentElement.dataset.theme = theme;
  element("theme").textContent = theme === "dark" ? "Light" : "Dark";
  element("theme").setAttribute("aria-label", `Use ${theme === "dark" ? "light" : "dark"} colours`);
}
element("theme").addEventListener("click", () => {
  const next = document.documentElement.dataset.theme === "dark" ? "light" : "dark";
  if (next === (dark.matches ? "dark" : "light")) localStorage.removeItem(themeItem); // follow the system
  else localStorage.setItem(themeItem, next);
  paint();
});
dark.addEventListener("change", paint);

element("help").addEventListener("click", () => element("keys").showModal());
addEventListener("keydown", (e) => {
  if (e.ctrlKey || e.metaKey || e.altKey || e.target.closest("input, textarea, select, dialog[open]")) return;
  if (e.key === "/") (first ?? element("page").querySelector("textarea"))?.focus(); // the editor appears later
  else if (e.key === "?") element("keys").showModal();
  else return;
  e.preventDefault();
});

document.querySelector('[data-page="play"]').hidden = !files.length;
addEventListener("hashchange", show);
paint();
show();
