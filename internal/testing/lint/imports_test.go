package lint

import (
	"slices"
	"strings"
	"testing"
)

// A row says on which floor a package stands and which packages of the module
// its product code may import.
type row struct {
	dir   string // a directory, with everything below it
	floor int
	may   []string
}

// everything lets a row import any package on its floor or below.
const everything = "*"

// plan is the floor plan of the design. The first row that holds a directory
// counts.
var plan = []row{
	{"cmd/pemba/internal/cli", 9, []string{everything}},
	{"cmd/pemba/internal/datacmd", 9, []string{everything, "cmd/pemba/internal/cli"}},
	{"cmd/pemba/internal/querycmd", 9, []string{everything, "cmd/pemba/internal/cli"}},
	{"cmd/pemba/internal/schemacmd", 9, []string{everything, "cmd/pemba/internal/cli"}},
	{"cmd/pemba/internal/opscmd", 9, []string{everything, "cmd/pemba/internal/cli"}},
	{"cmd/pemba/internal/iamcmd", 9, []string{everything, "cmd/pemba/internal/cli"}},
	{"cmd/pemba/internal/benchcmd", 9, []string{everything, "cmd/pemba/internal/cli"}},
	{"cmd", 9, []string{everything}},
	{"bench", 9, []string{everything, "internal/oracle"}}, // the reference that answers are verified with
	{"examples", 9, []string{everything}},
	{"internal/migrate", 9, []string{
		"client", "internal/api/openfga/model", "internal/authz", "internal/backup", "internal/failover", "internal/system", "proto", "schema", "store", "tuple",
	}},
	{"internal/clusterconfig", 9, []string{"server", "cluster", "internal/system"}},
	{"server", 8, []string{everything}},
	{"internal/api/guard", 6, []string{"internal/audit", "internal/authz", "proto", "internal/telemetry", "internal/system"}},
	{"internal/api/spicedb", 7, []string{"internal/authz", "tuple", "proto", "schema", "internal/api/guard"}},
	{"internal/api/openfga", 7, []string{"internal/authz", "tuple", "proto", "schema", "internal/api/guard"}},
	{"internal/api/authzen", 7, []string{"internal/authz", "tuple", "internal/api/guard", "internal/api/openfga"}}, // it has the same errors
	{"internal/api/node", 7, []string{"internal/audit", "cluster", "cluster/member", "store", "proto"}},            // what members say to each other, not to clients
	{"internal/api/console", 7, []string{"internal/authz", "internal/validationfile", "internal/api/guard"}},
	{"internal/api", 7, []string{"internal/audit", "internal/authz", "internal/backup", "internal/iam", "tuple", "proto", "internal/telemetry", "internal/api/guard"}},
	{"internal/restore", 6, []string{"internal/iam", "internal/backup", "cluster", "store"}},
	{"internal/iam/iamfile", 5, []string{"internal/iam"}}, // for cmd
	{"internal/iam", 5, []string{"internal/audit", "internal/authz", "tuple", "internal/oidc"}},
	// Neither cluster nor backup: services with a replica contain no Raft and no S3 client.
	{"internal/authz", 4, []string{"internal/audit", "check", "graph", "cluster/member", "schema", "store", "tuple", "internal/consistencytoken", "internal/decisionlog", "internal/system/stripe", "internal/system/throttle"}},
	{"check", 3, []string{"graph", "schema", "store", "tuple", "internal/system/stripe"}},
	{"cluster/member", 3, []string{"store"}}, // what members of a cluster say about themselves
	{"cluster", 3, []string{"store", "tuple", "internal/audit", "internal/system"}},
	{"internal/validationfile", 3, []string{"graph", "schema", "store", "tuple"}},
	{"internal/audit", 2, []string{"store", "tuple", "internal/system"}},
	{"internal/backup", 2, []string{"store", "internal/system"}},
	{"graph/impact", 2, []string{"graph", "schema", "store", "tuple"}}, // who gains and loses access by a change
	{"graph/reason", 2, []string{"graph", "schema", "store", "tuple"}}, // explanations in a few lines
	{"graph", 2, []string{"schema", "store", "tuple", "internal/system/prefetch"}},
	{"internal/decisionlog", 1, []string{"tuple"}},
	{"schema", 1, []string{"tuple"}},
	{"store", 1, []string{"tuple", "internal/system/prefetch"}},
	{"tuple", 0, nil},
	{"client/pembatest", 9, []string{everything}}, // for tests of applications
	{"client/bulk", 9, []string{"client", "tuple"}},
	{"client/replica", 9, []string{"internal/authz", "check", "client", "store", "tuple", "internal/decisionlog", "internal/system/stripe"}},
	{"client", 1, []string{"proto", "tuple", "internal/failover", "internal/consistencytoken", "internal/system"}},
	{"internal/failover", 1, []string{"proto"}},
	{"proto", 0, nil},
	{"internal/apierr", 0, nil}, // every package may import it
	{"internal/telemetry", 0, nil},
	{"internal/consistencytoken", 0, nil},
	{"internal/oidc", 0, nil},
	{"internal/system", 0, nil},
	{"internal/openapi", 1, []string{"proto"}}, // a generator
	{"internal/oracle", testFloor, []string{everything}},
	{"internal/testing", testFloor, []string{everything}},
}

