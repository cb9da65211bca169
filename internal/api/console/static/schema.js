// The page Schema: an editor that shows errors and what a new schema would change.

import { call } from "./api.js";
import { download } from "./access.js";
import { link } from "./ask.js";
import { count, h, notice, shorten, visible } from "./dom.js";
import { editor } from "./editor.js";
import { consistency, nameOf, pemba } from "./names.js";

const starter = `definition user {}

definition document {
  relation owner: user
  relation viewer: user | user:*

  permission edit = owner
  permission view = viewer + edit
}
`;
const fewestLines = 12, mostLines = 28;
const longest = 30; // seconds to compare access

export function schema(page) {
  const heading = h("h1", {}, "What would a new schema change?");
  const result = h("div", { class: "result" });
  page.replaceChildren(heading, result);
  return { result, load: async () => {
    let stored = "";
    try {
      stored = (await call("SchemaService/ReadSchema", { consistency })).schema;
    } catch (e) {
      if (e.reason !== "NO_SCHEMA") throw e;
    }
    return edit(stored);
  } };
}

function edit(stored) {
  const field = editor("Schema", () => changed()), { text } = field;
  const findings = h("div", { class: "findings", "aria-live": "polite" });
  const reset = h("button", { type: "button", hidden: true, onclick: () => (set(stored), changed()) }, "Back to the stored schema");
  let pause, asked = 0;

  const compare = async () => {
    const n = ++asked;
    let shown, lines = [];
    if (text.value.trim() === stored.trim()) {
      shown = [h("p", { class: "muted" }, "This is the stored schema. Change it to see who would gain or lose access. Nothing is written.")];
    } else {
      try {
        const diff = await call("SchemaService/DiffSchema", { schema: text.value, consistency });
        shown = differences(diff, field.goTo);
        if (stored && diff.changes.length) shown.push(impact(text.value));
        if (!diff.orphans.length) shown.push(apply(text));
      } catch (e) {
        if (e.reason !== "INVALID_SCHEMA") {
          shown = [notice(visible(e.message))];
        } else {
          const errors = errorsOf(e);
          lines = errors.map((e) => e.line);
          shown = [h("h2", {}, count(errors.length, "error")), h("ul", { class: "places" }, errors.map((e) => place(e, field.goTo)))];
        }
      }
    }
    if (n !== asked) return;
    field.mark(new Map(lines.map((line) => [line, "marked"])));
    findings.replaceChildren(...shown);
  };
  const fit = () => (text.rows = Math.min(Math.max(text.value.split("\n").length, fewestLines), mostLines));
  const changed = () => {
    reset.hidden = !stored || text.value === stored;
    fit();
    clearTimeout(pause);
    pause = setTimeout(compare, 300);
  };
  const set = (schema) => {
    text.value = schema;
    field.number();
    fit();
  };
  set(stored || starter);
  compare();
  return [
    !stored && notice("There is no schema yet.", h("p", {}, "Start with this one, or load an example with its tuples:"), pemba("import", "examples/docs.yaml")),
    field, h("div", { class: "actions" }, reset), findings,
  ].filter(Boolean);
}

// errorsOf splits the message of an invalid schema, which names the place of each error.
function errorsOf(e) {
  const message = e.message.replace(": " + e.metadata.fix, "");
  const found = [...message.matchAll(/line (\d+), column (\d+): (.*?)(?=; line \d+, column \d+: |$)/gs)]
    .map(([, line, column, message]) => ({ line: Number(line), column: Number(column), message }));
  return found.length ? found : [{ line: Number(e.metadata.line ?? 1), column: Number(e.metadata.column ?? 1), message }];
}

const place = ({ line, column, message }, goTo) =>
  h("li", {}, line > 0 && h("button", { type: "button", onclick: () => goTo(line, column) }, `Line ${line}`), " ", visible(message));

const kinds = { KIND_ADDED: "New", KIND_REMOVED: "Removed", KIND_WIDENED: "Wider", KIND_NARROWED: "Narrower", KIND_CHANGED: "Changed" };

