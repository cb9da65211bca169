// The page Access: who can do this, and what can somebody reach?

import { address, list } from "./api.js";
import { link } from "./ask.js";
import { count, h, name, notice, shorten, visible } from "./dom.js";
import { field, offerObjects, offerPermissions, offerSubjects, read } from "./field.js";
import { consistency, nameOf, parseObject, parseSubject, remember, types } from "./names.js";

const pageSize = 100;

// here returns the URL of a list.
const here = (question) => address("access", question);

export function access(page, question, go) {
  const isReach = question.list === "objects";
  const named = isReach
    ? field("Subject", question.subject ?? "", "user:emma", offerSubjects)
    : field("Object", question.object ?? "", "page:home", offerObjects);
  const type = field(isReach ? "Type of the objects" : "Type of the subjects", question.type ?? "", isReach ? "page" : "user", async () => (await types()).map((t) => t.name));
  const permission = field("Permission", question.permission ?? "", "view", () => offerPermissions(isReach ? type.input.value.trim() : parseObject(named.input.value)?.type));
  const form = h("form", { class: "question", novalidate: true, onsubmit: (e) => {
    e.preventDefault();
    const text = (f) => f.input.value.trim();
    const given = isReach
      ? read(named, parseSubject, "Write it as type:id, such as user:emma")
      : read(named, parseObject, "Write it as type:id, such as page:home");
    if (given && read(permission, (p) => p.trim(), "Enter a permission, such as view") && read(type, (t) => t.trim(), "Enter a type of the schema")) {
      go(here({ list: isReach ? "objects" : "subjects", [isReach ? "subject" : "object"]: text(named), permission: text(permission), type: text(type) }));
    }
  } },
    h("h1", {}, isReach ? "What can this subject reach?" : "Who can do this?"),
    h("p", { class: "switch" },
      h("a", { href: here({ list: "subjects" }), "aria-current": !isReach && "true" }, "Subjects of an object"),
      h("a", { href: here({ list: "objects" }), "aria-current": isReach && "true" }, "Objects of a subject")),
    h("div", { class: "sentence" }, named, permission, type, h("button", { class: "primary" }, "List")));
  const result = h("div", { class: "result" });
  page.replaceChildren(form, result);
  return { first: named.input, result, load: () => (question.type ? answer(question, isReach) : begin(isReach)) };
}

async function begin(isReach) {
  await types(); // says if there is no schema
  return [notice(isReach ? "List everything that a subject can view, edit or delete." : "List everybody who can view, edit or delete an object.")];
}

async function answer(question, isReach) {
  const { permission, type } = question;
  const subject = parseSubject(question.subject ?? ""), object = parseObject(question.object ?? "");
  const method = isReach ? "PermissionService/ListObjects" : "PermissionService/ListSubjects";
  const request = isReach ? { type, permission, subject } : { object, permission, subjectType: type };
  const rowsOf = (parts) => parts.flatMap((p) => p.objects ?? p.subjects);
  const body = h("tbody"), total = h("p", { class: "total", "aria-live": "polite" }), empty = h("div");
  const more = h("button", { type: "button", hidden: true }, "Show more");
  const search = h("input", { type: "search", placeholder: "Beginning of the ID", "aria-label": "Search by the beginning of the ID", autocomplete: "off", spellcheck: "false" });
  const table = h("table", {}, h("thead", {}, h("tr", {}, h("th", { scope: "col" }, isReach ? "Object" : "Subject"), h("th", { scope: "col" }, "Decision"))), body);
  let cursor = "", asked = 0;

  const row = (r) => {
    const id = `${type}:${r.id}`;
    const ask = isReach ? { subject: question.subject, permission, object: id } : { subject: id, permission, object: question.object };
    const shown = r.id === "*" ? `every ${type}` : shorten(visible(id), 60);
    return h("tr", {},
      h("td", {}, r.id === "*" ? shown : h("a", { href: link(ask), title: visible(id) }, shown)),
      h("td", {}, decisionOf(r)));
  };
  const load = async (from) => {
    const n = ++asked, idPrefix = search.value;
    const fresh = { ...request, idPrefix, consistency };
    const [parts, counted] = await Promise.all([
      list(method, from ? { ...request, idPrefix, limit: pageSize, cursor: from } : { ...fresh, limit: pageSize }),
      from ? undefined : list(method, { ...fresh, countOnly: true }),
    ]);
    if (n !== asked) return;
    const rows = rowsOf(parts);
    cursor = parts.at(-1).cursor;
    more.hidden = !cursor;
    if (from) return body.append(...rows.map(row));
    body.replaceChildren(...rows.map(row));
    table.hidden = !rows.length;
    total.textContent = totals(counted.at(-1), rows, isReach, type);
    empty.replaceChildren(...(rows.length ? [] : [nothing(question, isReach, idPrefix)]));
  };
  more.addEventListener("click", () => load(cursor).catch(failed));
  const failed = (e) => (total.textContent = e.message);
  let pause;
  search.addEventListener("input", () => {
    clearTimeout(pause);
    pause = setTimeout(() => load("").catch(failed), 200);
  });
  const csv = h("button", { type: "button", onclick: async () => {
    try {
      save(`${type}-${permission}.csv`, rowsOf(await list(method, { ...request, idPrefix: search.value, consistency })), type, isReach);
    } catch (e) {
      failed(e);
    }
  } }, "Download CSV");
  await load("");
  remember(nameOf(subject ?? object));
  return [h("div", { class: "bar" }, total, search, csv), table, empty, more];
}

