package tenantname

import "testing"

func TestName_TellsTheKindsApart(t *testing.T) {
	type facts struct {
		isReserved, isRestoring, belongsToServer bool
		final                                    string
	}
	for name, want := range map[Name]facts{
		"shop":                         {final: "shop"},
		"a_restoring.b":                {final: "a_restoring.b"},
		"_iam":                         {isReserved: true, belongsToServer: true, final: "_iam"},
		Name(Name("shop").Restoring()): {isReserved: true, isRestoring: true, final: "shop"},
	} {
		if got := (facts{name.IsReserved(), name.IsRestoring(), name.BelongsToServer(), name.Final()}); got != want {
			t.Errorf("%s: got %+v, want %+v", name, got, want)
		}
	}
}
