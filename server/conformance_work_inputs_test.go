//go:build unix

package server

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// This file generates requests whose cost is the product of their parts. They are written as JSON, in which
// TENANT stands for the tenant "shop" and STORE for an OpenFGA store.

// joined returns n copies of format, separated by sep. In each copy, # is replaced by its index.
func joined(n int, sep, format string) string {
	parts := make([]string, n)
	for i := range parts {
		parts[i] = strings.ReplaceAll(format, "#", strconv.Itoa(i))
	}
	return strings.Join(parts, sep)
}

func array(n int, format string) string { return "[" + joined(n, ",", format) + "]" }

func quoted(text string) string {
	encoded, _ := json.Marshal(text) // cannot fail for a string
	return string(encoded)
}

// longName has the most bytes that the name of a relation can have once an index is appended.
var longName = strings.Repeat("n", 58)

// workSchema is the schema of the tenant "shop". Each tuple of doc:a takes milliseconds to evaluate.
// The caveat skips its loops for largeContext, which would exceed the cost limit. Every input must succeed if it runs to
// completion, because a fast machine may finish it before the test cancels it.
var workSchema = `
caveat slow(nums list<int>, salt int) { (size(nums) > 100 || nums.all(x, nums.all(y, x + y + salt >= 0))) && salt < 0 }
definition user {}
definition doc {
	relation viewer: user | user:* with slow | user with slow
	relation parent: doc
	permission view = viewer + parent->view
` + joined(2000, "\n", "permission "+longName+"# = view") + "}"

var (
	listContext = `{"nums":` + array(100, "1") + `}`
	// largeContext is a context that takes far more memory than its text.
	largeContext = `{"nums":` + array(9000, "1") + `,"salt":1}`
)

// partialSchema returns a short schema that expands to many relations with long names.
func partialSchema(types int) string {
	return "use partial\ndefinition user {}\npartial common {\n" + joined(40, "\n", "relation "+longName+"#: user") + "\n}\n" +
		joined(types, "\n", "definition t# {\n...common\n}")
}

// shapeSchema returns a schema whose relations accept n types each, and whose arrows lead to all of them.
func shapeSchema(n int) string {
	return joined(n, "\n", "definition t# { relation member: t#; }") + "\ndefinition wide {\n" +
		joined(4, "\n", "relation r#: "+joined(n, " | ", "t#")) + "\n" + joined(20, "\n", "permission p# = r0->member + r1->member") + "\n}"
}

// caveatSchema returns a schema with n caveats that are slow to compile.
func caveatSchema(n int) string {
	return joined(n, "\n", "caveat c#(a int) { ["+joined(400, ",", "a+a")+"].size() > 0 }") + "\ndefinition user {}"
}

// withSchemas returns a request for each kind of schema. In format, SCHEMA stands for the schema.
func withSchemas(format string) []string {
	var requests []string
	for _, text := range []string{partialSchema(200), shapeSchema(2000), caveatSchema(20)} {
		requests = append(requests, strings.ReplaceAll(format, "SCHEMA", quoted(text)))
	}
	return requests
}

