# Everything a contributor runs. Needs Go and make; tools are built from
# tools/go.mod into bin/tools.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help

GO       ?= go
GOFMT     = $(shell $(GO) env GOROOT)/bin/gofmt
FUZZTIME ?= 20s
TIME     ?= 10m
SEED     ?=
BENCH    ?= .
TOOLS    := bin/tools
MODULES  := $(shell find * -mindepth 1 -name go.mod -not -path 'bin/*' -not -path 'tools/*' -not -path '*/node_modules/*' -exec dirname {} \;)
SIM      := Oracle|History|Crash|Sim
RACY     := ./store ./graph ./check ./cluster ./internal/authz ./internal/api/native ./internal/api/guard ./client
# Tests without goroutines that take long under the race detector.
NOT_RACY := Rows_OfAnySize|Store_AgreesWithModel|SharedUnionsStaySmall|DepthAgreesWithCheck|Roles_AgreeWith|StepsAreBounded|CountSkippedVersions|BytesPerTuple|RevisionsOfAnySize|AreTheSameEverywhere|OrderDependsOnlyOnTheView|PagesAddUp|AgreeWithTheModel|AgreesWithTheScan|AgreeWithTheTuples|ReplaceRefuses

.PHONY: help
help: ## List the targets
	@grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sort | awk -F ':.*## ' '{printf "  %-13s %s\n", $$1, $$2}'

.PHONY: build
build: ## Build bin/pemba (static)
	CGO_ENABLED=0 $(GO) build -trimpath -ldflags '-s -w' -o bin/pemba ./cmd/pemba

# These are the same in every clone of a commit, also in a shallow one. Sources without git have the time 0 and no commit.
SOURCE_DATE_EPOCH ?= $(shell git log -1 --format=%ct 2>/dev/null || echo 0)
COMMIT    ?= $(shell git describe --always --abbrev=40 --exclude '*' --dirty=+ 2>/dev/null)
# The commit's tag, or else a prerelease of the chart's version.
VERSION   ?= $(shell git describe --tags --exact-match --match 'v*' 2>/dev/null || echo $$(sed -n 's/^appVersion: //p' deploy/helm/pemba/Chart.yaml)-dev.$(SOURCE_DATE_EPOCH))
PLATFORMS ?= linux/amd64 linux/arm64 darwin/amd64 darwin/arm64

.PHONY: release
release: $(TOOLS)/release ## Write archives, packages, an image, the chart, an SBOM and checksums to dist/ (VERSION=, PLATFORMS=)
	rm -rf dist
	$< -version '$(VERSION)' -commit '$(COMMIT)' -platforms '$(PLATFORMS)' -time '$(SOURCE_DATE_EPOCH)' -out dist

.PHONY: deploy-test
deploy-test: $(TOOLS)/release ## Test the packages, the image, the compose file, the chart, config init and the workflows (needs root; see docs/getting-started/install.md)
	deploy/test/run.sh $<

