package main

import (
	"fmt"
	"sync"
	"testing"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/testnode"
	"github.com/pemba-authz/pemba/tuple"
)

// A node that has not yet received an OpenFGA store or model must not report that it does not exist, not even
// with the consistency "any".
func TestOpenFGAStore_WorksAtOnceOnANodeThatLags(t *testing.T) {
	t.Parallel()
	c, by, ctx := newThreeNodes(t), authz.Caller{Name: "ann"}, harness.Context(t)
	leader, lagging := c.pick(t)
	here, _ := serviceOn(t, leader)

	var store, model string
	newModel := func(relation string) {
		text := fmt.Sprintf("definition user {}\ndefinition doc { relation %s: user }", relation)
		retry(t, func() (err error) {
			model, err = testnode.OpenFGAStore(t, here, store).WriteModel(ctx, by, authz.Model{Original: []byte(text), Schema: text})
			return err
		})
	}
	newStore := func(relation string) {
		retry(t, func() error {
			st, err := here.OpenFGAStores().Create(ctx, by, "shop")
			store = st.ID
			return err
		})
		newModel(relation)
	}

	check := func(s *authz.Service, t tuple.Tuple) error {
		_, err := s.Check(ctx, store, authz.CheckRequest{
			Model: authz.ModelSelector{ID: model, RequireOpenFGAStore: true},
			Query: authz.Query{Object: t.Object, Permission: t.Relation, Subject: t.Subject},
		})
		return err
	}
	write := func(s *authz.Service, written tuple.Tuple) error {
		_, err := testnode.OpenFGAStore(t, s, store).Write(ctx, by, authz.OpenFGAWriteRequest{Writes: []tuple.Tuple{written}, IgnoreExisting: true})
		return err
	}
	list := func(s *authz.Service, _ tuple.Tuple) error {
		stores, _, err := s.OpenFGAStores().List(ctx, "", "", 100)
		if err == nil && (len(stores) == 0 || stores[len(stores)-1].ID != store) {
			err = fmt.Errorf("%s is not in %v", store, stores)
		}
		return err
	}

	for i, step := range []struct {
		change func(relation string)
		use    func(*authz.Service, tuple.Tuple) error
	}{{newStore, check}, {newModel, check}, {newStore, write}, {newModel, write}, {newStore, list}} {
		there, contacted := serviceOn(t, c.nodes[lagging])
		c.gates[lagging].Lock()
		release := sync.OnceFunc(c.gates[lagging].Unlock)
		t.Cleanup(release)

		relation := fmt.Sprint("r", i)
		step.change(relation)
		go func() {
			select {
			case <-contacted:
				release()
			case <-t.Context().Done():
			}
		}()
		retry(t, func() error {
			return step.use(there, tuple.Tuple{Object: tuple.Object{Type: "doc", ID: "a"}, Relation: relation, Subject: tuple.Subject{Type: "user", ID: "ann"}})
		})
		release()
	}

	c.sameState(t)
}
