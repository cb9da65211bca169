// Command openapi generates the OpenAPI 3 description that nodes serve at /openapi.json. It merges the
// two OpenAPI 2 files that protoc-gen-openapiv2 writes for pemba.v1 and pemba.iam.v1.
package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"os"
	"strings"

	"github.com/getkin/kin-openapi/openapi2"
	"github.com/getkin/kin-openapi/openapi2conv"
	"github.com/getkin/kin-openapi/openapi3"

	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

func main() {
	if len(os.Args) != 4 {
		fmt.Fprintln(os.Stderr, "usage: openapi NATIVE IAM TO")
		os.Exit(2)
	}
	if err := convert(os.Args[1], os.Args[2], os.Args[3]); err != nil {
		fmt.Fprintln(os.Stderr, "openapi:", err)
		os.Exit(1)
	}
}

// read reads an OpenAPI 2 file and converts it to OpenAPI 3. It renames the error type to errorName.
func read(file string) (*openapi3.T, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	for _, name := range []string{"rpcStatus", "google.rpc.Status"} {
		text = bytes.ReplaceAll(text, []byte(name), []byte(errorName))
	}
	var old openapi2.T
	if err := json.Unmarshal(text, &old); err != nil {
		return nil, fmt.Errorf("read %s: %w", file, err)
	}
	doc, err := openapi2conv.ToV3(&old)
	if err != nil {
		return nil, fmt.Errorf("convert %s: %w", file, err)
	}
	return doc, nil
}

// convert merges the descriptions of the native API and the IAM API, and writes the result to the output
// file. It also corrects their security schemes, errors and streams.
func convert(nativeFile, iamFile, outFile string) error {
	doc, err := read(nativeFile)
	if err != nil {
		return err
	}
	iam, err := read(iamFile)
	if err != nil {
		return err
	}

	doc.Tags = append(doc.Tags, iam.Tags...)
	maps.Copy(doc.Components.Schemas, iam.Components.Schemas)
	for path, item := range iam.Paths.Map() {
		if strings.HasPrefix(path, "/pemba.iam.v1.AdminService/") {
			item.Post.Security = &openapi3.SecurityRequirements{{"iamToken": {}}}
		}
		doc.Paths.Set(path, item)
	}

	doc.Info = &openapi3.Info{
		Title:   "pemba.v1",
		Version: "v1",
		Description: "The API of pemba as JSON over HTTP/1.1. A list is one document, or one message per line with " +
			"Accept: application/x-ndjson. Streams without end are always lines. " +
			"The description of each method states whether it is stable or beta. A beta method may change in a minor release, " +
			"as may a field that is marked as beta, and a schema that only these use.",
	}

	bearer := &openapi3.SecuritySchemeRef{Value: openapi3.NewSecurityScheme().WithType("http").WithScheme("bearer")}
	doc.Components.SecuritySchemes = openapi3.SecuritySchemes{"key": bearer, "iamToken": bearer}
	doc.Security = openapi3.SecurityRequirements{{"key": {}}, {}}
	doc.Components.Schemas[errorName] = openapi3.NewSchemaRef("", errorSchema())

	// The clients of these methods send streams, which is possible only over gRPC.
	for _, path := range []string{
		pembav1.PermissionService_StreamCheck_FullMethodName,
		pembav1.TupleService_Import_FullMethodName,
	} {
		doc.Paths.Delete(path)
	}
	for path, item := range doc.Paths.Map() {
		describeStream(path, item.Post.Responses.Status(http.StatusOK).Value)
	}

	text, err := json.MarshalIndent(doc, "", " ")
	if err != nil {
		return err
	}
	return os.WriteFile(outFile, append(text, '\n'), 0o666)
}

// describeStream corrects the description of a streaming method's response, and leaves other responses alone.
// The generator assumes that application/json returns one message per line. In pemba, that format is
// application/x-ndjson, and application/json returns one merged document.
func describeStream(path string, response *openapi3.Response) {
	line := response.Content.Get("application/json")
	if line.Schema.Ref != "" || !strings.HasPrefix(line.Schema.Value.Title, "Stream result") {
		return
	}
	const lines = "One message per line. If the stream fails, the last line has the error."
	response.Content = openapi3.Content{"application/x-ndjson": line}
	if path == pembav1.TupleService_Watch_FullMethodName {
		response.WithDescription(lines)
		return
	}
	response.Content["application/json"] = openapi3.NewMediaType().WithSchemaRef(line.Schema.Value.Properties["result"])
	when := "With Accept: application/x-ndjson"
	if path == pembav1.AuditService_ReadAuditTrail_FullMethodName {
		when += ", or with follow"
	}
	response.WithDescription("One document: a page if the request has a limit, otherwise all results. A failure is an error, never a shorter list. " +
		"If the document would be too large, the error has the reason RESPONSE_TOO_LARGE. Only the result of a deletion or its preview is shortened " +
		"instead, and then has listsComplete set to false.\n\n" +
		when + ": " + lines)
}

const errorName = "Error"

// errorSchema returns the schema of an error response, which follows the Connect protocol.
func errorSchema() *openapi3.Schema {
	debug := openapi3.NewObjectSchema().WithProperty("reason", openapi3.NewStringSchema()).WithAnyAdditionalProperties()
	debug.Description = "The detail as JSON. That of the type google.rpc.ErrorInfo has the reason."
	detail := openapi3.NewObjectSchema().WithProperty("type", openapi3.NewStringSchema()).WithProperty("value", openapi3.NewStringSchema()).
		WithProperty("debug", debug)
	return openapi3.NewObjectSchema().WithProperty("code", openapi3.NewStringSchema()).WithProperty("message", openapi3.NewStringSchema()).
		WithProperty("details", openapi3.NewArraySchema().WithItems(detail))
}
