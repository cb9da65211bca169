name: CI
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
jobs:
  test:
    name: ${{ matrix.target }}
    runs-on: ubuntu-latest
    # .ci/run installs Debian's packages.
    container:
      image: golang:1.27-trixie
      # The fault tests create network namespaces and mount loop devices.
      options: --privileged --volume /dev:/dev
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        # Together, these are "make test" and "make ci". A test in test/suites/lint compares this list with the Makefile.
        target: [test, integration, test-long, lint, race]
    env:
      GOCACHE: /tmp/go/build
      GOMODCACHE: /tmp/go/modules
      GOLANGCI_LINT_CACHE: /tmp/go/lint
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@v5
        with:
          node-version: 22
      # The integration tests install Traefik, Caddy and more versions of Node.js and Python, from conda-forge.
      - if: matrix.target == 'integration'
        uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - id: go
        run: echo "version=$(go env GOVERSION)" >>"$GITHUB_OUTPUT"
      - uses: actions/cache@v4
        with:
          path: /tmp/go
          key: ${{ steps.go.outputs.version }}-${{ matrix.target }}-${{ hashFiles('**/go.sum') }}
          restore-keys: ${{ steps.go.outputs.version }}-${{ matrix.target }}-
      # Some tests build the binary themselves, so a cached result could hide a change.
      - run: go clean -testcache
      - run: .ci/run ${{ matrix.target }}
