package iam

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	gocmp "github.com/google/go-cmp/cmp"
	iamv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	samlv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/organizationmanager/v1/saml"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/pemba-authz/pemba/api/guard"
	core "github.com/pemba-authz/pemba/iam"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

// The owner of a second organization calls every RPC. The calls refer to resources of the first
// organization, to the caller's own resources, and to a user who belongs to both. None of them may
// change what the first owner sees. Package iam tests the use of tokens across organizations.
func TestIsolation_NoCallOfAnotherOwnerChangesWhatAnOwnerSees(t *testing.T) {
	w := openAccessWorld(t)
	there, ann := w.neighbor(t), w.fields["user_id"].(string)
	harness.Must(w.admin.AddUser(there.ctx, &pb.AddUserRequest{OrganizationId: there.organization, Login: "boris"}))
	w.fields["subject"] = []proto.Message{&pb.Subject{Type: "userAccount", Id: ann}}
	ours, theirs := w.fields, maps.Clone(w.fields)
	maps.Copy(theirs, map[string]any{
		"organization_id": there.organization, "cloud_id": there.cloud, "folder_id": there.folder, "group_id": there.group, "role_id": there.role,
		"email": "ann@evil.test", "resource": []proto.Message{resource(core.FolderKind, there.folder)},
		"revoke_filter": []proto.Message{&iamv1.RevokeFilter{SubjectId: ann}},
	})

	calls := w.calls(t)
	names := slices.Sorted(maps.Keys(calls))
	kinds := declaredMethodKinds()
	reads := slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		service, rpc, _ := strings.Cut(name[1:], "/")
		isIAM := (strings.HasPrefix(service, "yandex.") && !isBindingOnly(service)) || service == "pemba.iam.v1.AdminService"
		// ListAuditEvents is left out, because it is expected to show the rejected calls.
		return !isIAM || kinds[name] == guard.KindWrite || rpc == "ListAuditEvents"
	})

	results := func() map[string]string {
		w.fields = ours
		all := map[string]string{}
		for _, name := range reads {
			fullName := protoreflect.FullName(strings.Replace(name[1:], "/", ".", 1))
			d := harness.Must(protoregistry.GlobalFiles.FindDescriptorByName(fullName)).(protoreflect.MethodDescriptor)
			reply := dynamicpb.NewMessage(d.Output())
			err := w.conn.Invoke(w.ctx, name, w.request(t, name, d.Input()), reply)
			// Tokens contain the revision, which changes with every write.
			for _, field := range []protoreflect.Name{"token", "consistency_token", "next_page_token"} {
				if f := d.Output().Fields().ByName(field); f != nil {
					reply.Clear(f)
				}
			}
			all[name] = status.Convert(err).Message() + prototext.Format(reply)
		}
		return all
	}
	before := results()

	slices.SortStableFunc(names, func(a, b string) int { return cmp.Compare(removalOrder(a), removalOrder(b)) })
	// Order the calls so that the user exists when the other calls need it.
	slices.SortStableFunc(names, func(a, b string) int {
		return cmp.Compare(strings.Count(b, "/AddUser"), strings.Count(a, "/AddUser"))
	})

	for _, fields := range []map[string]any{ours, theirs} {
		changes := 0
		for i, name := range names {
			w.fields = fields
			if calls[name](there.ctx) == nil && !slices.Contains(reads, name) {
				changes++
			}

			if i+1 < len(names) && removalOrder(names[i+1]) == removalOrder(name) {
				// Compare what the first owner sees only twice: before the calls that remove things, and at
				// the end.
				continue
			}
			for read, result := range results() {
				if result != before[read] {
					t.Fatalf("after %s, %s answers\n%s\ninstead of\n%s", name, read, result, before[read])
				}
			}
		}

		if fields["email"] != nil && changes < 10 {
			t.Errorf("only %d calls have succeeded in the other organization", changes)
		}
	}
}

// mayDiffer matches the response fields that may differ between the two servers: revisions, times and random
// values. The threat model lists these exceptions.
var mayDiffer = regexp.MustCompile(`(?m)\b(\w*(?:token|secret|_key|key_id|event_id|request_id|cluster_id|disk_id|process_id|revision|_at)|seconds):.*$` +
	`|^ *nanos:.*\n|\b[a-z0-9]{20}\b`)

// The test starts two servers that differ only in the activity of a second organization. For the owner of the
// first organization, every RPC must return the same responses, errors and pages on both servers.
func TestIsolation_NoResponseDependsOnAnotherOrganization(t *testing.T) {
	alone, crowded := observeWorld(t, false), observeWorld(t, true)
	for call, want := range alone {
		if diff := gocmp.Diff(want, crowded[call]); diff != "" {
			t.Errorf("%s (-alone +beside a busy organization):\n%s", call, diff)
		}
	}
}

