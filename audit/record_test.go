package audit

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// recordOfEffect returns the decoded record of e.
func recordOfEffect(t *testing.T, e *store.Effect) Record {
	t.Helper()
	line := AppendChange(nil, "", e)
	var r Record
	if err := json.Unmarshal(line, &r); err != nil || strings.Count(string(line), "\n") != 1 {
		t.Fatalf("got %.200q and %v, want one line of JSON", line, err)
	}
	return r
}

func TestAppendChange_KeepsTheReasonAndBoundedMetadata(t *testing.T) {
	const reason = `left "ops" \ für immer`
	fits := strings.Repeat("x", maxMetadata)
	for _, c := range []struct {
		tenant, metadata, want string
		isCut                  bool
	}{
		{"shop", "{\n\"id\":\"1-2-3\"}", "{\n\"id\":\"1-2-3\"}", false},
		{"shop", fits, fits, false},
		{"shop", fits + "x", fits, true},
		{"shop", fits[1:] + "é", fits[1:], true},
		{"_iam", "{}", "", false},
	} {
		records := []store.RecordUpdate{{Key: store.MetadataRecord, Value: []byte(c.metadata)}}
		r := recordOfEffect(t, &store.Effect{Command: &store.Command{Kind: store.KindWrite, Tenant: c.tenant, Reason: reason, Records: records}})
		if r.Reason != reason || r.Metadata != c.want || r.IsMetadataCut != c.isCut {
			t.Errorf("%d bytes in %s: got the reason %q, %d bytes and cut %t, want %q, %d and %t",
				len(c.metadata), c.tenant, r.Reason, len(r.Metadata), r.IsMetadataCut, reason, len(c.want), c.isCut)
		}
	}
}

func TestAppendChange_MarksOmittedContexts(t *testing.T) {
	for size, want := range map[int]bool{100: false, maxDeletedContexts: true} {
		deleted := []tuple.Tuple{{Caveat: "c", Context: strings.Repeat("x", size)}}
		r := recordOfEffect(t, &store.Effect{Command: &store.Command{Kind: store.KindWrite, Tenant: "shop"}, Deleted: deleted})
		if r.HasOmittedContexts != want {
			t.Errorf("a context of %d bytes: got the mark %t, want %t", size, r.HasOmittedContexts, want)
		}
	}
}

func TestKindOf_LeavesOutOnlyTheReportsOfSyncs(t *testing.T) {
	report, fence := store.RecordUpdate{Key: store.SyncReportPrefix + "shop"}, store.RecordUpdate{Key: "sync/shop"}
	for _, c := range []struct {
		records []store.RecordUpdate
		want    Kind
	}{{[]store.RecordUpdate{report}, ""}, {[]store.RecordUpdate{fence}, Write}, {[]store.RecordUpdate{report, fence}, Write}} {
		if got := kindOf(&store.Effect{Command: &store.Command{Kind: store.KindWrite, Records: c.records}}); got != c.want {
			t.Errorf("%v: got the kind %q, want %q", c.records, got, c.want)
		}
	}
}
