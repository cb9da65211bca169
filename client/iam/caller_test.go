package iam

import (
	"context"
	"fmt"
	"strings"
	"testing"

	orgv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/organizationmanager/v1"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/tuple"
)

// wantAnswers asks every kind of question about the document plan. Each must give the result want, which
// is "true", "false" or a part of an error.
func wantAnswers(t *testing.T, when string, c *Caller, want string, contextual ...tuple.Tuple) {
	t.Helper()
	ctx := t.Context()
	expect := func(question string, isAllowed bool, err error) {
		t.Helper()
		got := fmt.Sprint(isAllowed)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s, %s: got %s, want %s", when, question, got, want)
		}
	}
	answer, err := c.Check(ctx, client.CheckRequest{Object: plan, Permission: "view", Contextual: contextual})
	expect("Check", answer.Allowed(), err)
	permissions, err := c.ListPermissions(ctx, client.ListPermissionsRequest{Object: plan, Contextual: contextual})
	expect("ListPermissions", len(permissions) > 0, err)
	candidates, err := c.ListCandidates(ctx, client.CandidatesRequest{Type: plan.Type, Permission: "view", Through: []string{"banned"}, Contextual: contextual})
	if want != "true" && want != "false" {
		expect("ListCandidates", len(candidates.IDs) > 0, err)
	}
	page, err := client.Search(ctx, c, client.SearchRequest[string]{
		Type: plan.Type, Permission: "view", Contextual: contextual, PageSize: 10, ID: func(id string) string { return id },
		Rows: func(context.Context, client.RowQuery[string]) ([]string, error) {
			return []string{"menu", plan.ID}, nil
		},
	})
	expect("Search", len(page.Rows) == 1, err)
	isListed := false
	for _, err = range c.ListObjects(ctx, client.ListObjectsRequest{Type: plan.Type, Permission: "view", Contextual: contextual}) {
		isListed = true
	}
	if !isListed {
		err = nil
	}
	expect("ListObjects", isListed, err)
}

func TestCaller_HasTheAccessOfItsGroupsAndNoOther(t *testing.T) {
	w := openWorld(t)
	ann, token := w.newAccount("ann")
	group := w.newGroup("staff", ann)
	wantAnswers(t, "before the sharing", w.caller(token), "false")
	w.write(client.Touch, "document:plan#viewer@"+Members(group).String())
	wantAnswers(t, "as a member", w.caller(token), "true")
	other := client.CheckRequest{Object: plan, Permission: "view", Subject: tuple.Subject{Type: SubjectType, ID: "ben"}}
	if answer, err := w.caller(token).Check(t.Context(), other); err == nil {
		t.Errorf("a question about another subject: got %v, want an error", answer)
	}
	if text := fmt.Sprintf("%+v", *w.caller(token)); strings.Contains(text, token) {
		t.Errorf("printing a caller reveals its token: %s", text)
	}

	w.changeMember(group, orgv1.MemberDelta_REMOVE, ann)
	caller := w.caller(token)
	wantAnswers(t, "after the removal", caller, "false")
	forged := tuple.Tuple{Object: tuple.Object{Type: GroupType, ID: group}, Relation: MemberRelation, Subject: caller.TupleSubject()}
	wantAnswers(t, "with a contextual membership", caller, "memberships come only from the IAM", forged)
	w.write(client.Touch, forged.String())
	wantAnswers(t, "with a stored membership", caller, "is stored")
}

func TestCaller_RefusesASchemaFromTheMomentItIsUnsafe(t *testing.T) {
	w := openWorld(t)
	ann, token := w.newAccount("ann")
	w.write(client.Touch, "document:plan#viewer@iam_subject:"+ann)
	// The caller has no groups, so the refusal does not depend on contextual tuples.
	caller := w.caller(token)
	banGroups := strings.Replace(documents, "banned: iam_subject", "banned: iam_group#member", 1)
	banByArrow := strings.NewReplacer("banned: iam_subject", "banned: iam_group", "- banned", "- blocked\npermission blocked = banned->member").Replace(documents)
	for schema, want := range map[string]string{
		groupTypes + banGroups:  "can take access away",
		groupTypes + banByArrow: "can take access away",
		strings.Replace(groupTypes, "member: iam_subject", "member: iam_subject | iam_subject:*", 1) + documents:    "without wildcards and usersets",
		strings.Replace(groupTypes, "member: iam_subject", "member: iam_subject | iam_group#member", 1) + documents: "without wildcards and usersets",
	} {
		w.writeSchema(groupTypes + documents)
		wantAnswers(t, "with a safe schema", caller, "true")
		w.writeSchema(schema)
		wantAnswers(t, schema, caller, want)
	}
}

func TestCaller_NeverAsksWithAPartOfItsGroups(t *testing.T) {
	w := openWorld(t)
	_, token := w.newAccount("ann")
	caller := w.caller(token)
	for i := range MaxGroups {
		caller.Groups = append(caller.Groups, Group{ID: fmt.Sprint("g", i)})
	}
	w.write(client.Touch, "document:plan#viewer@"+Members(caller.Groups[MaxGroups-1].ID).String())
	wantAnswers(t, "at the limit", caller, "true")
	caller.Groups = append(caller.Groups, Group{ID: "last"})
	wantAnswers(t, "above the limit", caller, "is in 101 groups")
	w.config.Organization = ""
	wantAnswers(t, "without an organization", w.caller(token), "set Config.Organization")
}