.PHONY: vulncheck
vulncheck: $(TOOLS)/govulncheck ## Fail if pemba calls code with a known vulnerability, or if the database is unreachable (VULNDB= names a mirror)
	@# govulncheck takes an empty directory for a database without vulnerabilities.
	@$(if $(filter file://%,$(VULNDB)),[ -n "$$(find '$(VULNDB:file://%=%)/' -name '*.json' -print -quit)" ] || { echo "$(VULNDB) holds no vulnerability database" >&2; exit 1; })
	$< $(if $(VULNDB),-db '$(VULNDB)') ./...

# With -vet=off, go test does not repeat what go vet has done. The default limit of 10 minutes is too low for a slow or busy machine.
GOTEST := test -vet=off -timeout 30m

.PHONY: test
test: lint ## Lint, then run the tests that need only Go
	$(GO) $(GOTEST) ./...

# Tests of the main module that run other programs have the build tag "external".
.PHONY: ci
ci: vet-modules peerstest sdktest awstest nodetest tlstest signintest alerttest proxytest console-check browsertest race ## Run what "make test" leaves out; .ci/run installs the programs that it needs

.PHONY: vet-modules
vet-modules: ## Run go vet on the other modules, and on files with build tags
	$(GO) vet -tags external ./...
	$(GO) vet -tags faults ./store ./cluster ./internal/system/faulty
	for module in $(MODULES); do $(GO) -C $$module vet ./...; done

.PHONY: tidy
tidy: ## Update go.mod and go.sum of every module, after a dependency has changed
	for module in . $(MODULES) tools/release; do $(GO) -C $$module mod tidy; done

.PHONY: peerstest
peerstest: ## Test bench/peers, the comparison with other servers
	$(GO) -C bench/peers $(GOTEST) ./...

# Built with the flags of the tests: each other combination of CGO_ENABLED, -trimpath and -race compiles the dependencies again.
.PHONY: bin/plain/pemba
bin/plain/pemba:
	$(GO) build -o $@ ./cmd/pemba

WITH_PEMBA := PEMBA_BINARY=$(CURDIR)/bin/plain/pemba

.PHONY: sdktest
sdktest: bin/plain/pemba ## Drive pemba and examples/instancegroups with the Go SDKs of the cloud vendor and of AWS
	$(WITH_PEMBA) $(GO) -C internal/api/iam/sdktest $(GOTEST) -count=1 ./...
	$(WITH_PEMBA) $(GO) -C examples/instancegroups $(GOTEST) -count=1 ./...

.PHONY: awstest
awstest: bin/plain/pemba ## Upload to a service that uses client/sigv4 with the AWS CLI and boto3 (Debian's packages awscli and python3-boto3)
	$(WITH_PEMBA) $(GO) -C internal/api/iam/sdktest $(GOTEST) -count=1 -tags external -run '^TestUploads' .

.PHONY: sdktest-v1
sdktest-v1: bin/plain/pemba ## Like sdktest, also with version 1 of the vendor's SDK, which takes minutes to compile
	$(WITH_PEMBA) $(GO) -C internal/api/iam/sdktest test -count=1 -tags sdkv1 ./...

.PHONY: nodetest
nodetest: $(TOOLS)/nodetest/node_modules examples/sharing/node_modules ## Call pemba with Connect's and SpiceDB's npm packages, and run examples/sharing (needs node, npm and python3)
	npm --prefix examples/sharing --silent run build
	NODE_MODULES=$(CURDIR)/$< $(GO) $(GOTEST) -count=1 -tags external ./internal/testing/nodetest

.PHONY: openfgatest
openfgatest: $(TOOLS)/fga $(TOOLS)/openfga $(TOOLS)/openfgatest/node_modules ## Drive pemba with fga and OpenFGA's npm packages, and compare it with OpenFGA (needs node and npm; slow to compile)
	FGA_BINARY=$(CURDIR)/$(TOOLS)/fga OPENFGA_BINARY=$(CURDIR)/$(TOOLS)/openfga NODE_MODULES=$(CURDIR)/$(TOOLS)/openfgatest/node_modules PEMBA_SEED=$(SEED) \
		$(GO) $(GOTEST) -count=1 -tags external -run 'CLI|NodePackages|Compare' ./internal/testing/openfgatest

ZED ?= $(TOOLS)/zed

.PHONY: zedtest
zedtest: $(ZED) ## Drive pemba with SpiceDB's command zed, which takes minutes to compile (ZED= names an existing one)
	ZED_BINARY=$(abspath $(ZED)) $(GO) $(GOTEST) -count=1 -tags external -run Zed ./internal/testing/spicedbtest

.PHONY: tlstest
tlstest: ## Ask a cluster from "pemba config init" with curl, Python and Node.js
	$(GO) $(GOTEST) -count=1 -tags external -run ConfigInit ./cmd/pemba

.PHONY: signintest
signintest: $(TOOLS)/signintest/node_modules ## Sign in to the IAM with the npm package oidc-provider (needs node and npm)
	NODE_MODULES=$(CURDIR)/$< $(GO) $(GOTEST) -count=1 -tags external -run OIDCProvider ./cmd/pemba

CONSOLE := internal/api/console
NPM     := npm --prefix $(CONSOLE)/web --silent

.PHONY: console
console: $(CONSOLE)/web/node_modules ## Build the web console into internal/api/console/static, after a change of its sources or of proto/ (needs npm)
	$(NPM) run generate
	$(NPM) run build

.PHONY: console-check
console-check: $(CONSOLE)/web/node_modules ## Check the console's types and format, and that the committed bundle is what its sources give
	$(NPM) run generate
	$(NPM) run check
	$(NPM) run build -- --outDir $(CURDIR)/bin/console
	@diff -rq bin/console $(CONSOLE)/static || { echo "the bundle of the console is out of date: run 'make console'"; exit 1; }

.PHONY: browsertest
browsertest: bin/plain/pemba $(CONSOLE)/web/node_modules ## Drive the web console with headless Chromium (CHROMIUM= names another browser, TESTS= narrows by file; needs npm)
	$(WITH_PEMBA) $(NPM) test -- $(TESTS)

.PHONY: screenshots
screenshots: ## Save screenshots of every page of the console in bin/screenshots, and renew those of the README
	SCREENSHOTS=$(CURDIR)/bin/screenshots $(MAKE) browsertest
	cp bin/screenshots/ask-allowed-light.png docs/images/console-ask.png
	cp bin/screenshots/schema-dark.png docs/images/console-schema.png

.PHONY: proxytest
proxytest: bin/plain/pemba ## Run pemba behind nginx and HAProxy, configured as in docs/operations/proxies.md
	PATH=$$PATH:/usr/sbin $(WITH_PEMBA) $(GO) $(GOTEST) -count=1 -tags external ./internal/testing/proxytest

.PHONY: alerttest
alerttest: ## Test the alert rules (needs promtool, from Debian's package prometheus)
	promtool check rules deploy/prometheus/pemba.rules.yml
	promtool test rules deploy/prometheus/pemba.test.yml

.PHONY: race
race: ## Run the tests of the concurrent packages under the race detector (needs a C compiler)
	CGO_ENABLED=1 $(GO) $(GOTEST) -race -short -skip '$(NOT_RACY)' $(RACY)

.PHONY: race-all
race-all: ## Run all tests under the race detector
	CGO_ENABLED=1 $(GO) $(GOTEST) -race ./...

.PHONY: lint
lint: $(TOOLS)/staticcheck ## Check gofmt, go vet and staticcheck
	@files=$$($(GOFMT) -l .); \
	if [ -n "$$files" ]; then echo "run 'make fmt' on:"; echo "$$files"; exit 1; fi
	$(GO) vet ./...
	$(TOOLS)/staticcheck ./...

.PHONY: fuzz
fuzz: ## Fuzz each target for FUZZTIME (default 20s); FUZZ= narrows by name
	@grep -rHoE --include='*_test.go' '^func Fuzz[A-Za-z0-9_]*$(FUZZ)[A-Za-z0-9_]*' . | sort -u | \
	while IFS=: read -r file decl; do \
		echo "== $${file%/*} $${decl#func }"; \
		$(GO) test -run '^$$' -fuzz "^$${decl#func }\$$" -fuzztime $(FUZZTIME) "$${file%/*}" </dev/null; \
	done

.PHONY: sim
sim: ## Run oracle, histories and crashes for TIME minutes (default 10m), equally shared; SEED= repeats a run
	@tests=$$($(GO) test -list '$(SIM)' ./... | grep -c '^Test'); each=$$(( $(TIME:m=) * 60 / tests ))s; \
	echo "$$tests tests, $$each each"; \
	PEMBA_SIM=$$each PEMBA_SEED=$(SEED) $(GO) test -p 1 -count=1 -timeout 0 -run '$(SIM)' -v ./...

.PHONY: upgrade-test
upgrade-test: ## Upgrade a cluster of an earlier version under load, hold the feature level, go back, and upgrade it again (FROM=COMMIT)
	@if [ -z "$(FROM)" ]; then echo "usage: make upgrade-test FROM=COMMIT"; exit 2; fi
	rm -rf bin/from && mkdir -p bin/from && git archive $(FROM) | tar -x -C bin/from
	CGO_ENABLED=0 $(GO) -C bin/from build -tags faults -o ../pemba-from ./cmd/pemba
	rm -rf bin/from
	PEMBA_FROM=$(CURDIR)/bin/pemba-from $(GO) test -count=1 -v -timeout 30m -run '^TestUpgrade$$' ./internal/testing/histories

.PHONY: proto
proto: $(TOOLS)/buf $(TOOLS)/protoc-gen-go $(TOOLS)/protoc-gen-go-grpc $(TOOLS)/protoc-gen-go-vtproto $(TOOLS)/protoc-gen-openapiv2 ## Format, lint and generate proto/ and internal/api/native/openapi.json
	$(TOOLS)/buf format -w
	$(TOOLS)/buf lint
	$(TOOLS)/buf generate
	$(TOOLS)/buf generate --template buf.gen.codec.yaml
	$(TOOLS)/buf generate --template buf.gen.openapi.yaml
	$(TOOLS)/buf generate --template buf.gen.openapi-iam.yaml
	$(GO) run ./internal/openapi bin/openapi.swagger.json bin/openapi-iam.swagger.json internal/api/native/openapi.json

.PHONY: docs
docs: ## Generate the references of the API, errors, commands, settings and metrics
	$(GO) $(GOTEST) ./cmd/pemba -run '^TestReference' -write-docs

.PHONY: bench
bench: build ## Run the hot-path benchmarks (BENCH= narrows), then check beside echo, cache off and on; results in bench-*
	$(GO) test -run '^$$' -bench '$(BENCH)' -benchmem ./... | tee bench-go.out
	bin/pemba bench --spawn --rounds 10 --cache-size 0 --out bench-cache-off.json
	bin/pemba bench --spawn --rounds 10 --out bench-cache-on.json

.PHONY: bench-compare
bench-compare: ## Compare allocations, reads and instructions with those of a commit (REF=, default HEAD); fail if they have grown
	$(GO) run ./bench/compare -ref $(or $(REF),HEAD)

SETTING  ?= full
PEERS    := PATH="$$PATH:$(CURDIR)/$(TOOLS)/postgres/bin" bin/peers --spawn bin/pemba
VERSUS   := --setting $(SETTING) --openfga-binary $(TOOLS)/openfga

.PHONY: bin/peers
bin/peers:
	$(GO) -C bench/peers build -o ../../$@ .

# The machine's PostgreSQL, or else one from conda-forge.
.PHONY: postgres
postgres:
	@command -v pg_ctl >/dev/null || ls /usr/lib/postgresql/*/bin/pg_ctl >/dev/null 2>&1 || test -x $(TOOLS)/postgres/bin/pg_ctl || \
		micromamba create -y -p $(CURDIR)/$(TOOLS)/postgres -c conda-forge postgresql=15 || { echo "install PostgreSQL or micromamba"; exit 1; }

.PHONY: bench-peers
bench-peers: build bin/peers $(if $(ARGS),,$(TOOLS)/openfga postgres) ## Install and start OpenFGA and PostgreSQL, and compare (SETTING=full or short); or compare servers that run already (ARGS="--spicedb HOST:PORT --token T --html peers.html"), or an API of pemba with its own (ARGS="--adapter spicedb")
	$(PEERS) $(or $(ARGS),$(VERSUS))

.PHONY: bench-search
bench-search: ## Measure client.Search with 1,000,000 rows in PostgreSQL, which must be installed (minutes)
	$(GO) -C bench/search run .

.PHONY: bench-results
bench-results: build bin/peers $(TOOLS)/openfga postgres ## Measure on a quiet machine, and write bench/results/latest.md, docs/scale.md and the README's chart (SETTING=full or short)
	$(PEERS) $(VERSUS) --publish

.PHONY: cover
cover: ## Write cover.html and print the total coverage
	$(GO) test -coverpkg=./... -coverprofile=cover.out ./...
	$(GO) tool cover -html=cover.out -o cover.html
	$(GO) tool cover -func=cover.out | tail -n 1

.PHONY: fmt
fmt: $(TOOLS)/buf ## Format Go and proto files
	$(GOFMT) -w .
	$(TOOLS)/buf format -w

.PHONY: demo
demo: build ## Load 100,000 tuples, ask, kill -9 the node during writes, measure (under 2 minutes)
	examples/demo.sh bin/pemba

.PHONY: run
run: build ## Start a durable node with an example, and show an answer
	examples/run.sh bin/pemba

.PHONY: iam
iam: build ## Show the IAM: accounts, roles, tokens, and what is refused (seconds)
	examples/iam.sh bin/pemba

.PHONY: cluster
cluster: build ## Start a cluster of three nodes on this machine
	examples/cluster.sh bin/pemba

.PHONY: clean
clean: ## Remove what the targets make
	rm -rf bin dist examples/sharing/{node_modules,dist} $(CONSOLE)/web/node_modules cover.out cover.html bench-go.out bench-cache-off.json bench-cache-on.json

# Tools are rebuilt when their pins change. The generators of messages have the versions
# in the product's go.mod, so that generated code and libraries always agree.
$(TOOLS)/staticcheck: tools/go.mod tools/go.sum
	$(GO) -C tools build -o ../$@ honnef.co/go/tools/cmd/staticcheck

$(TOOLS)/release: $(wildcard tools/release/*)
	CGO_ENABLED=0 $(GO) -C tools/release build -o ../../$@ .

$(TOOLS)/govulncheck: tools/release/go.mod tools/release/go.sum
	CGO_ENABLED=0 $(GO) -C tools/release build -o ../../$@ golang.org/x/vuln/cmd/govulncheck

$(TOOLS)/zed:
	GOBIN=$(CURDIR)/$(@D) $(GO) install github.com/authzed/zed/cmd/zed@v1.2.1

$(TOOLS)/buf: tools/go.mod tools/go.sum
	$(GO) -C tools build -o ../$@ github.com/bufbuild/buf/cmd/buf

$(TOOLS)/protoc-gen-go-grpc: tools/go.mod tools/go.sum
	$(GO) -C tools build -o ../$@ google.golang.org/grpc/cmd/protoc-gen-go-grpc

$(TOOLS)/protoc-gen-openapiv2: tools/go.mod tools/go.sum
	$(GO) -C tools build -o ../$@ github.com/grpc-ecosystem/grpc-gateway/v2/protoc-gen-openapiv2

$(TOOLS)/protoc-gen-go-vtproto: go.mod go.sum
	$(GO) build -o $@ github.com/planetscale/vtprotobuf/cmd/protoc-gen-go-vtproto

$(TOOLS)/protoc-gen-go: go.mod go.sum
	$(GO) build -o $@ google.golang.org/protobuf/cmd/protoc-gen-go

$(TOOLS)/fga:
	GOBIN=$(CURDIR)/$(TOOLS) $(GO) install github.com/openfga/cli/cmd/fga@v0.7.8

$(TOOLS)/openfga:
	GOBIN=$(CURDIR)/$(TOOLS) $(GO) install github.com/openfga/openfga/cmd/openfga@v1.22.1

# The lock files have the versions and hashes of the npm packages.
$(CONSOLE)/web/node_modules examples/sharing/node_modules: %/node_modules: %/package.json %/package-lock.json
	npm ci --prefix $(@D) --ignore-scripts --no-audit --no-fund
	touch $@

$(TOOLS)/nodetest/node_modules: internal/testing/nodetest/package.json internal/testing/nodetest/package-lock.json
$(TOOLS)/openfgatest/node_modules: internal/testing/openfgatest/package.json internal/testing/openfgatest/package-lock.json
$(TOOLS)/signintest/node_modules: cmd/pemba/testdata/oidcprovider/package.json cmd/pemba/testdata/oidcprovider/package-lock.json
$(TOOLS)/nodetest/node_modules $(TOOLS)/openfgatest/node_modules $(TOOLS)/signintest/node_modules:
	mkdir -p $(@D) && cp $^ $(@D)
	npm ci --prefix $(@D) --ignore-scripts --no-audit --no-fund
	touch $@
