package generate

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/test/harness"
)

// The tests of cmd/pemba compile the generated code, and run the programs in testdata against a node.

var languages = []Language{Go, TypeScript, Python}

func parse(t *testing.T, text string) *schema.Schema {
	t.Helper()
	s, err := schema.Parse(text)
	if err == nil {
		_, err = schema.Validate(s)
	}
	if err != nil {
		t.Fatalf("%v in:\n%s", err, text)
	}
	return s
}

func TestCode_DoesNotDependOnTheOrder(t *testing.T) {
	text := harness.ReadFile(t, "testdata/sample.zed")
	original, reversed := parse(t, text), parse(t, text)
	slices.Reverse(reversed.Definitions)
	slices.Reverse(reversed.Caveats)
	for _, d := range reversed.Definitions {
		slices.Reverse(d.Relations)
		for _, r := range d.Relations {
			slices.Reverse(r.Types)
		}
	}
	for _, language := range languages {
		want, err := Code(original, Config{Language: language})
		if err != nil {
			t.Fatal(err)
		}
		for range 5 {
			got, err := Code(reversed, Config{Language: language})
			if diff := cmp.Diff(want, got); err != nil || diff != "" {
				t.Fatalf("%s: %v (-want +got):\n%s", language, err, diff)
			}
		}
	}
}

func TestCode_RejectsCollisions(t *testing.T) {
	const user = "definition user {}\n"
	for text, collidesIn := range map[string][]Language{
		"definition acme/user {}\ndefinition acme_user {}":                                      languages,
		user + "definition a_b { relation c: user }\ndefinition a { permission b_c = nil }":     languages,
		user + "definition doc { relation get.all: user\nrelation get_all: user }":              languages,
		"caveat onDuty(a bool) { a }\ncaveat on_duty(a bool) { a }":                             languages,
		"use openfga\ndefinition `User` {}\ndefinition user {}":                                 languages,
		"use openfga\ndefinition `URL` {}\ndefinition url {}":                                   {TypeScript, Python},
		"definition v_2 {}\ndefinition v2 {}":                                                   languages,
		"caveat c(a_b bool, aB bool) { a_b && aB }":                                             {Go},
		"caveat c(as_map bool) { as_map }":                                                      {Go},
		user + "definition org { relation admin: user }\ndefinition org_admin {}":               nil,
		"use openfga\ndefinition user { relation user: user }\ncaveat user(user bool) { user }": nil,
	} {
		for _, language := range languages {
			_, err := Code(parse(t, text), Config{Language: language})
			_, isCollision := errors.AsType[*CollisionError](err)
			if want := slices.Contains(collidesIn, language); isCollision != want || (!want && err != nil) {
				t.Errorf("%s: got %v, want a collision: %t, for:\n%s", language, err, want, text)
			}
		}
	}
}

func TestNameOf_BeginsWithALetter(t *testing.T) {
	for text, want := range map[string]string{
		"acme/iam.serviceAccounts": "AcmeIamServiceAccountsType acmeIamServiceAccountsType acme_iam_service_accounts_type",
		"asset-category":           "AssetCategoryType assetCategoryType asset_category_type",
		"3d":                       "X3dType x3dType x_3d_type",
		"_":                        "XType xType x_type",
	} {
		n := nameOf(text, "Type")
		if got := n.Pascal() + " " + n.Camel() + " " + n.Snake(); got != want {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}

func TestFindHolders_FollowsEveryOperator(t *testing.T) {
	h := findHolders(parse(t, `use self
		definition user {}
		definition robot {}
		definition group { relation member: user:* | group#member }
		definition doc {
			relation parent: doc | group
			relation viewer: group#member
			relation runner: robot | user
			permission both = viewer & runner
			permission except = viewer - runner
			permission inherited = parent->inherited + parent->member + self
			permission nobody = nil
		}`))
	for name, want := range map[string]string{
		"viewer": "[group#member user]", "both": "[user]", "except": "[group#member user]", "inherited": "[doc group#member user]", "nobody": "[]",
	} {
		if got := fmt.Sprint(h.kinds[relationKey{"doc", name}].sorted()); got != want {
			t.Errorf("%s: got %s, want %s", name, got, want)
		}
	}
}

func TestConfig_RejectsWhatItCannotUse(t *testing.T) {
	for c, want := range map[Config]string{
		{}:                                  "unknown language",
		{Language: "java"}:                  "unknown language",
		{Language: Python, Package: "a"}:    "only Go",
		{Language: Go, Package: "func"}:     "cannot be the name",
		{Language: Go, Package: "my-rules"}: "cannot be the name",
	} {
		if _, err := Code(parse(t, "definition user {}"), c); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: got %v, want %q", c, err, want)
		}
	}
}
