package lint

import (
	"slices"
	"strings"
	"testing"
)

// A row assigns a directory to a layer of the architecture, and lists the packages of this module that its
// non-test code may import. Higher layers build on lower ones.
type row struct {
	dir   string // the row also covers all subdirectories
	layer int
	may   []string
}

// everything lets a row import any package in its own layer or a lower one.
const everything = "*"

// plan lists the allowed imports of every package. A package follows the first row that covers its
// directory.
var plan = []row{
	{"cmd/pemba/internal/cli", 9, []string{everything}},
	{"cmd/pemba/internal/migrate", 9, []string{"client", "authz", "internal/system", "proto", "schema", "store", "tuple"}},
	{"cmd/pemba/internal/trial", 9, []string{"audit", "bench", "client", "tuple"}},
	{"cmd/pemba/internal/clusterconfig", 9, []string{"server", "cluster", "internal/system"}},
	{"cmd/pemba/internal/lsp", 9, []string{"graph/validationfile", "schema"}},
	{"cmd/pemba/internal/dbcheck", 9, []string{"pglog", "store", "internal/pgconnect"}},
	{"cmd/pemba/internal/forwardauth", 9, []string{"client", "iam/oidc", "internal/telemetry", "tuple"}},
	{"cmd/pemba/internal/datacmd", 9, []string{everything, "cmd/pemba/internal/cli", "cmd/pemba/internal/migrate"}},
	{"cmd/pemba/internal/synccmd", 9, []string{everything, "cmd/pemba/internal/cli"}},
	{"cmd/pemba/internal/querycmd", 9, []string{everything, "cmd/pemba/internal/cli"}},
	{"cmd/pemba/internal/schemacmd", 9, []string{everything, "cmd/pemba/internal/cli", "cmd/pemba/internal/lsp"}},
	{"cmd/pemba/internal/opscmd", 9, []string{
		everything, "cmd/pemba/internal/cli", "cmd/pemba/internal/clusterconfig", "cmd/pemba/internal/dbcheck", "cmd/pemba/internal/forwardauth",
	}},
	{"cmd/pemba/internal/iamcmd", 9, []string{everything, "cmd/pemba/internal/cli"}},
	{"cmd/pemba/internal/benchcmd", 9, []string{everything, "cmd/pemba/internal/cli", "cmd/pemba/internal/trial"}},
	{"cmd", 9, []string{everything}},
	{"bench/workload", 9, []string{"examples", "schema", "tuple"}},
	{"bench", 9, []string{everything, "graph/oracle"}}, // benchmarks verify their results with the oracle
	{"examples", 9, []string{everything}},
	{"deploy/test", testLayer, []string{"proto"}},
	{"dbsync", 9, []string{"client", "graph", "proto/consistencytoken", "internal/pgconnect", "internal/system", "schema", "store", "tuple"}},
	{"server/pembatest", testLayer, []string{everything}}, // runs a whole server inside an application's tests
	{"server/restore", 6, []string{"iam", "cluster", "store"}},
	{"server", 8, []string{everything}},
	{"api/guard", 6, []string{"store", "audit", "authz", "proto", "schema", "commitlog/clock", "internal/telemetry", "internal/system", "internal/work"}},
	{"api/spicedb", 7, []string{"authz", "tuple", "proto", "schema", "api/guard", "internal/work"}},
	{"api/openfga", 7, []string{"authz", "tuple", "proto", "schema", "api/guard", "internal/system/pace"}},
	// AuthZEN reports errors in the same way as OpenFGA.
	{"api/authzen", 7, []string{"authz", "tuple", "api/guard", "api/openfga"}},
	// This API serves other nodes, not clients.
	{"api/node", 7, []string{"audit", "commitlog", "cluster", "store", "proto"}},
	{"api/console", 7, []string{"authz", "graph/validationfile", "api/guard", "iam/oidc", "internal/work"}},
	{"authz/internal/cursor", 4, nil},
	{"authz/rowfilterpb", 5, []string{"authz", "graph", "proto"}},
	{"api/openapi", 7, []string{"proto"}},
	{"api", 7, []string{
		"audit", "authz", "store/backup", "iam", "tuple", "proto", "internal/telemetry", "api/guard", "cluster/member", "commitlog", "internal/work",
		"authz/rowfilterpb",
	}},
	{"iam/iamclient", 9, []string{"client", "proto", "tuple", "iam/credential", "replica"}},
	{"iam/iamfile", 5, []string{"iam"}},
	{"iam/oidc", 5, []string{"internal/system", "internal/work"}},
	{"iam", 5, []string{"commitlog", "audit", "authz", "tuple", "internal/work"}},
	// authz must not import cluster or store/backup, so that services that embed a replica link neither
	// Raft nor an S3 client.
	{"authz", 4, []string{
		"commitlog", "audit", "check", "graph", "schema", "store", "tuple", "proto/consistencytoken",
		"internal/system/pace", "internal/system/stripe", "internal/system/throttle", "internal/work",
	}},
	{"check", 3, []string{"graph", "schema", "store", "tuple", "internal/system/stripe"}},
	{"pglog", 3, []string{"commitlog", "store", "tuple", "audit", "internal/pgconnect", "internal/system", "internal/telemetry", "internal/work"}},
	{"cluster/member", 3, []string{"commitlog", "store"}},
	{"cluster", 3, []string{"commitlog", "store", "tuple", "audit", "internal/system", "internal/work"}},
	{"graph/validationfile", 3, []string{"graph", "schema", "store", "tuple", "internal/system"}},
	{"commitlog", 2, []string{"audit", "store", "tuple", "internal/work"}},
	{"audit/decisionlog", 2, []string{"tuple", "internal/system", "internal/work"}},
	{"audit", 2, []string{"store", "tuple", "internal/system", "internal/work"}},
	{"graph/oracle", testLayer, []string{everything}},
	{"graph/impact", 2, []string{"graph", "schema", "store", "tuple"}},
	{"graph/constraint", 2, []string{"graph", "schema", "store", "tuple"}},
	{"graph/predicate", 2, nil},
	{"graph/render", 2, []string{"graph", "tuple"}},
	{"graph/reason", 2, []string{"graph", "schema", "store", "tuple"}},
	{"graph/review", 2, []string{"graph", "schema", "store", "tuple", "internal/system/pace"}},
	{"graph", 2, []string{"schema", "store", "tuple", "internal/system/pace", "internal/system/prefetch"}},
	{"schema/syncquery", 1, []string{"schema", "tuple"}},
	{"schema/generate", 1, []string{"schema"}},
	{"schema/openfga", 1, []string{"schema", "tuple", "internal/system/pace"}},
	{"schema", 1, []string{"tuple", "internal/system/pace"}},
	{"store/backup", 1, []string{"store", "internal/system"}},
	{"store", 1, []string{"tuple", "internal/system/pace", "internal/system/prefetch", "internal/work"}},
	{"tuple", 0, nil},
	{"client/bulk", 8, []string{"client", "proto", "tuple"}},
	{"client/syncclient", 8, []string{"client", "proto", "tuple"}},
	{"replica/follower", 8, []string{"authz", "client", "commitlog", "store", "tuple", "proto/consistencytoken", "internal/work"}},
	{"replica", 9, []string{"authz/rowfilterpb", "authz", "check", "client", "commitlog", "store", "tuple", "audit/decisionlog", "internal/system/stripe"}},
	{"client/failover", 8, []string{"proto"}},
	{"client/sigv4", 1, []string{"proto"}}, // The tests of api/iam verify uploads with it.
	// The client is in layer 8, so that not even the tests of layers 0 to 7 import it.
	{"client", 8, []string{"proto", "tuple"}},
	{"internal/clienttls", 1, []string{"internal/system"}},
	{"internal/pgconnect", 1, []string{"internal/system"}},
	{"proto/tuplepb", 0, []string{"proto", "tuple"}},
	{"proto/apierr", 0, nil},
	{"proto/consistencytoken", 0, nil},
	{"proto", 0, nil},
	{"internal/numfmt", 0, nil},
	{"internal/scc", 0, nil},
	{"internal/unixnano", 0, []string{"tuple"}},
	{"internal/wait", 0, nil},
	{"internal/work", 0, nil},
	{"internal/tenantname", 0, nil},
	{"internal/telemetry", 0, nil},
	{"internal/system", 0, nil},
	{"test", testLayer, []string{everything}},
}

