package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/tuple"
)

// ParseTupleLine parses a tuple in text form, or in the form that commands print with --json.
func ParseTupleLine(line string) (tuple.Tuple, error) {
	if !strings.HasPrefix(line, "{") {
		return tuple.ParseTuple(line)
	}

	decoder := json.NewDecoder(strings.NewReader(line))
	decoder.DisallowUnknownFields()
	// The pointers distinguish an empty value from a missing one. An empty value must be an error, because
	// silently dropping a caveat or an expiry would grant more access.
	var j struct {
		TupleJSON
		Caveat  *string `json:"caveat"`
		Expires *string `json:"expire_time"`
	}

	err := decoder.Decode(&j)
	if (j.Caveat != nil && *j.Caveat == "") || (j.Expires != nil && *j.Expires == "") {
		return tuple.Tuple{}, fmt.Errorf("tuple %q: a caveat or an expiry is empty; give a value, or omit the field", line)
	}
	if err == nil && decoder.More() {
		err = errors.New("unexpected text after the object")
	}
	if err != nil {
		return tuple.Tuple{}, fmt.Errorf(`tuple %q: expected {"object":"doc:readme","relation":"viewer","subject":"user:ann"}: %w`, line, err)
	}

	if j.Caveat != nil {
		j.TupleJSON.Caveat = *j.Caveat
	}
	if j.Expires != nil {
		j.TupleJSON.Expires = *j.Expires
	}
	return tupleFromJSON(j.TupleJSON)
}

// tupleFromJSON converts the JSON form of a tuple and validates the result.
func tupleFromJSON(j TupleJSON) (tuple.Tuple, error) {
	object, err := tuple.ParseObject(j.Object)
	if err != nil {
		return tuple.Tuple{}, err
	}
	subject, err := tuple.ParseSubject(j.Subject)
	if err != nil {
		return tuple.Tuple{}, err
	}
	caveatContext, err := tuple.CanonicalContext(j.Context)
	if err != nil {
		return tuple.Tuple{}, err
	}
	t := tuple.Tuple{Object: object, Relation: j.Relation, Subject: subject, Caveat: j.Caveat, Context: caveatContext}
	if j.Expires != "" {
		parsed, err := time.Parse(time.RFC3339Nano, j.Expires)
		expires := tuple.ExpireAt(parsed)
		if err != nil || !expires.IsValid() {
			return t, &tuple.FieldError{Field: "expire_time", Value: j.Expires, Hint: "an expiry looks like 2030-01-02T15:04:05Z and must be after 1970"}
		}
		t.ExpireTime = expires
	}
	return t, t.Validate()
}
