package server

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
)

// A keysFile parses the file named by Config.KeysFile. "#" begins a comment. A line has one of three
// forms, for a key, a client certificate and an ID token:
//
//	NAME HASH [RESTRICTION...]
//	cert:NAME RESTRICTION...
//	oidc:CLAIM=VALUE RESTRICTION...
//
// In the last two forms, "%", space and "#" are percent-encoded (see escapeName).
type keysFile struct {
	name        string
	hasClientCA bool // clients can have certificates
	hasIssuer   bool // clients can have ID tokens
}

// loadKeys reads the keys file of a configuration.
func loadKeys(log *slog.Logger, c *Config) (*reloader[callerTable], error) {
	f := &keysFile{name: c.KeysFile, hasClientCA: c.TLSClientCA != "", hasIssuer: c.OIDC.Issuer != ""}
	loaded, err := newReloader(log, func(contents [][]byte, previous *callerTable) (*callerTable, error) {
		return f.parse(contents[0], previous)
	}, c.KeysFile)
	if err != nil {
		return nil, err
	}
	var unrestricted []string
	for _, client := range loaded.current().clients {
		if client.Privileges == nil && !slices.Contains(unrestricted, client.Name) {
			unrestricted = append(unrestricted, client.Name)
		}
	}
	if len(unrestricted) > 0 {
		log.Warn(`keys without restrictions may do everything, for example delete every tenant; add "scopes=" to their lines`,
			"file", c.KeysFile, "keys", unrestricted)
	}
	return loaded, nil
}

// parse parses the content of the file. It also receives the current table, which is nil at startup.
//
// If a reloaded file has errors, parse returns the first error together with a restricted copy of the current
// table. In that copy, revocations have taken effect, but no caller has gained any privilege.
func (f *keysFile) parse(data []byte, previous *callerTable) (*callerTable, error) {
	lines, err := f.validLines(string(data))
	switch {
	case err == nil:
		return newCallerTable(lines, previous), nil
	case previous == nil:
		return nil, err
	}
	return newCallerTable(previous.restrictedBy(lines), previous), fmt.Errorf("%w; until that is fixed, callers can only lose privileges", err)
}

// validLines returns the lines that can be parsed, including duplicates, and the first error.
func (f *keysFile) validLines(text string) (lines []callerLine, firstErr error) {
	seen := map[callerID]bool{}
	for i, text := range strings.Split(text, "\n") {
		text, _, _ = strings.Cut(text, "#")
		fields := strings.Fields(text)
		if len(fields) == 0 {
			continue
		}

		l, err := f.parseLine(fields)
		if err == nil {
			if seen[l.id()] {
				err = duplicateError(&l)
			}
			lines = append(lines, l)
			seen[l.id()] = true
		}
		if err != nil {
			firstErr = cmp.Or(firstErr, fmt.Errorf("%s:%d: %w", f.name, i+1, err))
		}
	}

	switch {
	case firstErr != nil:
		// An error in a specific line takes precedence.
	case len(lines) == 0:
		firstErr = fmt.Errorf("%s has no keys, so no client can connect; \"pemba key create NAME --keys-file %s\" adds one", f.name, f.name)
	case len(lines) > maxKeys:
		firstErr = fmt.Errorf("%s has %d keys; the limit is %d", f.name, len(lines), maxKeys)
	}
	return lines, firstErr
}

// duplicateError returns the error for a line whose caller already has an earlier line.
func duplicateError(l *callerLine) error {
	switch l.kind {
	case guard.CredentialKey:
		return errors.New("duplicate key")
	case guard.CredentialCertificate:
		return fmt.Errorf("duplicate certificate %q", l.name)
	}
	return fmt.Errorf("duplicate %s", l.label())
}

// parseLine parses the words of a line. An unknown word is an error, because it might be a misspelled
// restriction, and ignoring it would allow too much.
func (f *keysFile) parseLine(fields []string) (callerLine, error) {
	kind, subject, hasKind := strings.Cut(fields[0], ":")
	isKey := !hasKind
	restrictions := fields[1:]
	switch {
	case isKey && len(fields) == 1:
		return callerLine{}, errors.New(`1 word; expected NAME HASH, as "pemba key create NAME" prints it`)
	case isKey:
		restrictions = fields[2:]
	case !slices.ContainsFunc(restrictions, func(word string) bool { return strings.HasPrefix(word, "scopes=") }):
		return callerLine{}, errors.New(`"scopes=" is missing; to allow everything, write "scopes=all"`)
	}
	r, err := parsePrivileges(restrictions)
	switch {
	case err != nil:
		return callerLine{}, err
	case isKey:
		return parseKey(fields[0], fields[1], r)
	case kind == "cert":
		return f.parseCertificate(unescapeName(subject), r)
	case kind == "oidc":
		return f.parseClaim(unescapeName(subject), r)
	}
	return callerLine{}, fmt.Errorf("%q: expected NAME HASH, cert:NAME or oidc:CLAIM=VALUE", fields[0])
}

// escapeName writes the name of a certificate or a claim as one word of a keys file.
func escapeName(name string) string {
	return strings.NewReplacer("%", "%25", " ", "%20", "#", "%23").Replace(name)
}

// unescapeName is the inverse of escapeName. Other uses of "%" stay as they are.
func unescapeName(word string) string {
	return strings.NewReplacer("%25", "%", "%20", " ", "%23", "#").Replace(word)
}

