// Package browsertest drives the web console with headless Chromium. "make browsertest" runs it.
package browsertest
