//go:build external

package main

import (
	"flag"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/trial"
	"github.com/pemba-authz/pemba/test/harness"
)

var writeResults = flag.Bool("write-answers", false, "replace the recorded answers in testdata/differential")

// write writes the tuples of all cases, and returns the documents whose tuples the server rejects.
func (s probedServer) write() (isRejected map[string]bool) {
	isRejected = map[string]bool{}
	for _, c := range probeCases(s.api) {
		path, body := "/write", `{"writes":{"tuple_keys":[`+strings.Join(c.tuples(s.api), ",")+`]}}`
		if s.api == trial.SpiceDBAPI {
			const touch = `{"operation":"OPERATION_TOUCH","relationship":`
			path, body = "/relationships/write", `{"updates":[`+touch+strings.Join(c.tuples(s.api), "},"+touch)+`}]}`
		}
		_, ok := s.post(path, body)
		isRejected[c.doc] = !ok
	}
	return isRejected
}

func TestDifferentialExternal_AgreesWithTheRealPeers(t *testing.T) {
	forEachPeer(t, func(t *testing.T, start func(bool) *realPeer) {
		p := start(true)
		peer := probedServer{t: t, api: p.api, url: p.url, key: peerKey}
		if p.api == trial.OpenFGAAPI {
			// Under an older model, a store can have accepted values of any type.
			older := probeModel(t)
			for _, c := range older.Conditions {
				c.Expression = "p == p"
				c.Parameters["p"] = &fga.ConditionParamTypeRef{TypeName: fga.ConditionParamTypeRef_TYPE_NAME_ANY}
			}
			peer.mustPost("/authorization-models", protojson.Format(older))
		} else {
			peer.writeSchema()
		}
		isRejected := peer.write()
		peer.writeSchema()
		results := peer.results(isRejected)
		if *writeResults {
			harness.WriteFile(t, resultsFile(p.api), formatResults(p.api, results))
		}
		if diff := cmp.Diff(harness.ReadFile(t, resultsFile(p.api)), formatResults(p.api, results)); diff != "" {
			t.Errorf("the answers differ from the recorded ones, which ARGS=-write-answers replaces (-recorded +real):\n%s", diff)
		}
		compareWithPeer(t, p.api, results, p.tenant, p.addr, "--source-key-file", tempFile(t, "key", peerKey))
	})
}