// parseKey parses the name and hash from a key's line, and returns a callerLine with the privileges p.
func parseKey(name, hash string, p *authz.Privileges) (callerLine, error) {
	if err := checkKeyName(name); err != nil {
		return callerLine{}, err
	}
	sum, err := hex.DecodeString(hash)
	if err != nil || len(sum) != sha256.Size {
		return callerLine{}, errors.New(`the second word is not a SHA-256 hash in hexadecimal; expected NAME HASH, as "pemba key create NAME" prints it`)
	}
	return callerLine{kind: guard.CredentialKey, name: name, hash: [sha256.Size]byte(sum), privileges: p}, nil
}

// parseCertificate returns a callerLine that grants the privileges p to the named certificate.
func (f *keysFile) parseCertificate(name string, p *authz.Privileges) (callerLine, error) {
	switch {
	case !f.hasClientCA:
		return callerLine{}, errors.New("cert: requires --tls-client-ca")
	case name == "":
		return callerLine{}, errors.New("expected cert:NAME, with the first URI or DNS name of the certificate, or else its common name")
	}
	return callerLine{kind: guard.CredentialCertificate, name: name, privileges: p}, nil
}

// parseClaim parses the CLAIM=VALUE part of an ID token line, and returns a callerLine with the privileges p.
func (f *keysFile) parseClaim(text string, p *authz.Privileges) (callerLine, error) {
	claim, value, _ := strings.Cut(text, "=")
	switch {
	case !f.hasIssuer:
		return callerLine{}, errors.New("oidc: requires --oidc-issuer and --oidc-audience")
	case claim == "" || value == "":
		return callerLine{}, errors.New("expected oidc:CLAIM=VALUE, for example oidc:groups=platform")
	}
	return callerLine{kind: guard.CredentialIDToken, name: claim, value: value, privileges: p}, nil
}

// parsePrivileges parses restrictions of the form NAME=VALUE. Each restriction removes privileges from an
// otherwise unrestricted caller. If there are no restrictions, it returns nil, which allows everything.
func parsePrivileges(restrictions []string) (*authz.Privileges, error) {
	if len(restrictions) == 0 {
		return nil, nil
	}

	p := &authz.Privileges{Scopes: authz.AllScopes}
	seen := map[string]bool{}
	for _, word := range restrictions {
		name, value, hasValue := strings.Cut(word, "=")
		// The error does not quote the word, because it could be a key.
		if !hasValue {
			return nil, errors.New("a word has no \"=\"; " + knownRestrictions)
		}
		if seen[name] {
			return nil, fmt.Errorf("%s= occurs twice", name)
		}
		seen[name] = true

		if err := parseRestriction(p, name, value); err != nil {
			return nil, fmt.Errorf("%q: %w", word, err)
		}
	}
	if p.Tenants == nil {
		return p, nil
	}

	// A caller that is limited to some tenants cannot have cluster-wide scopes. Listing such a scope
	// explicitly is an error. With "scopes=all", these scopes are silently dropped.
	if conflicting := p.Scopes & authz.ClusterScopes; conflicting != 0 && p.Scopes != authz.AllScopes {
		return nil, fmt.Errorf("scopes=%s concerns all tenants and is not possible with tenants=", strings.Join(conflicting.Names(), ","))
	}
	p.Scopes &^= authz.ClusterScopes
	return p, nil
}

const knownRestrictions = "expected scopes=, tenants=, max-tenants=, expires-at= or rate-limit="

// parseRestriction applies the restriction name=value to p.
func parseRestriction(p *authz.Privileges, name, value string) (err error) {
	switch name {
	case "scopes":
		p.Scopes, err = parseScopes(value)
	case "tenants":
		for _, pattern := range strings.Split(value, ",") {
			if !authz.ValidTenantPattern(pattern) {
				return fmt.Errorf("%q is neither the name of a tenant nor PREFIX*", pattern)
			}
			p.Tenants = append(p.Tenants, pattern)
		}
	case "max-tenants":
		p.MaxTenants, err = strconv.Atoi(value)
		if err != nil || p.MaxTenants < 1 {
			return errors.New("expected a number of at least 1")
		}
	case "expires-at":
		p.Expires, err = time.Parse(time.DateOnly, value)
		if err != nil {
			p.Expires, err = time.Parse(time.RFC3339, value)
		}
		if err != nil {
			return errors.New("expected a date such as 2027-01-31, or a time such as 2027-01-31T18:00:00Z")
		}
	case "rate-limit":
		p.Rate, err = parseLimit(value)
	default:
		return errors.New("unknown restriction; " + knownRestrictions)
	}
	return err
}

func parseScopes(value string) (all authz.Scopes, err error) {
	if value == "all" {
		return authz.AllScopes, nil
	}
	for _, name := range strings.Split(value, ",") {
		scope := authz.ParseScope(name)
		if scope == 0 {
			return 0, fmt.Errorf("unknown scope %q; expected all, or some of %s", name, strings.Join(authz.AllScopes.Names(), ","))
		}
		all |= scope
	}
	return all, nil
}

func parseLimit(value string) (*authz.RateLimit, error) {
	n, err := strconv.Atoi(value)
	if err != nil || n < 1 || n > authz.MaxRateLimit {
		return nil, fmt.Errorf("expected a number per second from 1 to %d", authz.MaxRateLimit)
	}
	return authz.NewRateLimit(n), nil
}
