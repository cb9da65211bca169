// Measures how long pages take from a reload to their first content. It asserts nothing about times.

import { test } from "./company";

test.skip(!process.env.TUPLES, "TUPLES sets the size of the company for a measurement");

test("first content", async ({ page, visit }) => {
  await visit("");
  for (const [fragment, selector] of Object.entries({
    ask: ".empty a",
    "ask?subject=user:ada.adler&permission=view&object=document:welcome": ".decision",
    "review?id=document:welcome": "td",
    "review?id=user:ada.adler": "td",
    tuples: "td",
    "tuples?relation=banned": "td",
    "object?id=team:all-staff": "td",
    "object?id=document:welcome&tab=who": "td",
    "object?id=user:ada.adler&tab=may": "td",
    "object?id=user:emma&tab=changes": "td, .empty",
    schema: ".editor",
    audit: "td",
    cluster: "td",
  })) {
    // Change the URL without triggering a navigation.
    await page.evaluate((fragment) => history.replaceState(null, "", `#/${fragment}`), fragment);
    await page.reload({ waitUntil: "commit" });
    const time = await page.waitForFunction((selector) => document.querySelector(selector) && performance.now(), selector);
    console.log(`${Math.round(Number(await time.jsonValue()))} ms`.padStart(9), fragment);
  }
});
