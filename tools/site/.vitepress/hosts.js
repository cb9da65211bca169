// The site loads nothing from other hosts, so it works offline and tells nobody who reads it.

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { filesIn } from "./pages.js";

// contentSecurityPolicy makes the browser refuse what scripts would load. VitePress needs inline scripts and eval.
export const contentSecurityPolicy = "default-src 'self' data: 'unsafe-inline' 'unsafe-eval'";

const otherHost = String.raw`["']?\s*(?:https?:)?//`;
const inTag = new RegExp(String.raw`<(?!a\s)\w+\s[^<>]*\b(?:src|srcset|href|poster|data)=${otherHost}[^\s>]*`, "g");
const inStyle = new RegExp(String.raw`(?:url\(|@import\s*)${otherHost}[^\s)]*`, "g");

// checkHosts throws if a built page, a style sheet or a diagram refers to a file on another host. Links are allowed.
export function checkHosts({ outDir }) {
  const found = [];
  for (const name of [".html", ".css", ".svg"].flatMap((extension) => filesIn(outDir, extension))) {
    const text = readFileSync(join(outDir, name), "utf8");
    for (const [match] of [...text.matchAll(inTag), ...text.matchAll(inStyle)]) found.push(`${name}: ${match}`);
  }
  if (found.length > 0) throw new Error(`files from other hosts; copy them into docs/images:\n${found.join("\n")}`);
}