// common lists the packages that every package may import.
var common = []string{"internal/numfmt", "internal/scc", "internal/system/faulty", "internal/tenantname", "internal/unixnano", "internal/wait", "proto/apierr"}

// testLayer is the layer of test helpers. The tests of every package may import them.
const testLayer = 10

// wholeNodeTests lists the packages whose external tests may start a complete server. They need one to test
// keys, tenants and the audit trail through a third-party protocol.
var wholeNodeTests = []string{"api/openfga", "api/authzen"}

// wire lists the packages that may import gRPC and protobuf.
var wire = []string{
	"api", "client", "iam/iamclient", "replica", "cmd", "bench", "proto", "server", "internal/clienttls", "internal/telemetry", "test",
	"schema/openfga", "graph/validationfile", // they read OpenFGA's models, which are protobuf messages
	"authz/rowfilterpb", // shared by the native API and by replicas, which must not link an API adapter
	"examples/outbox",   // its test delays and loses calls
	"examples/sharing",  // the Go client has no wrapper for reviews
	"deploy/test/load",  // sends requests without the retries of the Go client
}

// A libraryRule lists the directories that may import a third-party library. It also applies to tests.
type libraryRule struct {
	// library is an import path. The rule also covers all packages below it.
	library string
	// dirs are the allowed directories. If dirs is nil, only tests and their helpers may use the library.
	dirs []string
}

