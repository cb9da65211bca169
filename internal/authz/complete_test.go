package authz

import (
	"fmt"
	"testing"

	"github.com/pemba-authz/pemba/store"
)

func TestCompleteID_SaysThatItWasCutShort(t *testing.T) {
	w := newWorld(t)
	var tuples []string
	for i := range store.ScanStep {
		tuples = append(tuples, fmt.Sprintf("doc:d%d#viewer@user:ann", i))
	}
	w.touch(append(tuples, "doc:z#viewer@user:zoe")...)
	for versions, want := range map[int]string{0: "[doc:z user:zoe] false", store.ScanStep: "[doc:z] true"} {
		c, err := w.CompleteID(t.Context(), CompleteRequest{Prefix: "z", Limit: 10, maxVersions: versions})
		if err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(c.Objects, c.IsTruncated); got != want {
			t.Errorf("%d versions: got %s, want %s", versions, got, want)
		}
	}
}
