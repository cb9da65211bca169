//go:build external

package clients

import (
	"encoding/json"
	"fmt"
	"math"
	"math/big"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/replica"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/process"
	"github.com/pemba-authz/pemba/tuple"
)

// A valueRow is a caveat with one parameter, v, and an argument for it in each language.
type valueRow struct {
	name       string
	paramType  string
	expression string
	want       string

	// typeScript and python are source code. An argument is empty or nil if the language has no such value, or
	// leaves it to encoding/json.
	typeScript string
	python     string
	golang     any
}

// A result has three words: for the value in a check, in a stored tuple, and after that tuple was read and written back.
const (
	valueHolds    = "true true true"
	valueRejected = "error error error"
)

type claims map[string]any

var valueRows = []valueRow{
	{"small integer", "any", `v == 42`, valueHolds, `42n`, `42`, int64(42)},
	{"large integer", "int", `v == 9007199254740993`, valueHolds, `9007199254740993n`, `9007199254740993`, int64(9007199254740993)},
	{"nested integer", "list<any>", `9007199254740993 in v`, valueHolds, `[9007199254740993n]`, `[9007199254740993]`, []int64{9007199254740993}},
	{"first large integer", "any", `v == 9007199254740992`, valueHolds, `2n**53n`, `2**53`, int64(1 << 53)},
	{"smallest int", "int", `v == -9223372036854775808`, valueHolds, `-(2n**63n)`, `-2**63`, int64(math.MinInt64)},
	{"largest uint", "uint", `v == 18446744073709551615u`, valueHolds, `2n**64n-1n`, `2**64-1`, uint64(math.MaxUint64)},
	{"too wide", "any", `v != 0`, valueRejected, `2n**70n`, `2**70`, new(big.Int).Lsh(big.NewInt(1), 70)},
	{"integer for string", "string", `v == "42"`, valueRejected, `42n`, `42`, 42},
	{"digits", "any", `v == "9007199254740993"`, valueHolds, `"9007199254740993"`, `"9007199254740993"`, "9007199254740993"},

	{"last exact double", "int", `v == 9007199254740991`, valueHolds, `2**53-1`, `2.0**53-1`, float64(1<<53 - 1)},
	{"first rounded", "int", `v != 0`, valueRejected, `2**53`, `2.0**53`, float64(1 << 53)},
	{"rounded", "int", `v == 1152921504606846976`, valueRejected, `2**60`, `2.0**60`, float64(1 << 60)},
	{"nested rounded", "map<any>", `v.id == 1152921504606846976`, valueRejected, `({id: 2**60})`, `{"id": 2.0**60}`, claims{"id": float64(1 << 60)}},
	{"rounded in a list", "list<int>", `size(v) == 1`, valueRejected, `[-(2**60)]`, `[-2.0**60]`, []float64{-1 << 60}},
	{"large double", "double", `v == 1e20`, valueHolds, `1e20`, `1e20`, 1e20},
	{"whole double", "int", `v == 1`, valueHolds, `1.0`, `1.0`, 1.0},
	{"tenth", "double", `v == 0.1`, valueHolds, `0.1`, `0.1`, float32(0.1)},
	{"negative zero", "double", `1.0 / v < 0.0`, valueHolds, `-0`, `-0.0`, math.Copysign(0, -1)},
	{"NaN", "any", `v != 0`, valueRejected, `NaN`, `float("nan")`, math.NaN()},

	{"bool for int", "int", `v == 1`, valueRejected, `true`, `True`, true},
	{"null", "any", `v == null`, valueHolds, `null`, `None`, (*int)(nil)},
	{"null for list", "list<string>", `size(v) == 0`, valueRejected, `null`, `None`, []string(nil)},
	{
		"time", "timestamp", `v == timestamp("2033-05-18T03:33:20Z")`, valueHolds,
		`new Date(2e12)`, `datetime.fromtimestamp(2e9, timezone(timedelta(hours=2)))`, time.Unix(2e9, 0),
	},
	{"no instant", "any", `v != 0`, valueRejected, `new Date(NaN)`, `datetime(2030, 1, 1)`, nil},
	{"duration", "duration", `v == duration("1h")`, valueRejected, `3600000`, `timedelta(hours=1)`, time.Hour},
	{"Unicode", "string", `v == "e\u0301😀<\u2028"`, valueHolds, `"e\u0301😀<\u2028"`, `"e\u0301😀<\u2028"`, "e\u0301😀<\u2028"},

	{"set", "any", `"a" in v`, valueRejected, `new Set(["a"])`, `{"a"}`, nil},
	{"not awaited", "map<bool>", `"a" in v`, valueRejected, `Promise.resolve({a: true})`, `Future()`, make(chan int)},
	{"not called", "any", `v == 1`, valueRejected, `() => 1`, `lambda: 1`, func() {}},
	{"foreign map", "map<string>", `"a" in v`, valueRejected, `new Headers({a: "b"})`, `UserDict(a="b")`, nil},
	{"decimal", "any", `v == 1.5`, valueRejected, `new (class Decimal { toJSON() { return "1.5"; } })()`, `Decimal("1.5")`, nil},
	{"raw bytes", "any", `v == "aGk="`, valueRejected, `new Uint8Array([104, 105])`, `b"hi"`, nil},
	{"patched prototype", "any", `v == 42`, valueHolds, `(BigInt.prototype.toJSON = function () { return String(this); }, 42n)`, ``, nil},
}

// id names the row's object type. Its caveat is named ID_holds.
func (r valueRow) id() string { return "row_" + strings.ToLower(strings.ReplaceAll(r.name, " ", "_")) }