// libraryRules lists every third-party library that the module uses. A commit that adds a library must say
// why it is needed.
var libraryRules = []libraryRule{
	{"github.com/hashicorp/raft", []string{"cluster", "test/testcluster", "test/compatibility"}},
	{"github.com/hashicorp/raft-boltdb", []string{"cluster", "test/compatibility"}},
	{"github.com/hashicorp/go-hclog", []string{"cluster"}},
	{"go.etcd.io/bbolt", []string{"cluster"}},
	{"github.com/go-jose/go-jose", []string{"iam/oidc"}}, // verifies OpenID Connect ID tokens
	{"golang.org/x/oauth2", []string{"cmd", "iam/oidc"}}, // signs users in at an identity provider
	{"github.com/golang-jwt/jwt", []string{"iam"}},       // signs and verifies the JWTs of service accounts
	// Yandex Cloud's API.
	{"github.com/yandex-cloud/go-genproto", []string{"api/iam", "iam/iamclient", "cmd", "test"}},
	{"go.lsp.dev", []string{"cmd/pemba/internal/lsp"}}, // the messages and the framing of the Language Server Protocol
	{"cel.dev/cel-go", []string{"schema"}},
	{"github.com/dgraph-io/ristretto", []string{"check"}},
	{"connectrpc.com/vanguard", []string{"api/guard"}},              // serves gRPC services as REST and JSON
	{"connectrpc.com/connect", []string{"api/guard", "api/native"}}, // writes errors in the client's protocol
	{"github.com/rs/cors", []string{"api/guard"}},                   // answers the CORS preflight requests of browsers
	{"github.com/grpc-ecosystem/grpc-gateway", []string{"api"}},     // runs the HTTP gateways of the compatible APIs
	// The definitions of SpiceDB's API, and its client.
	{"github.com/authzed/authzed-go", []string{"api/spicedb", "cmd/pemba/internal/migrate", "cmd", "bench", "test"}},
	{"github.com/getkin/kin-openapi", nil}, // generates and tests the OpenAPI description
	{"google.golang.org/grpc", wire},
	{"github.com/openfga/language", []string{"cmd", "graph/validationfile", "test/openfgatest"}}, // OpenFGA's modeling language
	{"github.com/openfga/api/proto", wire},                                                       // OpenFGA's API definitions
	{"google.golang.org/protobuf", wire},
	{"google.golang.org/genproto", wire},
	{"github.com/planetscale/vtprotobuf", []string{"proto"}}, // encodes checks faster than the protobuf library
	// An embedded server takes a TracerProvider.
	{"go.opentelemetry.io/otel/trace", []string{"internal/telemetry", "server"}},
	// OpenTelemetry's SDK logs through this interface, and its default logger prints secrets.
	{"github.com/go-logr/logr", []string{"internal/telemetry/otlp"}},
	{"go.opentelemetry.io/otel", []string{"internal/telemetry"}},
	{"github.com/prometheus/client_golang", []string{"server", "cmd/pemba/internal/cli", "cmd/pemba/internal/synccmd", "cmd/pemba/internal/forwardauth"}},
	{"github.com/prometheus/common", []string{"server"}},               // writes metrics as text
	{"github.com/prometheus/procfs", []string{"internal/system/proc"}}, // parses /proc
	{"github.com/google/uuid", []string{"cluster", "authz", "graph/validationfile", "cmd", "bench", "test"}},
	{"github.com/oklog/ulid", []string{"authz", "cmd/pemba/internal/migrate"}}, // generates the IDs of OpenFGA stores and models
	{"github.com/KimMachineGun/automemlimit", []string{"internal/system/gc"}},  // reads the memory limit of a container
	{"github.com/klauspost/compress", []string{"audit", "store"}},              // provides zstd, which is much faster than gzip
	{"filippo.io/age", []string{"store/backup", "test"}},                       // encrypts backups in a standard format
	{"github.com/minio/minio-go", []string{"store/backup", "api/iam"}},         // stores backups in S3, and signs S3 requests in tests
	{"github.com/spf13/cobra", []string{"cmd"}},
	{"github.com/spf13/pflag", []string{"cmd"}},
	{"github.com/fatih/color", []string{"cmd/pemba/internal/cli"}}, // writes colors; Raft's logger needs it anyway
	{"golang.org/x/term", []string{"cmd/pemba/internal/cli"}},      // finds terminals and their widths
	// Forward authentication detects paths that differ only in Unicode normalization.
	{"golang.org/x/text/unicode/norm", []string{"cmd/pemba/internal/forwardauth"}},
	{"golang.org/x/text", []string{"cmd/pemba/internal/cli"}}, // knows which characters are wide
	{"go.yaml.in/yaml", []string{
		"cmd", "bench", "cmd/pemba/internal/clusterconfig", "dbsync", "graph/validationfile", "iam/iamfile", "test",
	}},
	{"github.com/HdrHistogram/hdrhistogram-go", []string{"bench", "cmd"}},
	// A sync follows PostgreSQL with this driver.
	{"github.com/jackc/pgx", []string{"internal/pgconnect", "pglog", "dbsync", "test", "examples"}},
	{"golang.org/x/mod/semver", []string{"authz"}},
	{"golang.org/x/mod", nil},                           // packs the modules for a release, and reads go.mod in its test
	{"golang.org/x/net", []string{"api/guard", "test"}}, // decodes HTTP/2 frames, as it does for gRPC
	{"golang.org/x/sys", []string{"cluster", "cmd", "store", "bench", "internal/system/gc", "test"}},

	{"github.com/openfga/go-sdk", nil},
	{"pgregory.net/rapid", nil},
	{"github.com/google/go-cmp", nil},
	{"github.com/cockroachdb/datadriven", nil},
	{"github.com/rogpeppe/go-internal", nil},
	{"github.com/anishathalye/porcupine", nil},
	{"github.com/johannesboyne/gofakes3", nil},
}

