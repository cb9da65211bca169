// Highlighting and completion of schemas, tuples and assertions. Only the server decides what is valid.

import type { Completion, CompletionContext } from "@codemirror/autocomplete";
import { StreamLanguage, type StringStream } from "@codemirror/language";

const name = /`[^`\n]*`|[A-Za-z_][\w/]*/;
const declarations: Record<string, string> = {
  definition: "typeName",
  partial: "typeName",
  caveat: "atom",
  use: "atom",
  with: "atom",
  relation: "propertyName",
  permission: "labelName",
};

interface State {
  depth: number;
  inComment: boolean;
  /** The keyword that began the current declaration, such as "relation". */
  statement: string;
  previous: string;
  inExpression: boolean;
}

function schemaToken(stream: StringStream, state: State) {
  if (stream.eatSpace()) return null;
  if (state.inComment || stream.match("/*")) {
    state.inComment = !stream.match(/.*?\*\//);
    if (state.inComment) stream.skipToEnd();
    return "comment";
  }
  if (stream.match(/\/\/.*/)) return "comment";
  if (stream.match(/"(\\.|[^"\\])*"?|'(\\.|[^'\\])*'?/)) return "string";
  if (stream.match(/\d[\w.]*/)) return "number";
  const isName = stream.match(name);
  if (!isName) stream.next();
  const [token, previous] = [stream.current(), state.previous];
  state.previous = token;
  if (token === "{") state.depth++;
  if (token === "}") state.depth = Math.max(state.depth - 1, 0);
  if (token === "=") state.inExpression = true;
  if (!isName) return "operator";
  // The body of a caveat is written in CEL.
  if (state.statement === "caveat" && state.depth > 0) return /^(in|true|false|null)$/.test(token) ? "keyword" : null;
  if (Object.hasOwn(declarations, previous)) return declarations[previous];
  if (token === "with" || token === "and") return ((state.previous = "with"), "keyword");
  if (Object.hasOwn(declarations, token) && (state.depth === 0 || token === "relation" || token === "permission")) {
    Object.assign(state, { statement: token, inExpression: false });
    return "keyword";
  }
  state.previous = "";
  if (state.inExpression) return /^(nil|self|_this)$/.test(token) || previous === "." ? "keyword" : null;
  if (state.statement === "caveat") return /[(,]/.test(previous) ? null : "typeName";
  return previous === "#" ? "propertyName" : "typeName";
}

interface Member {
  name: string;
  keyword: string;
  /** The subject types that a relation accepts. */
  types: string[];
}

/**
 * Finds the declarations in a schema, even if it is not valid. If bare is set, names are returned without backquotes,
 * as tuples spell them.
 */
function outline(text: string, bare = false) {
  const spell = (name: string) => (bare ? name.replaceAll("`", "") : name);
  const code = text.replace(/\/\/.*|\/\*[^]*?\*\//g, (comment) => " ".repeat(comment.length));
  const types: { name: string; at: number; members: Member[] }[] = [];
  const caveats: string[] = [];
  const declaration = new RegExp(`\\b(definition|partial|caveat|relation|permission)[ \\t]+(${name.source})(?:\\s*:([^\\n=;}]*))?`, "g");
  for (const { 1: keyword, 2: declared, 3: subjects = "", index } of code.matchAll(declaration)) {
    if (keyword === "caveat") caveats.push(declared);
    else if (keyword === "definition" || keyword === "partial") types.push({ name: spell(declared), at: index, members: [] });
    else
      types.at(-1)?.members.push({
        name: spell(declared),
        keyword,
        types: subjects
          .split("|")
          .flatMap((s) => s.match(name)?.[0] ?? [])
          .map(spell),
      });
  }
  const membersOf = (...names: string[]) => types.filter((t) => names.includes(t.name)).flatMap((t) => t.members);
  return { types, caveats, membersOf };
}

const words = (detail: string, ...labels: string[]): Completion[] => labels.map((label) => ({ label, detail }));
const members = (list: Member[]): Completion[] => list.map((m) => ({ label: m.name, detail: m.keyword }));

