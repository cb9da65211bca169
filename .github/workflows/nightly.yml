# Runs the checks that take too long for every commit, or whose result changes without a commit.
name: Nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  nightly:
    name: make ${{ matrix.target }}
    runs-on: ubuntu-latest
    container:
      image: golang:1.27-trixie
      # The fault tests create network namespaces and mount loop devices.
      options: --privileged --volume /dev:/dev
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        target:
          - test-all
          - race-long
          - bench-once
          - sim TIME=30m
          - sim-cluster TIME=10m
          - fuzz FUZZTIME=1m
          - vulncheck VULNDB=https://vuln.go.dev
          - rehearsal
          - upgrade-test
          - integration ONLY=alerts
          - integration ONLY=app
          - integration ONLY=clients-newest
          - integration ONLY=code-server
          - integration ONLY=gateways-browser
          - integration ONLY=gateways-long
          - integration ONLY=java
          - integration ONLY=modules
          - integration ONLY=neovim
          - integration ONLY=openfga
          - integration ONLY=row-filters
          - integration ONLY=sdk-v1
          - integration ONLY=site
          - integration ONLY=trial
          - integration ONLY=vscode
          - integration ONLY=zed
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@v5
        with:
          node-version: 22
      - if: endsWith(matrix.target, 'row-filters')
        run: apt-get update && apt-get install -y --no-install-recommends mariadb-server-core python3-pymysql
      - if: endsWith(matrix.target, 'java')
        run: apt-get update && xargs apt-get install -y --no-install-recommends <examples/java/packages.txt
      - if: endsWith(matrix.target, 'clients-newest') || endsWith(matrix.target, 'code-server') || endsWith(matrix.target, 'neovim') || contains(matrix.target, 'gateways')
        uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      # .ci/run installs the other programs.
      - run: .ci/run ${{ matrix.target }}
      # The fuzzer saves an input that fails in the package's test data.
      - if: failure() && startsWith(matrix.target, 'fuzz')
        uses: actions/upload-artifact@v6
        with:
          name: fuzz-inputs
          path: "**/testdata/fuzz/"
  # Every other job uses the Go version that we ship. This one uses the oldest that go.mod allows.
  oldest-go:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    env:
      GOTOOLCHAIN: local
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
          cache: false
      - run: make test
