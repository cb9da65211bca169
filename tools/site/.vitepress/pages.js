// The navigation and the links of the site, derived from pages that are written for GitHub.

import { existsSync, readdirSync, readFileSync, statSync } from "node:fs";
import { dirname, join, relative, resolve } from "node:path";
import { fileURLToPath } from "node:url";

export const repository = "https://github.com/pemba-authz/pemba";
export const root = fileURLToPath(new URL("../../..", import.meta.url));
export const docs = join(root, "docs");

// The home page is docs/index.md. So the index, which GitHub shows for the folder, has another name on the site.
export const index = { file: "README.md", page: "contents.md", link: "/contents" };

export const filesIn = (dir, extension) => readdirSync(dir, { recursive: true }).filter((name) => name.endsWith(extension));

// sidebar returns a group for each section of the index, with the pages that the section links to. It throws if the
// index lacks a page.
export function sidebar() {
  const unlisted = new Set(filesIn(docs, ".md").filter((page) => page !== index.file && page !== "index.md"));
  const groups = [];
  for (const section of readFileSync(join(docs, index.file), "utf8").split("\n## ").slice(1)) {
    const linked = [...section.matchAll(/\]\(([^)#]+\.md)\)/g)].map(([, page]) => page);
    const items = linked.filter((page) => unlisted.delete(page)).map((page) => ({ text: titleOf(page), link: "/" + page.replace(/\.md$/, "") }));
    if (items.length > 0) groups.push({ text: section.split("\n")[0], collapsed: groups.length > 0, items });
  }
  if (unlisted.size > 0) throw new Error(`no section of docs/${index.file} links to ${[...unlisted].join(", ")}`);
  return groups;
}

function titleOf(page) {
  const heading = readFileSync(join(docs, page), "utf8").match(/^# (.+)/);
  if (!heading) throw new Error(`docs/${page} does not begin with a title`);
  return heading[1].replaceAll("`", "");
}

// slugify returns the anchor that GitHub gives a heading.
export function slugify(heading) {
  return heading
    .toLowerCase()
    .replace(/[^\p{L}\p{N}_ -]/gu, "")
    .replaceAll(" ", "-");
}

// deadLinks collects the links without a target, so that one build reports all of them.
const deadLinks = new Set();

// linkToSite is a plugin of markdown-it. It points links that leave docs/ to the repository, and links to
// docs/README.md to the index.
export function linkToSite(md) {
  const render = md.renderer.rules.link_open;
  md.renderer.rules.link_open = (tokens, i, options, env, self) => {
    tokens[i].attrSet("href", siteLink(tokens[i].attrGet("href"), env.path));
    return render(tokens, i, options, env, self);
  };
}

function siteLink(href, page) {
  if (/^(#|[a-z]+:)/.test(href)) return href;
  const [path, anchor = ""] = href.split(/(?=#)/);
  const target = resolve(dirname(page), path);
  if (!existsSync(target)) {
    deadLinks.add(`${relative(docs, page)}: ${href}`);
    return "#";
  }
  if (target === join(docs, index.file)) return index.link + anchor;
  if (target.startsWith(docs + "/") && target.endsWith(".md")) return href;
  return `${repository}/${statSync(target).isDirectory() ? "tree" : "blob"}/main/${relative(root, target)}${anchor}`;
}

// checkLinks throws if a built page links to a file that does not exist, or to a heading that the site does not have.
export function checkLinks({ outDir, site }) {
  const urlOf = (name) => new URL(site.base + name.replace(/^index\.html$/, ""), "site://pemba");
  const pages = new Map(filesIn(outDir, ".html").map((name) => [urlOf(name).pathname, readFileSync(join(outDir, name), "utf8")]));
  for (const [path, html] of pages) {
    for (const [, href] of html.matchAll(/<a [^>]*href="([^":#]*#[^"]+)"/g)) {
      const target = new URL(href, "site://pemba" + path);
      if (!pages.get(target.pathname)?.includes(` id="${decodeURIComponent(target.hash.slice(1))}"`)) deadLinks.add(`${path}: ${href}`);
    }
  }
  if (deadLinks.size > 0) throw new Error(`dead links:\n${[...deadLinks].join("\n")}`);
}