// workInputs returns the generators of requests, by the names that testdata/work.txt uses. bulk multiplies the
// parts that make a request large, and is at most 12.
func workInputs(bulk int) map[string][]string {
	const (
		docA, ann   = `{"type":"doc","id":"a"}`, `{"type":"user","id":"ann"}`
		nativeQuery = `"object":` + docA + `,"permission":"view","subject":` + ann
		spiceDoc    = `{"objectType":"doc","objectId":"a"}`
		spiceAnn    = `{"object":{"objectType":"user","objectId":"ann"}}`
		spiceQuery  = `"resource":` + spiceDoc + `,"permission":"view","subject":` + spiceAnn
		fgaKey      = `{"user":"user:ann","relation":"viewer","object":"doc:a"}`
		zenQuery    = `"subject":{"type":"user","id":"ann"},"action":{"name":"viewer"},"resource":{"type":"doc","id":"a"}`
	)

	var (
		salt  = `"contextJson":"{\"salt\":1}"`
		heavy = `{"object":{"type":"doc","id":"c#"},"relation":"viewer","subject":` + ann +
			`,"caveat":{"name":"slow","contextJson":` + quoted(largeContext) + `}}`
		contextual = `"contextualTuples":` + array(5*bulk, heavy)
		query      = `"tenant":"TENANT",` + nativeQuery + "," + salt + "," + contextual
		updates    = `"updates":` + array(min(20*bulk, 100), `{"operation":"OPERATION_TOUCH","tuple":`+heavy+`}`)
		batches    = []string{
			`{"tenant":"TENANT","items":` + array(1000, `{`+nativeQuery+`,`+salt+`}`) + `,` + contextual + `}`,
			`{"tenant":"TENANT","items":` + array(1000, `{"object":`+docA+`,"permission":"x`+longName+`#","subject":`+ann+`}`) + `}`,
			`{"tenant":"TENANT","items":` + array(min(20*bulk, 35), `{`+nativeQuery+`,"contextJson":`+quoted(`{"n":#,"a":`+array(20000, "{}")+`}`)+`}`) + `}`,
		}
		spiceTuple = `{"resource":{"objectType":"doc","objectId":"s#"},"relation":"viewer","subject":` + spiceAnn +
			`,"optionalCaveat":{"caveatName":"slow","context":` + largeContext + `}}`
		fgaTuple = `{"user":"user:ann","relation":"viewer","object":"doc:c#","condition":{"name":"slow","context":` + largeContext + `}}`
		fgaMore  = `"context":{"salt":1,"nums":` + array(100, "1") + `},"contextual_tuples":{"tuple_keys":` + array(min(bulk, 5), fgaTuple) + `}`
		zenMore  = `"context":{"salt":1,"nums":` + array(100, "1") + `,"unused":` + array(min(5000*bulk, 50_000), "1") + `}`
		this     = `"r#":{"this":{}}`
		accepts  = `"r#":{"directly_related_user_types":` + array(90, `{"type":"t#"}`) + `}`
	)

	return map[string][]string{
		"check":        {`{` + query + `}`},
		"explain":      {`{"check":{` + query + `},"includeRemedies":true,"includeSufficientTuples":true}`},
		"batch":        batches,
		"stream":       {`{"batch":` + batches[0] + `}`},
		"permissions":  {`{"tenant":"TENANT","object":` + docA + `,"subject":` + ann + `,"contextJson":` + quoted(largeContext) + `,` + contextual + `}`},
		"objects":      {`{"tenant":"TENANT","type":"doc","permission":"view","subject":` + ann + `,` + salt + `,` + contextual + `}`},
		"subjects":     {`{"tenant":"TENANT","object":` + docA + `,"permission":"view","subjectType":"user",` + salt + `,` + contextual + `}`},
		"expand":       {`{"tenant":"TENANT","object":` + docA + `,"permission":"view",` + contextual + `}`},
		"review":       {`{"tenant":"TENANT","target":` + docA + `,"includeAuthors":true}`, `{"tenant":"TENANT","target":` + ann + `,"csv":true}`},
		"review-all":   {`{"tenant":"TENANT","wholeTenant":true}`},
		"offboarding":  {`{"tenant":"TENANT","subject":` + ann + `}`},
		"updates":      {`{"tenant":"TENANT",` + updates + `}`},
		"tenant":       {`{"tenant":"TENANT"}`, `{"tenant":"wide"}`},
		"schema":       withSchemas(`{"tenant":"wide","schema":SCHEMA}`),
		"spicedb-diff": withSchemas(`{"comparison_schema":SCHEMA}`),
		"draft":        withSchemas(`{"schema":SCHEMA}`),
		"restore":      withSchemas(`{"tenant":"restored","source":"backup","schema":SCHEMA}`)[:1],
		"diff-checks":  {`{"tenant":"TENANT","schema":` + quoted(workSchema) + `,"checks":` + array(1000, `{"item":{`+nativeQuery+`,`+salt+`}}`) + `}`},

		"spicedb-check":     {`{` + spiceQuery + `,"context":` + `{"salt":1}` + `,"withTracing":true}`},
		"spicedb-batch":     {`{"items":` + array(500*bulk, `{`+spiceQuery+`,"context":{"salt":#}}`) + `}`},
		"spicedb-resources": {`{"resourceObjectType":"doc","permission":"view","subject":` + spiceAnn + `,"context":{"salt":1}}`},
		"spicedb-subjects":  {`{"resource":` + spiceDoc + `,"permission":"view","subjectObjectType":"user","context":{"salt":1}}`},
		"spicedb-write":     {`{"updates":` + array(bulk, `{"operation":"OPERATION_TOUCH","relationship":`+spiceTuple+`}`) + `}`},
		"spicedb-import":    {`{"relationships":` + array(bulk, strings.Replace(spiceTuple, "s#", "UNIQUE#", 1)) + `}`},
		"spicedb-empty":     {`{}`},

		"openfga-check": {`{"store_id":"STORE","tuple_key":` + fgaKey + `,` + fgaMore + `}`},
		"openfga-batch": {`{"store_id":"STORE","checks":` +
			array(200, `{"correlation_id":"c#","tuple_key":`+fgaKey+`,"context":{"salt":#,"nums":`+array(100, "1")+`}}`) + `}`},
		"openfga-objects": {`{"store_id":"STORE","type":"doc","relation":"viewer","user":"user:ann",` + fgaMore + `}`},
		"openfga-model": {`{"store_id":"MODELS","schema_version":"1.1","type_definitions":[` + joined(90, ",", `{"type":"t#"}`) +
			`,{"type":"wide","relations":{` + joined(200, ",", this) + `},"metadata":{"relations":{` + joined(200, ",", accepts) + `}}}]}`},
		"authzen-batch":   {`{"store_id":"STORE",` + zenQuery + `,` + zenMore + `,"evaluations":` + array(1000, "{}") + `}`},
		"authzen-one":     {`{"store_id":"STORE",` + zenQuery + `,` + zenMore + `}`},
		"iam-batch":       {`{"iamToken":"IAMTOKEN","explain":true,"actions":` + array(1000, iamAction) + `}`},
		"validation-file": {"schema: |-\n  " + strings.ReplaceAll(caveatSchema(20), "\n", "\n  ") + "\n"},
	}
}

