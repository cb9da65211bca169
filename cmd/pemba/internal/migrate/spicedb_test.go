package migrate

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/client/bulk"
	"github.com/pemba-authz/pemba/server"
	"github.com/pemba-authz/pemba/tuple"
)

// silentReporter ignores all reports but Following.
type silentReporter struct{ following func() }

func (r silentReporter) NewCounter(string) Counter { return r }
func (r silentReporter) Following()                { r.following() }
func (silentReporter) Copied(string, uint64, bool) {}
func (silentReporter) Warning(string)              {}
func (silentReporter) Comparing()                  {}
func (silentReporter) Retrying(error)              {}
func (silentReporter) Unsafe([]bulk.Hazard)        {}
func (silentReporter) Begin(int64)                 {}
func (silentReporter) Show(int64)                  {}
func (silentReporter) Done(int64)                  {}

func change(t *testing.T, c *client.Client, tenant string, op client.Op, text string) {
	t.Helper()
	parsed, err := tuple.ParseTuple(text)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Write(t.Context(), client.WriteRequest{Tenant: tenant, Updates: []client.Update{{Op: op, Tuple: parsed}}}); err != nil {
		t.Fatal(err)
	}
}

// openSource starts a node with one tuple. Its default tenant is the source, through SpiceDB's API.
func openSource(t *testing.T) (*client.Client, SpiceDB) {
	t.Helper()
	t.Parallel()
	node, err := server.Open(t.Context(), server.Config{DataDir: t.TempDir(), Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = node.Close() })
	c, err := client.Dial(client.Config{Addrs: []string{node.Addr()}, Timeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	const schemaText = "definition user {}\ndefinition doc { relation viewer: user }\n"
	if _, err := c.WriteSchema(t.Context(), client.WriteSchemaRequest{Schema: schemaText}); err != nil {
		t.Fatal(err)
	}
	change(t, c, "", client.Touch, "doc:a#viewer@user:ann")
	return c, SpiceDB{Addr: node.Addr(), DialOptions: []grpc.DialOption{grpc.WithTransportCredentials(insecure.NewCredentials())}}
}

func TestFromSpiceDB_CopiesOnlyIntoAnEmptyTenant(t *testing.T) {
	c, source := openSource(t)
	config := Config{Timeout: time.Minute, Reporter: silentReporter{}}
	result, err := FromSpiceDB(t.Context(), c, source, "copy", config)
	if err != nil || result.Tuples != 1 || result.Differences != 0 || result.Token == "" {
		t.Fatalf("got %+v, %v; want an equal copy of 1 tuple", result, err)
	}
	if _, err := FromSpiceDB(t.Context(), c, source, "copy", config); !errors.As(err, new(*NotEmptyError)) {
		t.Errorf("a second move returned %v, want a NotEmptyError", err)
	}
}

func TestFromSpiceDB_AppliesTheLastChangesAfterItsContextEnds(t *testing.T) {
	c, source := openSource(t)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	reporter := silentReporter{following: func() {
		change(t, c, "", client.Delete, "doc:a#viewer@user:ann")
		change(t, c, "", client.Touch, "doc:a#viewer@user:bob")
		stop()
	}}
	result, err := FromSpiceDB(ctx, c, source, "copy", Config{Follow: true, Timeout: time.Minute, Reporter: reporter})
	if err != nil || result.Changes != 2 || result.Differences != 0 {
		t.Errorf("got %+v, %v; want 2 changes and no differences", result, err)
	}
}

// reasonDetector fails a test if a call has a reason.
type reasonDetector struct{ t *testing.T }

func (d reasonDetector) GetRequestMetadata(ctx context.Context, _ ...string) (map[string]string, error) {
	if md, _ := metadata.FromOutgoingContext(ctx); len(md["pemba-reason"]) > 0 {
		d.t.Errorf("the source got the reason %q, want none", md["pemba-reason"])
	}
	return map[string]string{}, nil
}

func (reasonDetector) RequireTransportSecurity() bool { return false }

func TestFromSpiceDB_KeepsTheReasonFromTheSource(t *testing.T) {
	c, source := openSource(t)
	source.DialOptions = append(source.DialOptions, grpc.WithPerRPCCredentials(reasonDetector{t}))
	ctx := client.WithReason(t.Context(), "ticket 42")
	if _, err := FromSpiceDB(ctx, c, source, "copy", Config{Timeout: time.Minute, Reporter: silentReporter{}}); err != nil {
		t.Fatal(err)
	}
}

// warningCollector keeps the warnings of a move.
type warningCollector struct {
	silentReporter
	warnings []string
}

func (c *warningCollector) Warning(text string) { c.warnings = append(c.warnings, text) }

func TestFromSpiceDB_WarnsOfWildcardsOfTypesWithRelations(t *testing.T) {
	c, source := openSource(t)
	const schemaText = `definition user {}
		definition team { relation member: user }
		definition doc {
			relation viewer: user | user:* | team:* | team#member
			relation banned: user:* | team:*
			permission view = viewer - banned
		}`
	if _, err := c.WriteSchema(t.Context(), client.WriteSchemaRequest{Schema: schemaText}); err != nil {
		t.Fatal(err)
	}
	collector := &warningCollector{}
	if _, err := FromSpiceDB(t.Context(), c, source, "copy", Config{Timeout: time.Minute, Reporter: collector}); err != nil {
		t.Fatal(err)
	}
	const difference = " accepts team:*, which SpiceDB also matches with a subject such as team:ID#member, and pemba does not; checks of such subjects "
	want := []string{"doc#viewer" + difference + "may be denied", "doc#banned" + difference + "may escape a ban, and be allowed"}
	if !slices.Equal(collector.warnings, want) {
		t.Errorf("got the warnings %q, want %q", collector.warnings, want)
	}
}
