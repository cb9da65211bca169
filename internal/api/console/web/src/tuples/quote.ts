/**
 * Quotes a word for a shell. Backslashes stay outside the quotes and escape no quote: fish and PowerShell would end the
 * word elsewhere than sh, and run the rest of an ID.
 */
export const quote = (word: string) =>
  /^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replace(/['\\]/g, (c) => (c === "'" ? `'"'"'` : `'\\\\'`))}'`;