// TestValues verifies that each client delivers a caveat value unchanged, or fails.
func TestValues(t *testing.T) {
	t.Parallel()
	addr := startValuesNode(t)

	t.Run("Go", func(t *testing.T) { testGoValues(t, addr) })
	t.Run("TypeScript", func(t *testing.T) {
		cmd := exec.Command("node", npmProjectDir+"/values.mjs", "http://"+addr)
		testScriptValues(t, cmd, func(r valueRow) string { return r.typeScript })
	})
	t.Run("Python", func(t *testing.T) {
		cmd := exec.Command("python3", "testdata/python/values.py", "http://"+addr)
		testScriptValues(t, cmd, func(r valueRow) string { return r.python })
	})
}

// startValuesNode starts a node, and returns its address. For each row, the object "asked" has a tuple that
// takes its value from the check.
func startValuesNode(t *testing.T) string {
	var definitions, tuples strings.Builder
	for _, row := range valueRows {
		fmt.Fprintf(&definitions, "  caveat %s_holds(v %s) { %s }\n", row.id(), row.paramType, row.expression)
		fmt.Fprintf(&definitions, "  definition %[1]s { relation has: user with %[1]s_holds }\n", row.id())
		fmt.Fprintf(&tuples, "  %[1]s:asked#has@user:ida[%[1]s_holds]\n", row.id())
	}

	policy := fmt.Sprintf("schema: |-\n  definition user {}\n%srelationships: |-\n%s", &definitions, &tuples)
	file := harness.WriteFile(t, filepath.Join(t.TempDir(), "policy.yaml"), policy)
	return process.StartNode(t, process.Pemba(t, "serve", "--data-dir", filepath.Join(t.TempDir(), "data"), "--load", file)).AwaitReady()
}

// testScriptValues passes pairs of a row's ID and its argument to a script, which prints the results by ID. Both use JSON.
func testScriptValues(t *testing.T, cmd *exec.Cmd, argumentOf func(valueRow) string) {
	var pairs [][2]string
	for _, row := range valueRows {
		if argument := argumentOf(row); argument != "" {
			pairs = append(pairs, [2]string{row.id(), argument})
		}
	}
	cmd.Args = append(cmd.Args, string(harness.Must(json.Marshal(pairs))))

	var results map[string]string
	harness.NoError(t, json.Unmarshal([]byte(process.Run(t, cmd)), &results))

	for _, row := range valueRows {
		if got := results[row.id()]; argumentOf(row) != "" && got != row.want {
			t.Errorf("%s: got %q, want %q", row.name, got, row.want)
		}
	}
}

func testGoValues(t *testing.T, addr string) {
	c := harness.Must(client.Dial(client.Config{Addrs: []string{addr}, Timeout: 2 * time.Minute}))
	defer c.Close()

	local := harness.Must(replica.Open(t.Context(), c, replica.Config{MaxStaleness: time.Hour}))
	defer local.Close()
	harness.NoError(t, local.Wait(t.Context()))

	for _, row := range valueRows {
		if row.golang == nil {
			continue
		}
		check := client.Check{
			Object:     tuple.Object{Type: row.id(), ID: "asked"},
			Permission: "has",
			Subject:    userOf("ida"),
			Context:    map[string]any{"v": row.golang},
		}

		asked := valueOutcome(c.Check(t.Context(), check))
		stored, rewritten := storeGoValue(t, c, row)
		if got := asked + " " + stored + " " + rewritten; got != row.want {
			t.Errorf("%s: got %q, want %q", row.name, got, row.want)
		}
		if got := valueOutcome(local.Check(t.Context(), check)); got != asked {
			t.Errorf("%s: got %q from the replica, but %q from the client", row.name, got, asked)
		}
	}

	if local.Status().Local == 0 {
		t.Error("the replica forwarded every check")
	}
}

// storeGoValue returns the outcomes of a check after the row's value is stored, and after it is read and written back.
func storeGoValue(t *testing.T, c *client.Client, row valueRow) (stored, rewritten string) {
	store := func(values map[string]any) string {
		text, err := tuple.EncodeContext(values)
		if err != nil {
			return "error"
		}

		grant := tuple.Tuple{
			Object:   tuple.Object{Type: row.id(), ID: "go"},
			Relation: "has",
			Subject:  userOf("ida"),
			Caveat:   row.id() + "_holds",
			Context:  text,
		}
		if _, err := c.Write(t.Context(), client.WriteRequest{Touch: []tuple.Tuple{grant}}); err != nil {
			return valueOutcome(false, err)
		}
		return valueOutcome(c.Check(t.Context(), client.Check{Object: grant.Object, Permission: "has", Subject: grant.Subject, Consistency: client.Latest()}))
	}

	stored = store(map[string]any{"v": row.golang})

	rewritten = "error"
	for grant, err := range c.ReadTuples(t.Context(), client.ReadTuplesRequest{Filter: tuple.Filter{Type: row.id(), ID: "go"}, Consistency: client.Latest()}) {
		harness.NoError(t, err)
		rewritten = store(harness.Must(tuple.DecodeContext([]byte(grant.Context))))
	}
	return stored, rewritten
}

// valueOutcome returns one word of a result, or the message of an error that is not about the value.
func valueOutcome(isAllowed bool, err error) string {
	switch status.Code(err) {
	case codes.OK:
		return fmt.Sprint(isAllowed)
	case codes.InvalidArgument, codes.FailedPrecondition:
		return "error"
	default:
		return err.Error()
	}
}
