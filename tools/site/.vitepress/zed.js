// A TextMate grammar of the schema language, for code blocks with the language "zed".

const name = "(`[^`]*`|[A-Za-z_][\\w/]*)";
const keyword = { name: "keyword.control" };

export default {
  name: "zed",
  scopeName: "source.zed",
  repository: {},
  patterns: [
    { name: "comment.line", match: "//.*" },
    { name: "comment.block", begin: "/\\*", end: "\\*/" },
    { name: "string.quoted", match: `"(\\\\.|[^"\\\\])*"|'(\\\\.|[^'\\\\])*'` },
    { match: `\\b(definition|partial|caveat)\\s+${name}`, captures: { 1: keyword, 2: { name: "entity.name.type" } } },
    { match: `\\b(relation)\\s+${name}`, captures: { 1: keyword, 2: { name: "support.type.property-name" } } },
    { match: `\\b(permission)\\s+${name}`, captures: { 1: keyword, 2: { name: "entity.name.function" } } },
    { ...keyword, match: "^\\s*(use|import)\\b|\\b(with|and|in|nil|self)\\b|(?<=\\.)(any|all)\\b" },
    { name: "constant.numeric", match: "\\b(\\d[\\w.]*|true|false|null)\\b" },
    { name: "keyword.operator", match: "->|\\.\\.\\.|[-+&|=<>!*#]" },
  ],
};
