package iamcmd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/iam"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

// shortKinds maps the abbreviations that the CLI accepts to the full names of resource kinds.
var shortKinds = map[string]string{
	"organization":        iam.OrganizationKind,
	"cloud":               iam.CloudKind,
	"folder":              iam.FolderKind,
	"account":             iam.ServiceAccountKind,
	"group":               iam.GroupKind,
	"role":                iam.RoleKind,
	"federation":          iam.FederationKind,
	"workload-federation": iam.WorkloadFederationKind,
}

// subjectKinds maps each subject type to the corresponding kind in ResolveName requests.
var subjectKinds = map[string]string{
	string(iam.ServiceAccount): iam.ServiceAccountKind,
	string(iam.GroupSubject):   iam.GroupKind,
	string(iam.UserAccount):    string(iam.UserAccount),
	string(iam.FederatedUser):  string(iam.FederatedUser),
}

var primitiveRoles = []string{"auditor", "viewer", "editor", "admin"}

// A resolver looks up the ID for a name on the server. Its methods replace the names in a command line with
// IDs, so that commands deal only with IDs. The methods leave malformed text unchanged, and the command
// reports it later.
type resolver func(kind, name string) (id string, err error)

// newResolver returns a resolver that calls s with the IAM token in ctx.
func newResolver(ctx context.Context, s *cli.Servers) resolver {
	return func(kind, name string) (string, error) {
		r, err := newAdmin(s).ResolveName(ctx, &iamv1.ResolveNameRequest{Kind: kind, Name: name})
		return r.GetId(), err
	}
}

// commandLine replaces names with IDs in a command's positional arguments and flags. It modifies args in
// place.
func (r resolver) commandLine(cmd *cobra.Command, takes arguments, args []string) (err error) {
	for i := range args {
		// The last argument may be repeated, so use its description for any extra values.
		if resolve := takes[min(i, len(takes)-1)].resolve; resolve != nil {
			if args[i], err = resolve(r, args[i]); err != nil {
				return err
			}
		}
	}
	cmd.Flags().Visit(func(f *pflag.Flag) {
		v, acceptsNames := cli.ValueOf(f).(*argumentValue)
		if !acceptsNames || err != nil {
			return
		}
		if *v.text, err = v.resolve(r, *v.text); err != nil {
			err = fmt.Errorf("--%s: %w", f.Name, err)
		}
	})
	return err
}

// role resolves a custom role's name to its ID. It returns permissions and predefined roles unchanged.
func (r resolver) role(text string) (string, error) {
	// Permissions and most predefined roles contain a dot, which custom role names never do. The primitive
	// roles have no dot, so they are checked by name.
	if slices.Contains(primitiveRoles, text) || (strings.Contains(text, ".") && !strings.Contains(text, "/")) {
		return text, nil
	}
	return r.single(iam.RoleKind, "role", text)
}

// single returns the ID of one resource or subject whose kind is known. The input may be a bare name, an ID,
// KIND/NAME or TYPE:NAME. KIND may be spelled in full or in the given short form.
func (r resolver) single(kind, short, text string) (string, error) {
	typ, name, _ := strings.Cut(text, ":")
	isUser := typ == string(iam.UserAccount) || typ == string(iam.FederatedUser)
	if subjectKinds[typ] == kind || (kind == iam.UserKind && isUser) {
		return r.id(subjectKinds[typ], name)
	}
	prefix, name, hasPrefix := strings.Cut(text, "/")
	if hasPrefix && (prefix == kind || prefix == short) {
		return r.id(kind, name)
	}
	return r.id(kind, text)
}

func (r resolver) id(kind, name string) (string, error) {
	if name == "" || iam.IsID(name) {
		return name, nil
	}
	return r(kind, name)
}

// resources converts a list of the form KIND/NAME[,KIND/NAME...] to use IDs instead of names.
func (r resolver) resources(text string) (string, error) {
	items := strings.Split(text, ",")
	for i, item := range items {
		resource, err := parseResource(item)
		if err != nil || !iam.HasNames(resource.GetKind()) {
			continue
		}
		resource.Id, err = r.id(resource.GetKind(), resource.GetId())
		if err != nil {
			return "", err
		}
		items[i] = resourceText(resource)
	}
	return strings.Join(items, ","), nil
}

// subject converts a subject to use an ID instead of a name. The subject has the form TYPE:NAME or
// [system:]group:SCOPE:NAME:users.
func (r resolver) subject(text string) (string, error) {
	parts := strings.Split(strings.TrimPrefix(text, "system:"), ":")
	if len(parts) == 4 && parts[0] == "group" && parts[3] == "users" && (parts[1] == "organization" || parts[1] == "federation") {
		id, err := r.id(shortKinds[parts[1]], parts[2])
		return "system:group:" + parts[1] + ":" + id + ":users", err
	}
	typ, name, hasType := strings.Cut(text, ":")
	if !hasType || subjectKinds[typ] == "" {
		return text, nil
	}
	id, err := r.id(subjectKinds[typ], name)
	return typ + ":" + id, err
}

// resourceOrSubject converts the name of a resource or subject to the form KIND/ID. It also accepts role/ID
// for a predefined role.
func (r resolver) resourceOrSubject(text string) (string, error) {
	if name, isRole := strings.CutPrefix(text, "role/"); isRole {
		id, err := r.role(name)
		return iam.RoleKind + "/" + id, err
	}
	typ, name, _ := strings.Cut(text, ":")
	kind, isSubject := subjectKinds[typ]
	if !isSubject {
		return r.resources(text)
	}
	id, err := r.id(kind, name)
	if !iam.HasNames(kind) {
		kind = iam.UserKind
	}
	return kind + "/" + id, err
}

// userParent converts an organization name, or federation/NAME, to the form KIND/ID.
func (r resolver) userParent(text string) (string, error) {
	short := "organization"
	if strings.HasPrefix(text, "federation/") || strings.HasPrefix(text, iam.FederationKind+"/") {
		short = "federation"
	}
	id, err := r.single(shortKinds[short], short, text)
	return shortKinds[short] + "/" + id, err
}