// observeWorld starts a server, calls its RPCs as the first owner, and returns the lines of each response.
// The lines are sorted, because some lists are ordered by random IDs.
func observeWorld(t *testing.T, isBusy bool) map[string][]string {
	w := openAccessWorld(t)
	there, calls := w.neighbor(t), w.calls(t)
	names := slices.Sorted(maps.Keys(calls))
	slices.SortStableFunc(names, func(a, b string) int { return cmp.Compare(removalOrder(a), removalOrder(b)) })
	ours := w.fields
	if isBusy {
		// The other organization adds the same user, and creates things with the same names.
		harness.Must(w.admin.AddUser(there.ctx, &pb.AddUserRequest{OrganizationId: there.organization, Login: "ann"}))
		w.fields = maps.Clone(ours)
		maps.Copy(w.fields, map[string]any{
			"organization_id": there.organization, "cloud_id": there.cloud, "folder_id": there.folder, "group_id": there.group, "role_id": there.role,
			"resource": []proto.Message{resource(core.FolderKind, there.folder)},
		})
		for _, name := range names {
			// The names of organizations are unique, which the threat model lists as an exception.
			if removalOrder(name) < 0 && !strings.HasSuffix(name, ".OrganizationService/Update") {
				_ = calls[name](there.ctx) // Many of these calls are expected to be rejected.
			}
		}
		w.fields = ours
	}
	seen := map[string][]string{}
	for _, name := range names {
		d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(strings.Replace(name[1:], "/", ".", 1)))
		if service, _, _ := strings.Cut(name[1:], "/"); isBindingOnly(service) {
			seen[name] = []string{outcomeText(calls[name](w.ctx))}
			continue
		}
		m := harness.Must(d, err).(protoreflect.MethodDescriptor)
		if m.IsStreamingServer() {
			// The IAM has no streams.
			continue
		}
		request, reply := w.request(t, name, m.Input()), dynamicpb.NewMessage(m.Output())
		if events, ok := request.(*pb.ListAuditEventsRequest); ok {
			// Ignore audit events. Owners are meant to see other callers' rejected calls on their resources.
			events.Reset()
			events.SubjectId, events.PageSize, events.NewestFirst = w.AccountID, 3, true
		}
		err = w.conn.Invoke(w.ctx, name, request, reply)
		text := mayDiffer.ReplaceAllString(status.Convert(err).Message()+prototext.Format(reply), "$1")
		seen[name] = slices.Sorted(strings.Lines(text))
	}
	return seen
}

// The test starts two servers. One has a second organization that trusts the same issuer, and whose user ann
// has signed in. The token endpoint must respond identically to the first organization's users on both
// servers.
func TestIsolation_NoTokenResponseDependsOnAnotherOrganization(t *testing.T) {
	observe := func(hasOther bool) (results []string) {
		w := openTokens(t)
		if hasOther {
			private, public := sharedKey()
			operator := &core.Call{Token: w.token(t, w.key)}
			made := harness.Must(w.iam.CreateOrganization(deadline(t), operator, core.InitializeRequest{OrganizationName: "two", PublicPEM: public})).Initialized
			other := *w.site
			other.Initialized, other.key = made, keyFile(made.KeyID, made.AccountID, private)
			other.ctx = w.as(t, w.token(t, other.key))
			there := &tokenSite{site: &other, issuer: w.issuer, url: w.url, federation: other.federation(t, "staff").GetId()}
			harness.Must(there.federations().AddUserAccounts(there.ctx,
				&samlv1.AddFederatedUserAccountsRequest{FederationId: there.federation, NameIds: []string{"ann", "bob"}}))
			there.provide(t, w.issuer.URL)
			if code, reply := there.post(t, there.exchange(nil).Encode()); code != http.StatusOK {
				t.Fatal("the sign-in to the other organization:", code, reply)
			}
		}
		post := func(form url.Values) map[string]any {
			code, reply := w.post(t, form.Encode())
			results = append(results, fmt.Sprint(code, slices.Sorted(maps.Keys(reply)), reply["error"], reply["error_description"]))
			return reply
		}
		refresh, _ := post(w.exchange(nil))["refresh_token"].(string)
		post(url.Values{"grant_type": {"refresh_token"}, "refresh_token": {refresh}})
		post(w.exchange(url.Values{"subject_token": {w.idToken(map[string]any{"sub": "bob"})}}))
		post(w.exchange(url.Values{"audience": nil}))
		post(w.exchange(url.Values{"audience": {"staff"}}))
		return results
	}
	alone := observe(false)
	if diff := gocmp.Diff(alone, observe(true)); diff != "" || !strings.HasPrefix(alone[1], "200") {
		t.Errorf("got %q alone, want a sign-in and a refresh (-alone +beside another organization):\n%s", alone, diff)
	}
}

// declaredMethodKinds returns the kind of each method of the IAM, by its full name.
func declaredMethodKinds() map[string]guard.Kind {
	kinds := map[string]guard.Kind{}
	for _, service := range append(Vendor(Config{}), Own(Config{})...) {
		for name, rule := range service.Rules {
			kinds["/"+service.Desc.ServiceName+"/"+name] = rule.Kind
		}
	}
	return kinds
}

func TestMethodKinds_OrganizationWideSearchesAreReads(t *testing.T) {
	kinds := declaredMethodKinds()
	for name, want := range map[string]guard.Kind{
		"ListFindings": guard.KindRead, "ListAllowedSubjects": guard.KindRead, "GetUser": guard.KindCheck, "AddUser": guard.KindWrite,
	} {
		if got := kinds["/pemba.iam.v1.AdminService/"+name]; got != want {
			t.Errorf("%s: got the kind %d, want %d", name, got, want)
		}
	}
}
