// Paths as pictures: the subject on the left, the object on the right, an arrow for each tuple.
// On narrow screens, they run from top to bottom.

import { h, name, time, visible } from "./dom.js";
import { keyOf, nameOf } from "./names.js";

const mostBoxes = 8;

const box = (text) => h("span", { class: "box" }, name(text, 30));

// picture shows one way in which a subject has access, or would have it. audited is the response
// if it says who wrote the tuples.
export function picture(access, target, audited) {
  const granted = access.grantedBy.map((p) => path(p.tuples, false, target));
  const cancelled = access.cancelledBy.map((p) => path(p.tuples, true, target));
  const tuples = [...access.grantedBy, ...access.cancelledBy].flatMap((p) => p.tuples);
  const writers = tuples.map((t) => (audited && !t.contextual ? writer(t, audited.auditSince) : ""));
  const same = new Set(writers).size === 1 && writers[0];
  return h("figure", { class: "access" },
    h("div", { class: "paths" },
      granted.flatMap((p, i) => [i > 0 && h("p", { class: "and" }, "and"), p]),
      cancelled.map((p) => h("div", { class: "cancelled" }, h("p", { class: "label" }, "cancelled by"), p))),
    h("figcaption", {},
      access.grantedBy.some((p) => !p.tuples.length) && h("p", {}, "The subject belongs to the object itself."),
      access.missing.map((m) => h("p", {}, "Also needed: ", name(m, 60))),
      tuples.map((t, i) => condition(t, same ? "" : writers[i])),
      same && h("p", {}, visible(same[0].toUpperCase() + same.slice(1)) + "."),
      access.truncated && h("p", {}, "There are more tuples than this picture shows.")));
}

// path shows a chain of tuples. That of an exclusion ends with an arrow to the target above.
function path(tuples, isExclusion, target) {
  const start = tuples.length ? nameOf(tuples[0].tuple.subject) : target; // the subject is the object itself
  const hops = [h("span", { class: "hop first" }, box(start))];
  tuples.forEach((t, i) => {
    const object = nameOf(t.tuple.object);
    const points = isExclusion && i === tuples.length - 1; // to the object above
    const fails = t.expired || t.caveat?.outcome === "OUTCOME_DENIED";
    hops.push(h("span", { class: `hop${points ? " up" : ""}${fails ? " fails" : ""}` },
      h("span", { class: "arrow" }, h("span", {}, visible(t.tuple.relation) + (t.expired ? " (expired)" : ""))),
      !(points && object === target) && box(object)));
  });
  const e = h("div", { class: "path" }, hops);
  if (hops.length > mostBoxes) {
    const folded = hops.slice(3, -3);
    const more = h("span", { class: "hop" }, h("span", { class: "arrow" }, "…"), h("button", { type: "button", class: "box", onclick: () => {
      more.replaceWith(...folded);
      folded[0].querySelector("button")?.focus();
    } }, `${folded.length} more`));
    folded[0].before(more);
    folded.forEach((f) => f.remove());
  }
  return e;
}

// condition says on what a tuple depends, and who wrote it.
function condition({ tuple, expired, caveat, contextual }, writer) {
  const notes = [];
  if (tuple.expires) notes.push(`${expired ? "expired" : "expires"} ${time(tuple.expires)}`);
  if (contextual) notes.push("is part of the question");
  if (caveat) {
    const result = { OUTCOME_ALLOWED: "is true", OUTCOME_DENIED: "is false", OUTCOME_CONDITIONAL: `needs ${caveat.missingContext.join(", ")}` };
    const values = caveat.contextJson && caveat.contextJson !== "{}" ? ` with ${caveat.contextJson}` : "";
    notes.push(`caveat ${caveat.name}${values} ${result[caveat.outcome] ?? "failed: " + caveat.error}`);
  }
  if (writer) notes.push(writer);
  return notes.length > 0 && h("p", {}, name(keyOf(tuple), 72), " " + visible(notes.join("; ")));
}

// writer says who wrote a tuple, and when. The audit trail was searched back to since.
function writer({ written }, since) {
  if (written) return `written ${time(written.time)}` + (written.caller ? ` by ${written.caller}` : "");
  return since ? `written before ${time(since)}` : "written at an unknown time";
}