// testFloor is that of packages which the tests of every floor may import.
const testFloor = 10

// wire lists the packages that may speak gRPC and protobuf.
var wire = []string{"internal/api", "internal/failover", "internal/migrate", "client", "cmd", "bench", "proto", "server", "internal/telemetry", "internal/testing"}

// A home says where an outside library may be imported. Product and tests alike.
type home struct {
	library string   // an import path, with everything below it
	dirs    []string // nil = nowhere but in tests and their helpers
}

// homes lists every outside library. What is not listed needs a sentence in the
// commit that lists it.
var homes = []home{
	{"github.com/hashicorp/raft", []string{"cluster", "bench", "internal/testing/testcluster"}}, // bench measures plain Raft beside pemba
	{"github.com/hashicorp/raft-boltdb", []string{"cluster", "bench"}},
	{"github.com/hashicorp/go-hclog", []string{"cluster", "bench"}},
	{"go.etcd.io/bbolt", []string{"cluster", "bench"}},
	{"github.com/go-jose/go-jose", []string{"internal/oidc"}},                                        // key sets and ID tokens of OpenID issuers
	{"golang.org/x/oauth2", []string{"cmd", "internal/oidc"}},                                        // how people sign in at an issuer
	{"github.com/golang-jwt/jwt", []string{"internal/iam"}},                                          // assertions of authorized keys: signatures are no place for own code
	{"github.com/yandex-cloud/go-genproto", []string{"internal/api/iam", "cmd", "internal/testing"}}, // the vendor's API definitions
	{"cel.dev/cel-go", []string{"schema"}},
	{"github.com/dgraph-io/ristretto", []string{"check"}},
	{"connectrpc.com/vanguard", []string{"internal/api/guard"}},                       // gRPC services as REST and JSON, from their .proto files
	{"connectrpc.com/connect", []string{"internal/api/guard", "internal/api/native"}}, // errors in the client's protocol
	{"github.com/rs/cors", []string{"internal/api/guard"}},                            // what browsers ask before they send requests of other origins
	{"github.com/grpc-ecosystem/grpc-gateway", []string{"internal/api"}},              // the runtime of the HTTP gateways that other protocols publish
	// The definitions of SpiceDB's API, and its client.
	{"github.com/authzed/authzed-go", []string{"internal/api/spicedb", "internal/migrate", "cmd", "bench", "internal/testing"}},
	{"github.com/getkin/kin-openapi", nil}, // makes and tests the description of the JSON API
	{"google.golang.org/grpc", wire},
	{"github.com/openfga/language", []string{"cmd", "internal/testing/openfgatest"}}, // OpenFGA's modelling language
	{"github.com/openfga/api/proto", wire},                                           // OpenFGA's API definitions
	{"google.golang.org/protobuf", wire},
	{"google.golang.org/genproto", wire},
	{"github.com/planetscale/vtprotobuf", []string{"proto"}}, // generated code for checks, which are too many for the protobuf library
	{"go.opentelemetry.io/otel", []string{"internal/telemetry"}},
	{"github.com/prometheus/client_golang", []string{"server"}},
	{"github.com/google/uuid", []string{"cluster", "internal/authz", "internal/validationfile", "client", "cmd", "bench", "internal/testing"}},
	{"github.com/oklog/ulid", []string{"internal/authz"}},                          // IDs of stores and models
	{"github.com/KimMachineGun/automemlimit", []string{"internal/system/gc"}},      // the memory of containers: cgroups differ by version and nesting
	{"github.com/klauspost/compress", []string{"internal/audit"}},                  // zstd, at a fraction of the time of the standard library's compressors
	{"filippo.io/age", []string{"internal/backup"}},                                // encryption of archives, which other tools can decrypt
	{"github.com/minio/minio-go", []string{"internal/backup", "internal/api/iam"}}, // archives in S3 buckets; in tests, a client that signs chunks
	{"github.com/spf13/cobra", []string{"cmd"}},
	{"github.com/spf13/pflag", []string{"cmd"}},
	{"go.yaml.in/yaml", []string{"cmd", "bench", "internal/clusterconfig", "internal/validationfile", "internal/iam/iamfile", "internal/testing"}},
	{"github.com/HdrHistogram/hdrhistogram-go", []string{"bench", "cmd"}},
	{"github.com/lib/pq", []string{"bench/search"}}, // a module of its own, which measures with a real database
	{"golang.org/x/mod/semver", []string{"internal/authz"}},
	{"golang.org/x/sys", []string{"cluster", "cmd", "store", "bench"}},

	{"github.com/openfga/go-sdk", nil},
	{"pgregory.net/rapid", nil},
	{"github.com/google/go-cmp", nil},
	{"github.com/cockroachdb/datadriven", nil},
	{"github.com/rogpeppe/go-internal", nil},
	{"github.com/anishathalye/porcupine", nil},
	{"github.com/johannesboyne/gofakes3", nil},
}

