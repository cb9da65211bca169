import { execFileSync } from "node:child_process";
import { defineConfig } from "@playwright/test";

const chromium = execFileSync("sh", ["-c", 'command -v "${CHROMIUM:-chromium}"'], { encoding: "utf8" }).trim();

// The timeouts are generous, because only a failing test waits for them.
export default defineConfig({
  testMatch: "app.spec.ts",
  outputDir: "dist/test-results",
  timeout: 300_000,
  expect: { timeout: 60_000 },
  forbidOnly: true,
  reporter: "list",
  use: { actionTimeout: 60_000, viewport: { width: 1280, height: 780 }, launchOptions: { executablePath: chromium, args: ["--disable-gpu"] } },
});
