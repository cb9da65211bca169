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
      image: golang:1.26-trixie
      # The fault tests create network namespaces and mount loop devices.
      options: --privileged --volume /dev:/dev
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        target:
          - test-all
          - sim TIME=30m
          - sim-cluster TIME=10m
          - fuzz FUZZTIME=1m
          - vulncheck
          - rehearsal
          - upgrade-test
          - integration ONLY=clients-newest
          - integration ONLY=code-server
          - integration ONLY=openfga
          - integration ONLY=row-filters
          - integration ONLY=sdk-v1
          - integration ONLY=trial
          - integration ONLY=zed
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@v5
        with:
          node-version: 22
      - run: apt-get update && apt-get install -y --no-install-recommends e2fsprogs iproute2 mount
      - if: startsWith(matrix.target, 'sim ') || endsWith(matrix.target, 'trial') || matrix.target == 'rehearsal' || matrix.target == 'upgrade-test'
        run: apt-get install -y --no-install-recommends haproxy pgbouncer postgresql procps
      - if: endsWith(matrix.target, 'row-filters') || endsWith(matrix.target, 'clients-newest')
        run: >-
          apt-get install -y --no-install-recommends mariadb-server-core postgresql procps
          python3-aiohttp python3-django python3-pip python3-psycopg2 python3-pymysql python3-sqlalchemy python3-urllib3
      - if: endsWith(matrix.target, 'code-server')
        run: apt-get install -y --no-install-recommends chromium
      - if: endsWith(matrix.target, 'clients-newest') || endsWith(matrix.target, 'code-server')
        uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: make ${{ matrix.target }}
      # The fuzzer saves an input that fails in the package's test data.
      - if: failure() && startsWith(matrix.target, 'fuzz')
        uses: actions/upload-artifact@v6
        with:
          name: fuzz-inputs
          path: "**/testdata/fuzz/"
