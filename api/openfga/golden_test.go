package openfga_test

import (
	"testing"

	"github.com/pemba-authz/pemba/test/openfgatest"
)

// TestGolden runs the files in testdata/golden. See openfgatest.RunGolden for their commands.
func TestGolden(t *testing.T) { openfgatest.RunGolden(t, "testdata/golden") }
