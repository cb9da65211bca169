package native

import (
	"bytes"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/authz"
	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
)

func TestReplicaRequest_HasValidTypes(t *testing.T) {
	for typ, isValid := range map[string]bool{"group": true, "folder group": false, "": false} {
		r := &internalpb.ReplicateStart{Permissions: []string{"folder#view"}, StartToken: "a token", ObjectTypes: []string{typ}}
		if _, err := replicaRequestOf(r); (err == nil) != isValid {
			t.Errorf("%q: got %v, want valid = %v", typ, err, isValid)
		}
	}
}

func TestEncodeChanges_SplitsLargeRevisions(t *testing.T) {
	large := bytes.Repeat([]byte("0123456789"), replicaMessageBytes/4)
	changes := &authz.ReplicaChanges{
		Token: "end", Revisions: []authz.ReplicaRevision{{Revision: 1, Entry: []byte("a")}, {Revision: 2, Entry: large}, {Revision: 3, Entry: []byte("b")}},
	}
	messages, err := encodeChanges(changes)
	if err != nil {
		t.Fatal(err)
	}
	got := map[uint64][]byte{}
	for i, m := range messages {
		reply := &internalpb.ReplicateResponse{}
		if err := proto.Unmarshal(m, reply); err != nil || len(m) > replicaMessageBytes+1000 {
			t.Fatalf("got %d bytes, %v, want a valid message of about %d bytes at most", len(m), err, replicaMessageBytes)
		}
		for _, r := range reply.GetRevisions() {
			got[r.GetRevision()] = append(got[r.GetRevision()], r.GetEntry()...)
		}
		if isLast := i == len(messages)-1; (reply.GetConsistencyToken() == "end") != isLast {
			t.Errorf("message %d of %d has token %q, want a token only in the last", i+1, len(messages), reply.GetConsistencyToken())
		}
	}
	if len(got) != 3 || string(got[1]) != "a" || !bytes.Equal(got[2], large) || string(got[3]) != "b" {
		t.Errorf("got %d revisions in %d messages, want the 3 revisions unchanged", len(got), len(messages))
	}
}
