# Builds the files of a release and keeps them with the run. It publishes nothing.
name: Release
on:
  push:
    # Only this workflow compiles for macOS and arm64.
    branches: [main]
    tags: ["v*"]
  workflow_dispatch:
permissions:
  contents: read
jobs:
  release:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: "1.26"
          check-latest: true
          cache: false
      - uses: actions/setup-node@v5
        with:
          node-version: 22
      - run: make vulncheck
      - run: make release
      - uses: actions/upload-artifact@v6
        with:
          name: dist
          path: dist/
          retention-days: 14
          if-no-files-found: error
