// The page Ask: may this subject do this to that object, and why?

import { address, call, list } from "./api.js";
import { copyButton, h, name, notice, time, visible } from "./dom.js";
import { field, offerObjects, offerPermissions, offerSubjects, read } from "./field.js";
import { files } from "./files.js";
import { block, consistency, keyOf, nameOf, parseObject, parseSubject, pemba, remember, tupleText, types } from "./names.js";
import { picture } from "./picture.js";
import { change } from "./play.js";

const mostRemedies = 3; // without a click

const words = { DECISION_ALLOWED: "Allowed", DECISION_DENIED: "Denied", DECISION_CONDITIONAL: "Conditional" };

// link returns the URL of a question.
export const link = (question) => address("ask", question);

export function ask(page, question, go) {
  const subject = field("Subject", question.subject ?? "", "user:emma", offerSubjects);
  const permission = field("Permission", question.permission ?? "", "view", () => offerPermissions(parseObject(object.input.value)?.type));
  const object = field("Object", question.object ?? "", "page:home", offerObjects);
  const context = h("input", { value: question.context ?? "", placeholder: '{"ip": "10.0.0.7"}', autocomplete: "off", spellcheck: "false" });
  const form = h("form", { class: "question", novalidate: true, onsubmit: (e) => {
    e.preventDefault();
    const asked = { subject: subject.input.value.trim(), permission: permission.input.value.trim(), object: object.input.value.trim() };
    if (context.value.trim()) asked.context = context.value.trim();
    if (read(subject, parseSubject, "Write it as type:id, such as user:emma") &&
      read(permission, (p) => p.trim(), "Enter a permission, such as view") &&
      read(object, parseObject, "Write it as type:id, such as page:home")) go(link(asked));
  } },
    h("h1", {}, "Can this subject do this?"),
    h("div", { class: "sentence" }, subject, permission, object, h("button", { class: "primary" }, "Ask")),
    h("details", { open: Boolean(question.context) }, h("summary", {}, "Context for caveats"), h("label", { class: "field" }, "JSON object", context)));
  const result = h("div", { class: "result", "aria-live": "polite" });
  page.replaceChildren(form, result);
  const addContext = (missing) => {
    context.closest("details").open = true;
    const given = question.context ? JSON.parse(question.context) : {};
    context.value = JSON.stringify({ ...given, ...Object.fromEntries(missing.map((m) => [m, ""])) });
    context.focus();
    context.selectionStart = context.selectionEnd = context.value.length - 2; // between the last quotes
  };
  return { first: subject.input, result, load: () => (question.subject ? answer(question, addContext) : begin()) };
}

// begin offers an example from the stored tuples, or says what is missing.
async function begin() {
  const declared = await types();
  const tuple = await anyTuple(declared);
  if (!tuple && files.length) return [notice("There are no tuples yet.", h("p", {}, "Write some on the page ", h("a", { href: address("play") }, "Play"), "."))];
  if (!tuple) return [notice("There are no tuples yet.", h("p", {}, "Write the first one:"), pemba("tuple", "write", exampleOf(declared)))];
  const permission = declared.find((t) => t.name === tuple.object.type)?.relations.find((r) => r.permission)?.name ?? tuple.relation;
  if (tuple.subject.id === "*") tuple.subject.id = "anybody";
  const example = { subject: nameOf(tuple.subject), permission, object: nameOf(tuple.object) };
  return [notice("Ask why somebody has access, or why not.", h("p", {}, "For example: ", h("a", { href: link(example) }, visible(`${example.subject} ${permission} ${example.object}`))))];
}

// anyTuple returns a stored tuple, if possible of a type with permissions and a subject that has
// none, such as a user. It begins with the last type: schemas declare users and groups first.
async function anyTuple(declared) {
  const hasPermission = (t) => t.relations.some((r) => r.permission);
  const isPerson = ({ subject }) => !subject.relation && !declared.find((t) => t.name === subject.type)?.relations.length;
  for (const { name, relations } of declared.toReversed().toSorted((a, b) => hasPermission(b) - hasPermission(a))) {
    const tuples = relations.length ? (await list("TupleService/Read", { filter: { type: name }, limit: 100 })).flatMap((r) => r.tuples) : [];
    if (tuples.length) return tuples.find(isPerson) ?? tuples[0];
  }
}

