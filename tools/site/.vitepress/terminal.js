// A TextMate grammar for code blocks with the language "console": commands after a prompt, and their output.

export default {
  name: "console",
  scopeName: "text.console",
  repository: {},
  patterns: [
    // A command continues after a backslash at the end of a line, and within JSON in quotes.
    {
      begin: "^\\$ ",
      beginCaptures: { 0: { name: "comment" } },
      end: "(?<![\\\\\\n])$",
      contentName: "markup.bold",
      patterns: [{ begin: "'(?=\\{)", end: "'" }],
    },
    { name: "entity.name.tag", match: "^(allowed$|yes:)" },
    { name: "keyword", match: "^(denied$|no:)" },
    // A relation on a path of "pemba why".
    { name: "support.type.property-name", match: "(?<= )-\\w+->" },
  ],
};
