/**
 * Quotes a word for sh, fish and PowerShell. Backslashes are kept outside the quotes and never escape a quote. Otherwise
 * fish and PowerShell would end the word at a different place than sh, and run the rest of an ID as a command.
 */
export const quote = (word: string) =>
  /^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replace(/['\\]/g, (c) => (c === "'" ? `'"'"'` : `'\\\\'`))}'`;