const iamAction = `{"permission":"resource-manager.folders.get","resourcePath":[{"kind":"resource-manager.folder","id":"f#"}]}`

// fgaModel is the model of the store, in which the tuple of doc:a takes milliseconds to evaluate.
const fgaModel = `{"store_id":"STORE","schema_version":"1.1","type_definitions":[{"type":"user"},{"type":"doc","relations":{"viewer":{"this":{}}},
	"metadata":{"relations":{"viewer":{"directly_related_user_types":[{"type":"user","condition":"slow"}]}}}}],
	"conditions":{"slow":{"name":"slow","expression":"size(nums) > 100 || nums.all(x, nums.all(y, x + y + salt >= 0))","parameters":{
	"salt":{"type_name":"TYPE_NAME_INT"},"nums":{"type_name":"TYPE_NAME_LIST","generic_types":[{"type_name":"TYPE_NAME_INT"}]}}}}}`

// workTuples returns a write that gives doc:a n parents, each with a caveat that is slow and false.
func workTuples(n int) string {
	const touch = `{"operation":"OPERATION_TOUCH","tuple":{"object":{"type":"doc","id":"%s"},"relation":"%s","subject":{"type":"%s","id":"%s"}%s}}`
	caveat := `,"caveat":{"name":"slow","contextJson":` + quoted(strings.Replace(listContext, "[1", "[#", 1)) + `}`
	return `{"tenant":"TENANT","updates":` +
		array(n, fmt.Sprintf(touch, "a", "parent", "doc", "p#", "")+","+fmt.Sprintf(touch, "p#", "viewer", "user", "ann", caveat)) + `}`
}

// inflate gives each empty string of a message a long value, and each list the given number of elements.
// Lists in these elements get a tenth of that number.
func inflate(m protoreflect.Message, elements, depth int) {
	long := protoreflect.ValueOfString(strings.Repeat(longName, 4))
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		isString, isMessage := f.Kind() == protoreflect.StringKind, f.Message() != nil && depth > 0
		switch oneof := f.ContainingOneof(); {
		case f.IsMap(), !isString && !isMessage, oneof != nil && m.WhichOneof(oneof) != nil && !m.Has(f):
			// The field stays as it is.
		case f.IsList():
			list := m.Mutable(f).List()
			for list.Len() < elements {
				if isString {
					list.Append(long)
				} else {
					inflate(list.AppendMutable().Message(), elements/10, depth-1)
				}
			}
		case isMessage:
			inflate(m.Mutable(f).Message(), elements, depth-1)
		case !m.Has(f):
			m.Set(f, long)
		}
	}
}
