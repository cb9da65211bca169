package oracle_test

import (
	"testing"

	"github.com/pemba-authz/pemba/test/oracletest"
	"github.com/pemba-authz/pemba/test/random"
)

// A world is a random store. The tests of this directory add their comparisons to it as methods.
type world struct{ *oracletest.World }

func newWorld(t testing.TB, seed uint64, kinds random.Kinds) *world {
	return &world{oracletest.NewWorld(t, seed, kinds)}
}
