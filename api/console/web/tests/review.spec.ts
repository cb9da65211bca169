// Support staff review access and offboard people.

import { schema, test as inCompany } from "./company";
import { downloaded, expect, review } from "./harness";
import { test } from "./people";

inCompany("review a document with 10,000 readers", async ({ page, visit }) => {
  await visit("review");
  await review(page, "review-start");
  await page.getByRole("combobox", { name: "Object or subject" }).fill("document:welcome");
  await page.keyboard.press("Enter");
  await expect(page.getByRole("table", { name: "Summary" })).toContainText("10,000 users through team:all-staff");
  const rows = page.getByRole("table", { name: "Rows" }).locator("tbody tr");
  await page.getByLabel("Filter").fill("ADA.ADLER19");
  await expect(rows).toHaveText([/user:ada.adler19.*through team:all-staff added to team:\S+ by admin at/]);

  await visit("review?id=document:salaries");
  await expect(page.getByText("Authors: from the audit trail")).toBeVisible();
  await expect(rows.first()).toContainText(/Conditional|directly as owner/);
  await rows.nth(3).locator("summary").click();
  await review(page, "review");
  await page.getByRole("button", { name: "user:auditor directly as viewer" }).click();
  await expect(rows).toHaveText([/user:auditor.*Conditional.*Depends on ip/]);
  const csv = await downloaded(page, "Download CSV");
  expect(csv).toMatch(/^# status,complete\n# review,object document:salaries\n/);
  expect(csv).toContain("user:carl,edit,document:salaries,allowed,,,directly as owner,document:salaries#owner@user:carl,");

  await visit("review?id=document:news");
  await expect(page.getByRole("table", { name: "Summary" })).toContainText(/all users through user:\*.*user:mallory excepted from user:\*/);
  await expect(page.getByText("Authors: from the audit trail")).toBeVisible();
  await review(page, "review-wildcard");
  await visit("review?id=document:Salaries");
  await expect(page.getByRole("alert")).toContainText("document:Salaries appears in no tuple");
});

inCompany("a review has no authors without the scope audit, and a reader cannot offboard", async ({ page, visit }) => {
  await visit("object?id=user:emma", "viewer");
  await expect(page.getByRole("button", { name: "Review" })).toBeVisible();
  await expect(page.getByRole("button", { name: "Offboard" })).toBeHidden();
  await page.getByRole("button", { name: "Review" }).click();
  await expect(page.getByText("Authors: left out, because they need the scope audit.")).toBeVisible();
  expect(await downloaded(page, "Download CSV")).not.toContain("admin,");
});

test("sign in, find Mia's three paths, offboard her with a reason, find that in the trail, and undo it", async ({ page, office }) => {
  const dialog = page.getByRole("dialog");
  const press = (name: string) => page.getByRole("button", { name, exact: true }).click();
  const stored = () => office.run(["tuple", "read"]).trim().split("\n").sort();
  office.run(["schema", "write", "-"], schema);
  office.run([
    ...["tuple", "write", "document:salaries#viewer@user:mia", "document:salaries#folder@folder:pay", "document:notes#owner@user:mia"],
    ...["folder:pay#viewer@team:auditors#member", "team:auditors#member@user:mia[expiration:2099-01-01T00:00:00Z]"],
    ...["folder:pay#drive@drive:finance", "drive:finance#reader@team:finance#member", "team:finance#member@user:mia"],
    ...["document:news#viewer@user:*", "document:merger#viewer@user:*", "document:merger#banned@user:mia"],
  ]);
  const before = stored();
  await office.signIn("ask?subject=user:mia&permission=view&object=document:salaries");
  await expect(page.locator(".path")).toHaveCount(3);
  await page.goto(`${office.url}#/review?id=document:salaries`);
  await expect(page.locator(".review-paths summary")).toHaveText([
    /^directly as viewer/,
    /^through team:auditors/,
    /^through team:finance/,
  ]);

  await page.getByRole("table", { name: "Rows" }).getByRole("link", { name: "user:mia" }).first().click();
  await press("Offboard");
  await expect(dialog).toContainText(
    /will still have access.*document:news through user:\*.*without an owner\s*document:notes.*It is a ban/,
  );
  await page.getByLabel("Reason").fill("Mia has left, HR-1042");
  await review(page, "offboard");
  // A grant after the preview makes the dialog show a new one.
  office.run(["tuple", "write", "team:new#member@user:mia"]);
  await press("Delete 4 tuples");
  await expect(dialog).toContainText("have changed since the preview");
  await expect(dialog).not.toContainText("may have been deleted");
  await press("Delete 5 tuples");
  await expect(dialog).toContainText(/still has access.*5 tuples deleted.*pemba tuple undo/);
  await review(page, "offboard-done");
  expect(stored().filter((t) => t.includes("user:mia"))).toEqual(["document:merger#banned@user:mia"]);

  await dialog.getByRole("link", { name: "audit trail" }).click();
  const entry = page.getByRole("row").filter({ hasText: "Mia has left, HR-1042" });
  await expect(entry).toContainText("oidc:ann@example.com");
  await entry.getByRole("button", { name: "Open" }).click();
  await press("Undo");
  await press("Apply");
  await expect(dialog).toBeHidden();
  expect(stored()).toEqual([...before, "team:new#member@user:mia"].sort());
});