func TestImports_FollowTheLayers(t *testing.T) {
	for _, f := range goFiles(t) {
		from, ok := rowOf(f.dir)
		if !ok {
			t.Errorf("%s: package %s has no row in the table of layers", f.path, f.dir)
			continue
		}
		for _, path := range f.imports() {
			dir, isInModule := strings.CutPrefix(path, module+"/")
			if isInModule && !mayImport(f, from, dir) {
				t.Errorf("%s: %s may not import %s", f.path, f.dir, dir)
			}
		}
	}
}

func TestImports_UseLibrariesOnlyWhereAllowed(t *testing.T) {
	for _, f := range goFiles(t) {
		for _, path := range f.imports() {
			first, _, _ := strings.Cut(path, "/")
			if !strings.Contains(first, ".") || strings.HasPrefix(path, module+"/") {
				continue
			}
			i := slices.IndexFunc(libraryRules, func(h libraryRule) bool { return isOrBelow(path, h.library) })
			switch {
			case i < 0:
				t.Errorf("%s: %s is not in libraryRules; list it with a reason", f.path, path)
			case libraryRules[i].dirs == nil && !f.test && !within(f.dir, []string{"test", "api/openapi"}):
				t.Errorf("%s: %s is for tests only", f.path, path)
			case f.test && within(f.dir, []string{"cmd", "server"}):
				// Tests of a whole node may use any listed library, because they inject faults everywhere.
			case libraryRules[i].dirs != nil && !within(f.dir, libraryRules[i].dirs):
				t.Errorf("%s: %s is allowed only in %s", f.path, path, strings.Join(libraryRules[i].dirs, ", "))
			}
		}
	}
}

