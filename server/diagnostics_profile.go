package server

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"runtime/pprof"
	"slices"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// namedProfile returns one of the runtime's profiles, such as "heap", in pprof's compressed format. It avoids
// the text formats, which would reveal labels and function arguments.
func namedProfile(name string) ([]byte, error) {
	var profile bytes.Buffer
	if err := pprof.Lookup(name).WriteTo(&profile, 0); err != nil {
		return nil, fmt.Errorf("write the %s profile: %w", name, err)
	}
	return withoutLabels(&profile)
}

// cpuProfile measures the process for the duration d. It fails if ctx ends first, or if another CPU profile is running.
func cpuProfile(ctx context.Context, d time.Duration) ([]byte, error) {
	var profile bytes.Buffer
	if err := pprof.StartCPUProfile(&profile); err != nil {
		return nil, &authz.Error{Reason: apierr.Overloaded, Message: "another CPU profile is running", Fix: "retry when it has finished", Err: err}
	}
	defer work.Suspend(ctx).Resume(ctx)
	wait.Sleep(ctx, d)
	pprof.StopCPUProfile()
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	return withoutLabels(&profile)
}

// withoutLabels returns a copy of a compressed profile in which all labels are blank. pemba sets no labels,
// but a library or a program that embeds a node might label goroutines with request data.
func withoutLabels(compressed io.Reader) ([]byte, error) {
	r, err := gzip.NewReader(compressed)
	if err != nil {
		return nil, fmt.Errorf("read a profile: %w", err)
	}
	profile, err := io.ReadAll(r)
	if err != nil {
		return nil, fmt.Errorf("read a profile: %w", err)
	}
	profile, err = eraseLabels(profile)
	if err != nil {
		return nil, fmt.Errorf("read a profile: %w", err)
	}
	var out bytes.Buffer
	w := gzip.NewWriter(&out)
	_, err = w.Write(profile)
	if err := errors.Join(err, w.Close()); err != nil {
		return nil, fmt.Errorf("compress a profile: %w", err)
	}
	return out.Bytes(), nil
}

// stringTableField is the protobuf field number of a profile's string table. All other fields refer to
// strings by their index in this table. See profile.proto in github.com/google/pprof.
const stringTableField = 6

// harmlessStrings lists the strings in a profile that are safe to keep, because they describe only the
// binary. Each key is the field number of a message in the profile. Its value lists the safe string fields
// within that message.
var harmlessStrings = map[protowire.Number][]protowire.Number{
	1:  {1, 2},    // sample_type: type, unit
	3:  {5, 6},    // mapping: filename, build_id
	5:  {2, 3, 4}, // function: name, system_name, filename
	11: {1, 2},    // period_type: type, unit
}

// eraseLabels returns a copy of an encoded profile in which all strings are blank, except those listed in
// harmlessStrings.
func eraseLabels(profile []byte) ([]byte, error) {
	fields, err := splitFields(profile)
	if err != nil {
		return nil, err
	}
	isHarmless, err := findHarmlessStrings(fields)
	if err != nil {
		return nil, err
	}

	var erased []byte
	var index uint64
	for _, f := range fields {
		value := f.value
		if f.number == stringTableField {
			if !isHarmless[index] {
				value = protowire.AppendString(nil, "")
			}
			index++
		}
		erased = protowire.AppendTag(erased, f.number, f.wireType)
		erased = append(erased, value...)
	}
	return erased, nil
}

// findHarmlessStrings returns the string table indexes that the fields listed in harmlessStrings refer to.
func findHarmlessStrings(fields []wireField) (map[uint64]bool, error) {
	isHarmless := map[uint64]bool{}
	for _, f := range fields {
		references := harmlessStrings[f.number]
		if len(references) == 0 {
			continue
		}

		message, _ := protowire.ConsumeBytes(f.value) // splitFields has checked the length
		innerFields, err := splitFields(message)
		if err != nil {
			return nil, err
		}
		for _, inner := range innerFields {
			if slices.Contains(references, inner.number) {
				index, _ := protowire.ConsumeVarint(inner.value)
				isHarmless[index] = true
			}
		}
	}
	return isHarmless, nil
}

// A wireField is a field of an encoded protobuf message. Its value is the raw encoding, without the tag.
type wireField struct {
	number   protowire.Number
	wireType protowire.Type
	value    []byte
}

func splitFields(message []byte) ([]wireField, error) {
	var fields []wireField
	for len(message) > 0 {
		number, wireType, size := protowire.ConsumeField(message)
		if size < 0 {
			return nil, protowire.ParseError(size)
		}
		_, _, tagSize := protowire.ConsumeTag(message)
		fields = append(fields, wireField{number: number, wireType: wireType, value: message[tagSize:size]})
		message = message[size:]
	}
	return fields, nil
}