function completeSchema(context: CompletionContext) {
  const word = context.matchBefore(/`[^`\s]*|[\w/]*/)!;
  const before = context.state.sliceDoc(context.state.doc.lineAt(word.from).from, word.from);
  if (before.includes("//") || (!word.text && !context.explicit && !/(->|#)$/.test(before))) return null;
  const { types, caveats, membersOf } = outline(context.state.doc.toString());
  const own = types.findLast((t) => t.at < word.from)?.members ?? [];
  const [, left, link] = before.match(new RegExp(`(${name.source})(->|\\.a(?:ny|ll)\\(|#)$`)) ?? [];
  let options: Completion[] = [];
  if (link === "#") options = members(membersOf(left));
  else if (link) options = members(membersOf(...(own.find((m) => m.name === left)?.types ?? [])));
  else if (/\b(permission|relation)\b.*=/.test(before))
    options = [...members(own), ...words("keyword", "nil", /\brelation\b/.test(before) ? "_this" : "self")];
  else if (/\b(with|and)\s+$/.test(before)) options = [...words("caveat", ...caveats), ...words("keyword", "expiration")];
  else if (/\brelation\b.*[:|]\s*$/.test(before)) options = words("type", ...types.map((t) => t.name));
  else if (/^\s*use\s+$/.test(before)) options = words("feature", "expiration", "openfga", "partial", "self", "typechecking");
  else if (!before.trim()) options = words("keyword", ...(before ? ["relation", "permission"] : ["definition", "caveat", "use"]));
  // Do not offer a word that is already complete, so that Enter starts a new line.
  return { from: word.from, options: options.filter((o) => o.label !== word.text) };
}

export const schemaLanguage = StreamLanguage.define<State>({
  startState: () => ({ depth: 0, inComment: false, statement: "", previous: "", inExpression: false }),
  token: schemaToken,
  indent: (state, after, { unit }) => (state.depth - (after.startsWith("}") ? 1 : 0)) * unit,
  languageData: {
    autocomplete: completeSchema,
    indentOnInput: /^\s*\}$/,
    commentTokens: { line: "//" },
    closeBrackets: { brackets: ["(", "{"] },
  },
});

function tupleToken(stream: StringStream) {
  const before = stream.string.slice(0, stream.pos);
  if (stream.eatSpace()) return null;
  if (!before.trim() && stream.match(/(\/\/|#).*/)) return "comment";
  if (!before.trim() && stream.match(/\w+:(?=\s|$)/)) return "keyword"; // a key of YAML
  if (stream.match(/\[.*|with \{.*/)) return "atom";
  if (stream.match(/[-#@:'"]/)) return "punctuation";
  if (before.endsWith(":") && stream.match(/[^#\s['"]+/)) return null; // an ID
  if (stream.match(/[\w./-]+/)) return before.endsWith("#") ? "propertyName" : stream.peek() === ":" ? "typeName" : null;
  stream.next();
  return null;
}

/**
 * Returns the editor language for tuples, or for the YAML of assertions. Completions come from the schema and tuples
 * that file() returns.
 */
export function tupleLanguage(file: () => { schema: string; tuples: string }, isAssertions: boolean) {
  function autocomplete(context: CompletionContext) {
    const line = context.state.sliceDoc(context.state.doc.lineAt(context.pos).from, context.pos);
    if (isAssertions && /^\s+\w+$/.test(line)) {
      return { from: context.pos - line.trim().length, options: words("key", "assertTrue:", "assertFalse:", "assertCaveated:") };
    }
    const text = isAssertions ? line.match(/^\s*-\s+['"]?(\S*)$/)?.[1] : line.match(/^\s*([^\s[/]\S*|)$/)?.[1];
    if (text === undefined || (!text && !context.explicit)) return null;
    const { types, membersOf } = outline(file().schema, true);
    const [, object, relation, subject] = text.match(/^([^#]*)(?:#([^@]*)(?:@(.*))?)?$/)!;
    const declared = membersOf(object.split(":")[0]);
    let [typed, options] = [subject ?? object, [] as Completion[]];
    if (relation !== undefined && subject === undefined) {
      [typed, options] = [relation, members(declared.filter((m) => isAssertions || m.keyword === "relation"))];
    } else if (typed.includes("#")) {
      [typed, options] = [typed.split("#")[1], members(membersOf(typed.split(":")[0]))];
    } else if (typed.includes(":")) {
      const names = file().tuples.match(/(?<=^|@)[^\s#@:]+:[^\s#[]+/gm) ?? [];
      options = words("", ...new Set(names.filter((n) => n.startsWith(typed))));
    } else {
      const accepted = subject !== undefined && !isAssertions ? declared.find((m) => m.name === relation)?.types : undefined;
      options = words("type", ...(accepted ?? types.map((t) => t.name)).map((t) => t + ":"));
    }
    return { from: context.pos - typed.length, options: options.filter((o) => o.label !== typed) };
  }
  return StreamLanguage.define({
    token: tupleToken,
    languageData: { autocomplete, commentTokens: { line: isAssertions ? "#" : "//" }, closeBrackets: { brackets: [] } },
  });
}