// differences shows what a valid schema changes.
function differences(diff, goTo) {
  return [
    diff.orphans.length > 0 && h("section", {}, h("h2", {}, "Stored tuples that it does not allow"),
      h("p", {}, "The server refuses this schema until they are deleted."),
      h("ul", { class: "places" }, diff.orphans.map((o) => h("li", {}, h("code", {}, visible(o.shape)), ` ${count(o.count, "tuple")}, for example `, h("code", {}, visible(o.examples[0])))))),
    diff.warnings.length > 0 && h("section", {}, h("h2", {}, count(diff.warnings.length, "warning")),
      h("ul", { class: "places" }, diff.warnings.map((w) => place(w, goTo)))),
    h("section", {}, h("h2", {}, diff.changes.length ? count(diff.changes.length, "change") : "No change of access"),
      diff.changes.length > 0 && h("ul", { class: "changes" }, diff.changes.map(change))),
  ].filter(Boolean);
}

const change = (c) => h("li", {},
  h("p", {}, h("b", {}, kinds[c.kind] ?? ""), " ", h("code", {}, visible([c.type, c.name].filter(Boolean).join("#")))),
  h("p", {}, visible(c.text)),
  c.before && c.after && h("pre", { tabindex: 0 }, `- ${visible(c.before)}\n+ ${visible(c.after)}`),
  c.effects.length > 0 && h("p", { class: "muted" }, "Also changes: " + visible(c.effects.join(", "))));

// impact compares on request who has access under both schemas.
function impact(schema) {
  const found = h("div", { class: "impact", "aria-live": "polite" });
  const compare = async (button, seconds) => {
    button.disabled = true;
    try {
      const { impact } = await call("SchemaService/DiffSchema", { schema, consistency, impact: true, impactTime: `${seconds}s` });
      const isSample = impact.permissions.some((p) => Number(p.compared) < Number(p.objects));
      const changed = impact.permissions.filter((p) => Number(p.gainedCount) || Number(p.lostCount));
      found.replaceChildren(...changed.map(permissionImpact), h("p", { class: "muted" },
        (changed.length ? "" : "Nobody gains or loses access. ") + (isSample ? "These are the results of a sample: " + impact.permissions.map(sample).join(", ") + "." : "All stored objects were compared.")));
      button.hidden = !isSample || seconds === longest;
      button.textContent = `Compare for ${longest} seconds`;
      button.onclick = () => compare(button, longest);
    } catch (e) {
      found.replaceChildren(h("p", {}, visible(e.message)));
    }
    button.disabled = false;
  };
  const button = h("button", { type: "button" }, "Compare with the stored tuples");
  button.onclick = () => compare(button, 2);
  return h("section", {}, h("h2", {}, "Who gains and who loses access"), found, h("div", { class: "actions" }, button));
}

const sample = (p) => `${Number(p.compared).toLocaleString("en")} of ${count(p.objects, "object")} for ${p.type}#${p.permission}`;

// permissionImpact shows the counts of a permission, and examples that open in Ask.
function permissionImpact(p) {
  const part = (n, verb, changes) => Number(n) > 0 && h("details", { open: true }, h("summary", {}, `${Number(n).toLocaleString("en")} ${verb}` + (Number(n) > changes.length ? ", for example" : "")),
    h("ul", { class: "places" }, changes.map((c) => h("li", {}, pair(c, p.permission), `: was ${wordOf(c.before)}, would be ${wordOf(c.after)}`))));
  return h("div", {}, h("p", {}, h("code", {}, `${p.type}#${p.permission}`)), part(p.gainedCount, "gain access", p.gained), part(p.lostCount, "lose access", p.lost));
}

// pair names a subject and an object. A wildcard is no subject to ask about.
function pair({ subject, object }, permission) {
  const everybody = subject.id === "*", who = everybody ? `every other ${subject.type}` : nameOf(subject);
  const text = shorten(visible(`${who}, ${nameOf(object)}`), 90);
  return everybody ? text : h("a", { href: link({ subject: who, permission, object: nameOf(object) }) }, text);
}

const wordOf = (decision) => (decision === "DECISION_UNSPECIFIED" ? "an error" : decision.slice("DECISION_".length).toLowerCase());

// apply says how to write the schema.
const apply = (text) => h("section", {}, h("h2", {}, "To apply it"),
  h("div", { class: "actions" }, h("button", { type: "button", onclick: () => download("schema.zed", text.value, "text/plain") }, "Download schema.zed")),
  pemba("schema", "write", "schema.zed"));
