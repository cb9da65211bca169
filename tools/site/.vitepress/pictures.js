// The pictures of the site, which pages include as plain Markdown images.

import { existsSync, readFileSync } from "node:fs";
import { dirname, resolve } from "node:path";

// maxWidthOnPhone is the width in pixels up to which the text of a diagram stays readable when a phone shrinks it.
const maxWidthOnPhone = 480;

// pictures is a plugin of markdown-it. It marks an SVG file as a diagram and any other image as a screenshot, for the
// style sheet. If NAME-dark.png exists beside NAME.png, the dark theme shows that file.
export function pictures(md) {
  const render = md.renderer.rules.image;
  md.renderer.rules.image = (tokens, i, options, env, self) => {
    const src = tokens[i].attrGet("src");
    const image = (file, className) => {
      tokens[i].attrSet("src", file);
      if (className) tokens[i].attrSet("class", className);
      return render(tokens, i, options, env, self);
    };
    if (src.endsWith(".svg")) {
      const isWide = widthOf(resolve(dirname(env.path), src)) > maxWidthOnPhone;
      return `<span class="diagram${isWide ? " wide" : ""}">${image(src)}</span>`;
    }
    const dark = src.replace(/(\.\w+)?$/, "-dark$1");
    const hasDark = existsSync(resolve(dirname(env.path), dark));
    return `<span class="screenshot">${hasDark ? image(src, "for-light") + image(dark, "for-dark") : image(src)}</span>`;
  };
}

function widthOf(file) {
  const width = readFileSync(file, "utf8").match(/<svg[^>]* width="([\d.]+)"/);
  if (!width) throw new Error(`${file} has no width in pixels`);
  return Number(width[1]);
}
