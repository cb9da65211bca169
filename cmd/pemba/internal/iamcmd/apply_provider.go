package iamcmd

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/iam/iamfile"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

// setProvider sets the identity provider of a federation, if the step changes it.
func (f fileServer) setProvider(ctx context.Context, step *iamfile.Step) error {
	r, err := providerRequest(step)
	if r != nil {
		_, err = setProvider(ctx, f.Servers, step.Node.ID, r)
	}
	return err
}

// providerRequest returns the request that sets a federation's identity provider, or nil if the step does not
// affect a provider.
//
// It fails if a required client secret is missing from the environment. It also fails if the step changes an
// existing provider while turning on create_users or ignore_case.
func providerRequest(step *iamfile.Step) (*iamv1.SetIdentityProviderRequest, error) {
	node := step.Node
	if node.Kind != iamfile.Federation {
		return nil, nil
	}

	createsProvider := step.Action == iamfile.Create && node.Text("issuer") != ""
	// changes reports whether the step sets any of the given fields. A step that creates a federation with an
	// issuer sets every field.
	changes := func(fields ...string) bool {
		return createsProvider || slices.ContainsFunc(step.Fields, func(field string) bool { return slices.Contains(fields, field) })
	}
	if !changes("issuer", "client_ids", "name_claim", "groups_claim", "trust_email", "console_client_id", "has_console_client_secret") {
		return nil, nil
	}

	// Reject loosening a federation's settings while changing its provider. The federation is written first,
	// so the old provider would briefly be active with the looser settings.
	oldIssuer, _ := node.Current["issuer"].(string) // A new federation has no fields yet.
	for _, field := range []string{"create_users", "ignore_case"} {
		if oldIssuer != "" && changes(field) && node.Bool(field) {
			return nil, fmt.Errorf("%s: apply the change of its identity provider first, and turn on %s in a second run", node, field)
		}
	}

	// The request replaces the whole provider, using values read during planning for any fields that the file
	// omits. Include the generation from that read, so that the request cannot overwrite a concurrent change.
	generation, _ := node.Current["generation"].(int64)
	r := &iamv1.SetIdentityProviderRequest{IdentityProvider: &iamv1.IdentityProvider{
		Issuer:          node.Text("issuer"),
		ClientIds:       node.List("client_ids"),
		NameClaim:       node.Text("name_claim"),
		GroupsClaim:     node.Text("groups_claim"),
		TrustEmail:      node.Bool("trust_email"),
		ConsoleClientId: node.Text("console_client_id"),
		Generation:      generation,
	}}

	hasSecret, isListed := node.Declared.Fields["has_console_client_secret"].(bool)
	// A secret is valid for only one client at one issuer, so a different client needs a new secret. If
	// console_client_id is not set, the console's client is the first entry of client_ids.
	changesClient := changes("issuer", "console_client_id") || (changes("client_ids") && node.Text("console_client_id") == "")
	switch {
	case isListed && !hasSecret:
		// An empty secret removes the stored secret.
		r.ConsoleClientSecret = new(string)
	case isListed && (changesClient || changes("has_console_client_secret")):
		// Derive the name of the environment variable from the federation's path. If a file could choose the
		// name, its author could send any secret of a CI job to an issuer that they control.
		name := "PEMBA_CONSOLE_CLIENT_SECRET_" + strings.ToUpper(strings.NewReplacer("/", "_", "-", "_").Replace(node.Path()))
		secret := strings.TrimSpace(os.Getenv(name))
		if secret == "" {
			return nil, fmt.Errorf("%s: %s needs the secret of the console's client; set the variable %s", node.Declared.Position, node, name)
		}
		r.ConsoleClientSecret = &secret
	}
	return r, nil
}