// mayImport reports whether the file f may import the package in dir. from is the row that covers f. Tests
// may also import the test helpers and any package in a lower layer. The tests of the packages in
// wholeNodeTests may also import package server and each other.
func mayImport(f goFile, from row, dir string) bool {
	if within(dir, []string{f.dir, from.dir}) || slices.Contains(common, dir) {
		return true
	}
	to, ok := rowOf(dir)
	if !ok {
		return false
	}
	if f.test && (to.layer < from.layer || to.layer == testLayer) {
		return true
	}
	if f.test && slices.Contains(wholeNodeTests, f.dir) && (dir == "server" || slices.Contains(wholeNodeTests, dir)) {
		return true
	}
	if slices.Contains(from.may, everything) && to.layer <= from.layer && !within(to.dir, []string{"cmd"}) {
		return true
	}
	// A directory can contain packages from higher layers, such as iam/iamclient. Listing the directory does
	// not allow importing them.
	return slices.Contains(from.may, dir) || (within(dir, from.may) && to.layer <= from.layer)
}

func rowOf(dir string) (row, bool) {
	i := slices.IndexFunc(plan, func(r row) bool { return within(dir, []string{r.dir}) })
	if i < 0 {
		return row{}, false
	}
	return plan[i], true
}

// isOrBelow reports whether path is library, one of its packages or one of its
// major versions.
func isOrBelow(path, library string) bool {
	return path == library || strings.HasPrefix(path, library+"/")
}

func TestMayImport_AppliesTheTable(t *testing.T) {
	for _, c := range []struct {
		dir, to string
		test    bool
		want    bool
	}{
		{"check", "graph", false, true},
		{"api/native", "iam/iamclient", false, false},
		{"check", "cluster", false, false},
		{"check", "cluster", true, false},
		{"graph", "authz", true, false},
		{"api/native", "proto/pemba/v1", false, true},
		{"api/native", "graph", false, false},
		{"api/native", "cluster", true, true},
		{"api/openfga", "schema", false, true},
		{"store", "test/suites/scenario", false, false},
		{"store", "test/suites/scenario", true, true},
		{"store", "internal/system/faulty", false, true},
		{"bench", "cmd/pemba", false, false},
		{"cmd/pemba/internal/datacmd", "cmd/pemba/internal/cli", false, true},
		{"cmd/pemba/internal/datacmd", "cmd/pemba/internal/opscmd", false, false},
		{"bench", "server", false, true},
		{"server", "api/native", false, true},
		{"server", "bench", true, false},
		{"api/native", "server", true, false},
		{"api/openfga", "server", true, true},
		{"api/openfga", "server", false, false},
		{"bench", "graph/oracle", false, true},
		{"bench", "test/suites/scenario", false, false},
	} {
		from, _ := rowOf(c.dir)
		if got := mayImport(goFile{dir: c.dir, test: c.test}, from, c.to); got != c.want {
			t.Errorf("may %s (test %v) import %s: got %v, want %v", c.dir, c.test, c.to, got, c.want)
		}
	}
}
