package cluster

import (
	"slices"
	"testing"

	"github.com/pemba-authz/pemba/store"
)

func recordWrite(tenant, key string, size int) store.Command {
	return store.Command{Kind: store.KindWrite, Tenant: tenant, Records: []store.RecordUpdate{{Key: key, Value: make([]byte, size)}}}
}

func TestSubmit_MetadataSharesNoRevisionInItsTenant(t *testing.T) {
	n, log := gated(t, nil)
	if _, err := n.Propose(t.Context(), store.Command{Kind: store.KindCreateTenant, Tenant: "other"}); err != nil {
		t.Fatal(err)
	}
	open := log.block()
	defer open()
	var commands []store.Command
	var pending []Pending
	for i := range 60 {
		c := recordWrite([]string{DefaultTenant, "other"}[i%2], "plain", 1)
		if i%10 == 0 || i%14 == 0 {
			c.Records[0].Key = store.MetadataRecord
		}
		p, err := n.Submit(t.Context(), c)
		if err != nil {
			t.Fatal(err)
		}
		commands, pending = append(commands, c), append(pending, p)
	}
	open()
	// keys maps each revision to the record keys that it wrote in the default tenant.
	keys := map[uint64][]string{}
	for i, p := range pending {
		out, err := p.Wait(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if commands[i].Tenant == DefaultTenant {
			keys[out.Revision] = append(keys[out.Revision], commands[i].Records[0].Key)
		}
	}
	for rev, written := range keys {
		if len(written) > 1 && slices.Contains(written, store.MetadataRecord) {
			t.Errorf("revision %d has %v", rev, written)
		}
	}
	if len(keys) == len(commands)/2 {
		t.Error("no commands were grouped")
	}
}