// exampleOf returns a tuple that the schema allows.
function exampleOf(declared) {
  for (const type of declared) {
    for (const r of type.relations) {
      const subject = r.subjects.find((s) => /^[^#:\s]+$/.test(s));
      if (subject) return `${type.name}:1#${r.name}@${subject}:emma`;
    }
  }
  return "TYPE:ID#RELATION@SUBJECT";
}

async function answer(question, addContext) {
  const { subject, permission, object, context = "" } = question;
  const check = { subject: parseSubject(subject), permission, object: parseObject(object), contextJson: context, consistency };
  const [e, { permissions }] = await Promise.all([
    call("PermissionService/Explain", { check, remedies: true, sufficient: true }),
    call("PermissionService/ListPermissions", { ...check, permission: undefined }),
  ]);
  remember(subject, object);
  const decision = words[e.answer?.decision] ?? "No decision";
  const [headline, ...lines] = e.reason.text.split("\n");
  const { access } = e.reason;
  const others = permissions.filter((p) => p.name !== permission && p.decision === "DECISION_ALLOWED");
  return [
    h("section", { class: "decision " + decision.toLowerCase().replace(" ", "-") },
      h("h2", {}, decision),
      h("p", { class: e.error && "sentence-case" }, visible(headline.replace(/^[a-z]+: /, ""))),
      e.until && h("p", { class: "muted" }, `This holds until ${time(e.until)}.`),
      h("div", { class: "actions" },
        decision === "Conditional" && h("button", { type: "button", onclick: () => addContext(e.answer.missingContext) }, "Add context"),
        e.sufficient && copyButton("Copy as test", () => test(question, e)),
        copyButton("Copy link", () => location.href))),
    access.length > 0 && h("section", {},
      h("h2", {}, { Allowed: "Why", Denied: "Nearest miss" + (access.length > 1 ? "es" : ""), Conditional: "Why it depends" }[decision] ?? "What was found"),
      reasons(check, e, object)),
    access.length === 0 && lines[0] && h("p", { class: "sentence-case" }, visible(lines[0].trim()) + "."),
    e.remedies.length > 0 && h("section", {},
      h("h2", {}, decision === "Allowed" ? "To remove access" : "To allow it"),
      h("ul", { class: "remedies" }, e.remedies.slice(0, mostRemedies).map(remedy)),
      e.remedies.length > mostRemedies && h("details", {}, h("summary", {}, `${e.remedies.length - mostRemedies} more`),
        h("ul", { class: "remedies" }, e.remedies.slice(mostRemedies).map(remedy)))),
    others.length > 0 && h("section", {},
      h("h2", {}, "Also allowed on this object"),
      h("p", { class: "links" }, others.map((p) => h("a", { href: link({ ...question, permission: p.name }) }, p.name)))),
    h("details", {}, h("summary", {}, "Everything that was evaluated"), h("pre", { tabindex: 0 }, visible(e.text.slice(e.reason.text.length).trim()))),
  ];
}

// reasons shows the pictures of an answer, and on request who wrote their tuples.
function reasons(check, e, object) {
  const pictures = h("div", { class: "pictures" }, e.reason.access.map((a) => picture(a, object)));
  const said = h("p", { class: "muted" });
  const button = h("button", { type: "button", onclick: async () => {
    button.disabled = true;
    try {
      const audited = await call("PermissionService/Explain", { check: { ...check, consistency: { exactly: e.answer.token } }, audit: true });
      pictures.replaceChildren(...audited.reason.access.map((a) => picture(a, object, audited)));
      button.hidden = true;
    } catch (e) {
      said.textContent = visible(e.message);
    }
    button.disabled = false;
  } }, "Show who wrote this, and when");
  return [pictures, h("div", { class: "actions" }, button), said];
}

const assertions = { DECISION_ALLOWED: "assertTrue", DECISION_DENIED: "assertFalse", DECISION_CONDITIONAL: "assertCaveated" };

// test returns a validation file with the schema, the question and only the tuples that it needs.
async function test({ subject, permission, object, context }, { answer, sufficient }) {
  const { schema } = await call("SchemaService/ReadSchema", { consistency: { exactly: answer.token } });
  const assertion = `${object}#${permission}@${subject}` + (context ? ` with ${context}` : "");
  return block("schema", schema) + "\n" + block("relationships", sufficient.tuples.map(tupleText).join("\n")) +
    `\nassertions:\n  ${assertions[answer.decision]}:\n    - ${JSON.stringify(assertion)}\n`;
}

function remedy(r) {
  return h("li", {},
    files.length > 0 && h("div", { class: "command" },
      h("code", { tabindex: 0 }, visible([...r.delete.map((t) => "delete " + keyOf(t)), ...r.add.map((t) => "add " + tupleText(t))].join("\n"))),
      h("button", { type: "button", onclick: () => {
        change(r);
        dispatchEvent(new Event("hashchange")); // asks again
      } }, "Change")),
    !files.length && r.delete.length > 0 && pemba("tuple", "delete", ...r.delete.map(keyOf)),
    !files.length && r.add.length > 0 && pemba("tuple", "write", ...r.add.map(tupleText)),
    h("p", { class: "muted" }, visible(r.text) || "Nothing else changes."));
}
