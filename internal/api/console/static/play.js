// The page Play: a validation file as schema, tuples and assertions side by side. At each pause
// in typing, the node checks it and replaces its data, on which the other pages work.

import { download } from "./access.js";
import { post, tenant } from "./api.js";
import { link } from "./ask.js";
import { count, h, notice, visible } from "./dom.js";
import { editor } from "./editor.js";
import { files } from "./files.js";
import { block, keyOf, tupleText } from "./names.js";

const pause = 20; // milliseconds without a change before the text is sent
const patience = 600; // and before errors appear: most are words that are not finished
const mostShown = 20; // mistakes

const panes = [["schema", "Schema", "definition user {}"], ["tuples", "Tuples", "document:readme#viewer@user:emma"],
  ["rest", "Assertions", "assertions:\n  assertTrue:\n    - document:readme#view@user:emma"]];

// kept has the changed files by their original text, for this tab.
const item = "pemba-play";
const kept = { shown: 0, changed: {}, ...JSON.parse(sessionStorage.getItem(item)) };
if (!files[kept.shown]) kept.shown = 0;
const original = () => files[kept.shown];
const current = () => kept.changed[join(original()).text] ?? original();

function keep(file) {
  const { text } = join(original());
  if (join(file).text === text) delete kept.changed[text];
  else kept.changed[text] = file;
  try {
    sessionStorage.setItem(item, JSON.stringify(kept));
  } catch { /* it is too large and lasts until the page is reloaded */ }
}

// join returns the text of a file, and on which lines its parts begin.
function join({ head, schema, tuples, rest }) {
  const before = [head, head + block("schema", schema) + "\n", head + block("schema", schema) + "\n" + block("relationships", tuples) + "\n"];
  const lines = before.map((text) => text.split("\n").length);
  return { text: before[2] + rest.trimEnd() + "\n", starts: [lines[0] + 1, lines[1] + 1, lines[2]] };
}

let changes = 0;
let show = () => {}; // of the page

// load sends the current file at the next pause. Requests of other pages wait for it.
function load(wait) {
  const n = ++changes, begun = Date.now(), before = tenant.loading;
  tenant.loading = (async () => {
    await Promise.all([before, new Promise((resolve) => setTimeout(resolve, pause))]);
    if (n !== changes) return;
    const file = current();
    let outcome;
    try {
      outcome = file.schema.trim() ? await (await post("play", join(file).text)).json() : { isEmpty: true };
    } catch (failure) {
      outcome = { failure };
    }
    const rest = outcome.isSchemaValid ? 0 : begun + wait - Date.now();
    if (rest > 0) setTimeout(() => n === changes && show(outcome), rest);
    else if (n === changes) show(outcome);
  })();
}

// Another tab may have replaced the data.
document.addEventListener("visibilitychange", () => !document.hidden && changes && load(0));

// change adds and deletes tuples of the current file.
export function change({ add, delete: gone }) {
  const keys = gone.map(keyOf);
  const left = current().tuples.split("\n").filter((line) => !keys.some((key) => line.trim() === key || line.trim().startsWith(key + "[")));
  keep({ ...current(), tuples: [...left, ...add.map(tupleText)].join("\n").trim() });
  load(0);
}

