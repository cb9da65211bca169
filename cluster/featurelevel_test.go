package cluster

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

func recordWrite(tenant, key string, size int) store.Command {
	return store.Command{Kind: store.KindWrite, Tenant: tenant, Records: []store.RecordUpdate{{Key: key, Value: make([]byte, size)}}}
}

func TestPropose_HigherLimitsNeedLevel6(t *testing.T) {
	touch := func(text string) store.Command {
		tp, err := tuple.ParseTuple(text)
		if err != nil {
			t.Fatal(err)
		}
		return store.Command{Kind: store.KindWrite, Tenant: DefaultTenant, Updates: []store.Update{{Op: store.OpTouch, Tuple: tp}}}
	}
	require := func(p store.Precondition) store.Command {
		return store.Command{Kind: store.KindWrite, Tenant: DefaultTenant, Preconditions: []store.Precondition{p}}
	}
	// over is 0 for commands at the old limits, and 1 for those just above.
	commands := func(over int) []store.Command {
		name := strings.Repeat("n", 64+over)
		return []store.Command{
			touch(name + ":a#viewer@user:ann"), touch("doc:a#viewer@" + name + ":ann"), touch("doc:a#viewer@user:ann[" + name + "]"),
			touch(`doc:a#viewer@user:ann[c:{"a":"` + strings.Repeat("x", 8184+over) + `"}]`),
			touch("doc:a#viewer@user:ann[expiration:" + []string{"2261", "2262"}[over] + "-01-01T00:00:00Z]"),
			touch("doc:a#viewer@user:a" + []string{"ä", "\u00a0"}[over] + "b"),
			touch("doc:a#viewer@user:ann[" + []string{"expires", "expiration"}[over] + "]"),
			require(store.Precondition{Kind: store.PreTuplesAbsent, Filter: tuple.Filter{Type: name, ID: "b"}}),
			require(store.Precondition{Kind: []store.PreconditionKind{store.PreTuplesAbsent, store.PreNoneWritten}[over], Filter: tuple.Filter{Type: "none"}}),
			recordWrite(DefaultTenant, store.SchemaRecord, 512<<10+over),
			recordWrite(DefaultTenant, "large", 1<<20-100+over<<20),
			recordWrite(DefaultTenant, []string{"other", store.MetadataRecord}[over], 2),
		}
	}
	for _, level := range []int{5, 6} {
		n, _ := gated(t, func(c *Config) { c.Level = level })
		for over := range 2 {
			for i, c := range commands(over) {
				out, err := n.Propose(t.Context(), c)
				if isRefused := level == 5 && over == 1; errors.Is(err, ErrLevel) != isRefused || !isRefused && (err != nil || out.Code != store.OK) {
					t.Errorf("command %d, over %d, at level %d: %v, %v", i, over, level, out, err)
				}
			}
		}
	}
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
	keys := map[uint64][]string{} // of the default tenant, by revision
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
