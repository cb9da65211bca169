package iam

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/pemba-authz/pemba/authz"
	core "github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/proto/apierr"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// checkToken returns an error if an IAM token is empty or too long. An empty token must be rejected
// here, because package core would treat it as an anonymous caller.
func checkToken(token string) error {
	switch {
	case token == "":
		return missing("iam_token", "send the caller's token, or set anonymous")
	case len(token) > maxIAMToken:
		return invalid("iam_token", "it is longer than 4,096 bytes", "send the token as the caller sent it")
	}
	return nil
}

// checkAPIKey returns an error if an API key is empty or too long.
func checkAPIKey(secret string) error {
	switch {
	case secret == "":
		return missing("api_key", "send the caller's API key, or set anonymous")
	case len(secret) > maxAPIKey:
		return invalid("api_key", "it is longer than 256 bytes", "send the API key as the caller sent it")
	}
	return nil
}

// maxPresignedSeconds is the longest lifetime of a presigned URL, which is a week.
const maxPresignedSeconds = 7 * 24 * 60 * 60

// signatureOf converts a request signature and checks its fields against the limits in
// signature.proto. Signatures that package client/sigv4 extracts from a request meet these limits.
func signatureOf(signature *pb.Signature) (*core.Signature, error) {
	for _, f := range []struct {
		name, value string
		min, max    int
	}{
		{name: "access_key_id", value: signature.GetAccessKeyId(), min: 1, max: 64},
		{name: "session_token", value: signature.GetSessionToken(), max: 4096},
		{name: "string_to_sign", value: signature.GetStringToSign(), min: 1, max: 512},
		{name: "signature", value: signature.GetSignature(), min: 64, max: 64},
		{name: "region", value: signature.GetRegion(), min: 1, max: 64},
		{name: "service", value: signature.GetService(), min: 1, max: 64},
		{name: "alternative_string_to_sign", value: signature.GetAlternativeStringToSign(), max: 512},
	} {
		switch {
		case f.value == "" && f.min > 0:
			return nil, missing("signature."+f.name, "set it as client/sigv4 does")
		case len(f.value) < f.min || len(f.value) > f.max:
			return nil, invalid("signature."+f.name, "it has the wrong length", fmt.Sprintf("send %d to %d bytes", f.min, f.max))
		}
	}

	if signature.GetSignTime().GetSeconds() <= 0 {
		return nil, missing("signature.sign_time", "set it to the time of the signature")
	}

	// Reject fractional seconds instead of truncating them. Truncation could produce 0, which means the
	// default lifetime of 15 minutes.
	lifetime := signature.GetValidDuration()
	if lifetime.GetSeconds() < 0 || lifetime.GetSeconds() > maxPresignedSeconds || lifetime.GetNanos() != 0 {
		return nil, invalid("signature.valid_duration", "it is out of range", "send 1 to 604,800 whole seconds, or omit it")
	}

	return &core.Signature{
		AccessKeyID:  signature.GetAccessKeyId(),
		SessionToken: signature.GetSessionToken(),
		StringToSign: signature.GetStringToSign(),
		Signature:    signature.GetSignature(),
		SignedAt:     signature.GetSignTime().GetSeconds(),
		ExpiresIn:    lifetime.GetSeconds(),
		Region:       signature.GetRegion(),
		Service:      signature.GetService(),
		Alternative:  signature.GetAlternativeStringToSign(),
	}, nil
}

// requireSubject converts a subject that the calling service has already authenticated. It rejects an empty
// type or ID, because package core would treat an empty subject as an anonymous caller.
func requireSubject(typ, id string) (core.Subject, error) {
	switch {
	case typ == "":
		return core.Subject{}, missing("subject.type", "set it to userAccount, serviceAccount or federatedUser")
	case id == "":
		return core.Subject{}, missing("subject.id", "set it to the ID of the subject")
	}
	return core.Subject{Type: core.SubjectType(typ), ID: id}, nil
}

func noIdentity() error {
	return missing("identity", "set iam_token, api_key, signature, subject or anonymous")
}

// missing returns the error for a required field that is absent. The fix argument tells the client what to
// do.
func missing(field, fix string) error {
	return &authz.Error{Reason: apierr.MissingField, Field: field, Message: field + " is missing", Fix: fix}
}

// elementField returns the path of element i of a repeated field, such as "actions[3]".
func elementField(field string, i int) string { return field + "[" + strconv.Itoa(i) + "]" }

// pathOf converts a resource path. The path must not be empty, and each element needs a kind and an ID.
func pathOf(field string, path []*pb.Resource) ([]core.Resource, error) {
	if len(path) == 0 {
		return nil, missing(field, "set it to the resource to check")
	}
	out := make([]core.Resource, len(path))
	for i, r := range path {
		out[i] = coreResource(r)
		if out[i].Kind == "" || out[i].ID == "" {
			return nil, missing(elementField(field, i), "a resource needs a kind and an ID")
		}
	}
	return out, nil
}

// consistencyOf converts a request's consistency requirement. The default is authz.Any.
func consistencyOf(c *pembav1.Consistency) (authz.Consistency, error) {
	switch level := c.GetMode().(type) {
	case *pembav1.Consistency_Latest:
		return authz.Consistency{Mode: authz.Latest}, nil
	case *pembav1.Consistency_AtLeast:
		return tokenConsistency(authz.AtLeast, "consistency.at_least", level.AtLeast)
	case *pembav1.Consistency_Exactly:
		return tokenConsistency(authz.Exactly, "consistency.exactly", level.Exactly)
	}
	if len(c.ProtoReflect().GetUnknown()) > 0 {
		// The client requested a mode that this version does not know. Falling back to the weakest mode could
		// return staler data than the client accepts.
		return authz.Consistency{}, invalid("consistency", "unknown level", "use any, at_least, exactly or latest")
	}
	return authz.Consistency{Mode: authz.Any}, nil
}

// tokenConsistency returns the consistency for a mode that needs a token, and validates the token.
func tokenConsistency(level authz.ConsistencyMode, field, token string) (authz.Consistency, error) {
	switch {
	case token == "":
		return authz.Consistency{}, missing(field, "send the token of an earlier response")
	case len(token) > maxConsistencyToken:
		return authz.Consistency{}, invalid(field, "a token has at most 256 bytes", "send it exactly as you received it")
	}
	return authz.Consistency{Mode: level, Token: token}, nil
}

// accessError rewrites the field name in err to match the field's path in an AccessService request. Only
// errors about the consistency token or a resource's kind need this. Other errors are returned unchanged.
func accessError(err error, c authz.Consistency) error {
	var e *authz.Error
	if !errors.As(err, &e) {
		return err
	}
	renamed := *e
	switch {
	case c.Mode == authz.AtLeast && concernsToken(e):
		renamed.Field = "consistency.at_least"
	case c.Mode == authz.Exactly && concernsToken(e):
		renamed.Field = "consistency.exactly"
	case strings.HasSuffix(e.Field, "].type"):
		// In a resource path, this API says "kind" where package core says "type".
		renamed.Field = strings.TrimSuffix(e.Field, "type") + "kind"
	default:
		return err
	}
	return &renamed
}

// concernsToken reports whether e is an error about the consistency token. An out-of-range error without a
// field name also counts. It means that a revision cannot be read, and the token is what selects the
// revision.
func concernsToken(e *authz.Error) bool {
	return strings.HasPrefix(e.Field, "consistency") || (e.Code() == apierr.CodeOutOfRange && e.Field == "")
}
