package native

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"testing"

	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// listParts reads a list of objects and returns how many results each message has.
func (f *fixture) listParts(t testing.TB, r *pembav1.ListObjectsRequest) (sizes []int, last *pembav1.ListObjectsResponse) {
	t.Helper()
	r.Type, r.Permission, r.Subject = "doc", "view", &pembav1.Subject{Type: "user", Id: "ann"}
	stream, err := f.permissions.ListObjects(deadline(t), r)
	if err != nil {
		t.Fatal(err)
	}
	for {
		reply, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return sizes, last
		}
		if err != nil {
			t.Fatal(err)
		}
		sizes, last = append(sizes, len(reply.GetObjects())), reply
	}
}

func TestListObjects_FirstMessageIsSmall(t *testing.T) {
	f := openWith(t)
	var texts []string
	for i := range 1000 {
		texts = append(texts, fmt.Sprintf("doc:%04d#viewer@user:ann", i))
	}
	f.touch(t, texts...)
	for limit, want := range map[uint32][]int{
		0:   {16, 64, 256, 512, 152},
		1:   {1},
		16:  {16},
		17:  {16, 1},
		848: {16, 64, 256, 512},
	} {
		got, last := f.listParts(t, &pembav1.ListObjectsRequest{Limit: limit})
		if !slices.Equal(got, want) || (last.GetCursor() == "") != (limit == 0) {
			t.Errorf("limit %d: messages of %v, want %v; cursor %q", limit, got, want, last.GetCursor())
		}
	}
}

// Successive messages of a list reuse the same memory, so no field of an earlier result may survive.
func TestListObjects_ResultsDoNotLeakIntoLaterMessages(t *testing.T) {
	kinds := []struct{ caveat, want string }{
		{"", "DECISION_ALLOWED [] false"},
		{`[adult:{"minimum":18}]`, "DECISION_CONDITIONAL [age] false"},
		{`[adult:{"age":20}]`, "DECISION_UNSPECIFIED [] true"},
	}
	var texts []string
	for i := range 1500 {
		texts = append(texts, fmt.Sprintf("doc:%d#viewer@user:ann%s", i, kinds[i%3].caveat))
	}
	f := openWith(t, texts...)
	stream, err := f.permissions.ListObjects(deadline(t), &pembav1.ListObjectsRequest{
		Type: "doc", Permission: "view", Subject: &pembav1.Subject{Type: "user", Id: "ann"}, ContextJson: `{"minimum":"no number"}`,
		IncludeConditional: true, IncludeErrors: true})
	if err != nil {
		t.Fatal(err)
	}
	for count := 0; count < len(texts); {
		reply, err := stream.Recv()
		if err != nil {
			t.Fatal(err)
		}
		for _, o := range reply.GetObjects() {
			i, _ := strconv.Atoi(o.GetId())
			if got := fmt.Sprint(o.GetDecision(), o.GetMissingContext(), o.GetError() != nil); got != kinds[i%3].want {
				t.Fatalf("%s is listed as %s, want %s", texts[i], got, kinds[i%3].want)
			}
			count++
		}
	}
}

func TestListObjects_CountIsOneMessage(t *testing.T) {
	f := openWith(t, "doc:a#viewer@user:ann", "doc:b#viewer@user:ann", "doc:c#banned@user:ann", "doc:c#viewer@user:ann")
	got, last := f.listParts(t, &pembav1.ListObjectsRequest{CountOnly: true})
	if !slices.Equal(got, []int{0}) || last.GetCount() != 2 || last.GetConsistencyToken() == "" || last.GetCursor() != "" {
		t.Errorf("messages of %v, last %v, want one message with the count 2 and no results", got, last)
	}
	_, part := f.listParts(t, &pembav1.ListObjectsRequest{CountOnly: true, Limit: 1})
	if part.GetCount() != 1 || part.GetCursor() == "" {
		t.Errorf("a part: got %v, want the count 1 and a cursor", part)
	}
}

func TestListSubjects_CountReportsExceptions(t *testing.T) {
	f := openWith(t, "doc:a#viewer@user:*", "doc:a#banned@user:bob", "doc:a#viewer@user:ann")
	stream, err := f.permissions.ListSubjects(deadline(t), &pembav1.ListSubjectsRequest{
		Object: &pembav1.Object{Type: "doc", Id: "a"}, Permission: "view", SubjectType: "user", CountOnly: true})
	if err != nil {
		t.Fatal(err)
	}
	reply, err := stream.Recv()
	if err != nil || reply.GetCount() != 2 || reply.GetExcludedCount() != 1 || len(reply.GetSubjects()) != 0 {
		t.Errorf("got %v, %v, want the count 2, 1 exception and no subjects", reply, err)
	}
}

// A list that is filtered by an ID prefix still contains the wildcard, because the wildcard also covers
// subjects with that prefix. The wildcard has all its exceptions.
func TestListSubjects_PrefixKeepsTheWildcard(t *testing.T) {
	f := openWith(t, "doc:a#viewer@user:*", "doc:a#banned@user:bob", "doc:a#banned@user:cid")
	stream, err := f.permissions.ListSubjects(deadline(t), &pembav1.ListSubjectsRequest{
		Object: &pembav1.Object{Type: "doc", Id: "a"}, Permission: "view", SubjectType: "user", IdPrefix: "b"})
	if err != nil {
		t.Fatal(err)
	}
	reply, err := stream.Recv()
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, s := range reply.GetSubjects() {
		got = append(got, fmt.Sprint(s.GetId(), " ", s.GetDecision(), " ", slices.Sorted(slices.Values(s.GetExcludedIds()))))
	}
	if !slices.Equal(got, []string{"* DECISION_ALLOWED [bob cid]"}) {
		t.Error(got)
	}
}