export function play(page) {
  const changed = () => {
    keep({ ...original(), ...Object.fromEntries(panes.map(([part], i) => [part, editors[i].text.value])) });
    reset.hidden = current() === original();
    load(patience);
  };
  const editors = panes.map(([, label, placeholder]) => editor(label, changed, { placeholder }));
  const choose = h("select", { onchange: () => {
    kept.shown = Number(choose.value);
    open();
  } }, files.map((f, i) => h("option", { value: i }, visible(f.name))));
  const reset = h("button", { type: "button", onclick: () => {
    keep(original());
    open();
  } }, "Undo all changes");
  const open = () => {
    choose.value = kept.shown;
    panes.forEach(([part], i) => {
      editors[i].text.value = current()[part];
      editors[i].text.setSelectionRange(0, 0);
      editors[i].text.scrollTo(0, 0);
      editors[i].mark(new Map());
    });
    reset.hidden = current() === original();
    load(0);
  };
  const state = h("p", { class: "state", role: "status" });
  const result = h("div", { class: "result" }), findings = h("div", { class: "findings" });
  page.replaceChildren(
    h("div", { class: "play-bar" }, h("h1", {}, "Playground"), h("label", { class: "file" }, "File ", choose), reset, state,
      h("button", { type: "button", onclick: () => download(original().name.replace(/.*[\\/]/, ""), join(current()).text, "application/yaml") }, "Download")),
    h("div", { class: "panes" }, panes.map(([, label], i) => h("section", {}, h("h2", {}, label), editors[i]))),
    result);
  show = (outcome) => {
    const { starts } = join(current());
    const placeOf = (line) => {
      const pane = Math.max(starts.findLastIndex((start) => start <= line), 0);
      return { pane, line: Math.min(Math.max(line - starts[pane] + 1, 1), editors[pane].text.value.split("\n").length) };
    };
    const marks = panes.map(() => new Map());
    for (const line of outcome.held ?? []) marks[placeOf(line).pane].set(placeOf(line).line, "held");
    const mistakes = (outcome.mistakes ?? []).map((m) => ({ ...m, ...placeOf(m.line) }));
    for (const m of mistakes) marks[m.pane].set(m.line, "marked");
    marks.forEach((m, i) => editors[i].mark(m));
    const [kind, text] = summary(outcome, mistakes);
    state.className = "state " + kind;
    state.textContent = text;
    findings.replaceChildren(...[
      mistakes.length > 0 && h("ul", { class: "mistakes" }, mistakes.slice(0, mostShown).map((m) => mistake(m, editors[m.pane]))),
      mistakes.length > mostShown && h("p", { class: "muted" }, `${mistakes.length - mostShown} more`),
      next(outcome)].filter(Boolean));
  };
  open();
  return { first: editors[0].text, result, load: async () => [findings] };
}

// summary returns the class and the text of the line that sums an outcome up.
function summary({ failure, isEmpty, isSchemaValid, held }, mistakes) {
  if (failure) return ["denied", "Not checked"];
  if (isEmpty) return ["", "No schema"];
  const errors = mistakes.filter((m) => !isSchemaValid || m.pane < 2).length, failed = mistakes.length - errors;
  if (errors) return ["denied", count(errors, "error")];
  if (failed) return ["denied", `${failed} of ${count(failed + held.length, "assertion")} ${failed === 1 ? "fails" : "fail"}`];
  if (held.length) return ["allowed", held.length === 1 ? "The assertion holds" : `All ${count(held.length, "assertion")} hold`];
  return ["", "No assertions"];
}

// next says what to do if there is nothing to show.
function next({ failure, isEmpty, isSchemaValid, held, mistakes }) {
  if (failure?.reason === "UNREACHABLE") {
    return notice("The node does not answer.", h("p", {}, "Your text stays in this tab. You can download it."), h("button", { type: "button", onclick: () => load(0) }, "Try again"));
  }
  if (failure) return notice(visible(failure.message));
  if (isEmpty) return notice("There is no schema yet.", h("p", {}, "Begin with the types of your application, or choose another file above."));
  if (!isSchemaValid) return h("p", { class: "muted" }, "The other pages use the last version with a valid schema.");
  if (!held.length && !mistakes.length) {
    return notice("There are no assertions yet.", h("p", {}, "Write what must be allowed below ", h("code", {}, "assertTrue"), " and what must be denied below ", h("code", {}, "assertFalse"), ", for example:"),
      h("pre", { tabindex: 0 }, panes[2][2]));
  }
}

// failedQuestion finds the question in the text of a failed assertion.
const failedQuestion = /^assert\w+ ([^#]+)#([^@]+)@(.+?)(?: with (\{.*\}))?: \w+(?: on .*)?, not \w+$/s;

function mistake({ pane, line, column, text, reason }, editor) {
  const [, object, permission, subject, context] = text.match(failedQuestion) ?? [];
  const question = { subject, permission, object, ...(context && { context }) };
  return h("li", {},
    h("p", {}, h("button", { type: "button", onclick: () => editor.goTo(line, column) }, `${panes[pane][1]}, line ${line}`), " ", visible(text),
      object && [" ", h("a", { href: link(question) }, "Show as a picture")]),
    reason && h("pre", { tabindex: 0 }, visible(reason.trim())));
}