func TestImports_FollowTheFloorPlan(t *testing.T) {
	for _, f := range goFiles(t) {
		from, ok := rowOf(f.dir)
		if !ok {
			t.Errorf("%s: package %s has no row in the floor plan", f.path, f.dir)
			continue
		}
		for _, path := range f.imports() {
			dir, own := strings.CutPrefix(path, module+"/")
			if own && !mayImport(f, from, dir) {
				t.Errorf("%s: %s may not import %s", f.path, f.dir, dir)
			}
		}
	}
}

func TestImports_KeepLibrariesAtHome(t *testing.T) {
	for _, f := range goFiles(t) {
		for _, path := range f.imports() {
			first, _, _ := strings.Cut(path, "/")
			if !strings.Contains(first, ".") || strings.HasPrefix(path, module+"/") {
				continue
			}
			i := slices.IndexFunc(homes, func(h home) bool { return isOrBelow(path, h.library) })
			switch {
			case i < 0:
				t.Errorf("%s: %s has no home; list it with a reason", f.path, path)
			case homes[i].dirs == nil && !f.test && !within(f.dir, []string{"internal/testing", "internal/openapi"}):
				t.Errorf("%s: %s is for tests only", f.path, path)
			case f.test && within(f.dir, []string{"cmd", "server"}): // tests of a whole node inject faults at every seam
			case homes[i].dirs != nil && !within(f.dir, homes[i].dirs):
				t.Errorf("%s: %s is at home in %s only", f.path, path, strings.Join(homes[i].dirs, ", "))
			}
		}
	}
}

// mayImport applies the plan. Product code follows its row; tests may also use
// every lower floor and internal/testing.
func mayImport(f goFile, from row, dir string) bool {
	if within(dir, []string{f.dir, from.dir}) || dir == "internal/system/faulty" || dir == "internal/apierr" {
		return true
	}
	to, ok := rowOf(dir)
	if !ok {
		return false
	}
	if f.test && (to.floor < from.floor || to.floor == testFloor) {
		return true
	}
	if slices.Contains(from.may, everything) && to.floor <= from.floor && !within(to.dir, []string{"cmd"}) {
		return true
	}
	return within(dir, from.may)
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
		{"check", "cluster", false, false},
		{"check", "cluster", true, false},
		{"graph", "internal/authz", true, false},
		{"internal/api/native", "proto/pemba/v1", false, true},
		{"internal/api/native", "graph", false, false},
		{"internal/api/native", "cluster", true, true},
		{"internal/api/openfga", "schema", false, true},
		{"store", "internal/testing/scenario", false, false},
		{"store", "internal/testing/scenario", true, true},
		{"store", "internal/system/faulty", false, true},
		{"bench", "cmd/pemba", false, false},
		{"cmd/pemba/internal/datacmd", "cmd/pemba/internal/cli", false, true},
		{"cmd/pemba/internal/datacmd", "cmd/pemba/internal/opscmd", false, false},
		{"bench", "server", false, true},
		{"server", "internal/api/native", false, true},
		{"server", "bench", true, false},
		{"internal/api/native", "server", true, false},
		{"bench", "internal/oracle", false, true},
		{"bench", "internal/testing/scenario", false, false},
	} {
		from, _ := rowOf(c.dir)
		if got := mayImport(goFile{dir: c.dir, test: c.test}, from, c.to); got != c.want {
			t.Errorf("may %s (test %v) import %s: got %v", c.dir, c.test, c.to, got)
		}
	}
}