function decisionOf(r) {
  if (r.error) return h("span", {}, "Error: " + visible(r.error.message));
  const needs = r.missingContext?.length ? `, needs ${r.missingContext.join(", ")}` : "";
  return {
    DECISION_ALLOWED: () => h("span", { class: "allowed" }, "Allowed"),
    DECISION_CONDITIONAL: () => h("span", { class: "conditional" }, "Conditional" + needs),
    DECISION_DENIED: () => h("span", { class: "denied" }, "Denied, an exception"),
  }[r.decision]();
}

// totals describes the counts of a list.
function totals(counted, rows, isReach, type) {
  const excepted = Number(counted.exceptedCount ?? 0), everybody = !isReach && rows.some((r) => r.id === "*");
  const single = Number(counted.count) - excepted - (everybody ? 1 : 0);
  const noun = isReach ? "object" : "subject";
  const parts = everybody ? [`Every ${type}`, excepted && `except ${excepted.toLocaleString("en")}`, single && `${count(single, noun)} listed by name`] : [count(single, noun)];
  if (Number(counted.conditionalCount)) parts.push(`${Number(counted.conditionalCount).toLocaleString("en")} conditional`);
  if (Number(counted.undecidedCount)) parts.push(`${Number(counted.undecidedCount).toLocaleString("en")} undecided`);
  return parts.filter(Boolean).join(", ");
}

function nothing(question, isReach, prefix) {
  if (prefix) return notice("No ID begins with this text.", h("p", {}, "Case matters. Clear the search to see all."));
  const title = isReach
    ? [name(question.subject), ` cannot ${question.permission} any object of type ${question.type}.`]
    : [`No subject of type ${question.type} can ${question.permission} `, name(question.object), "."];
  return notice(h("span", {}, title), h("p", {}, "Check the spelling, or ", h("a", { href: link({ subject: question.subject ?? "", permission: question.permission, object: question.object ?? "" }) }, "ask about one of them"), " to see why."));
}

// save downloads a list. Its names begin with a type, so no spreadsheet takes them for formulas.
function save(file, rows, type, isReach) {
  const quoted = (text) => `"${text.replaceAll('"', '""')}"`;
  const lines = rows.map((r) => [`${type}:${r.id}`, r.error ? "error" : r.decision.slice("DECISION_".length).toLowerCase(), (r.missingContext ?? []).join(" ")].map(quoted).join(","));
  const text = [`${isReach ? "object" : "subject"},decision,missing_context`, ...lines, ""].join("\r\n");
  download(file, text, "text/csv");
}

export function download(file, text, type) {
  const address = URL.createObjectURL(new Blob([text], { type }));
  h("a", { href: address, download: file }).click();
  setTimeout(() => URL.revokeObjectURL(address), 1000);
}
