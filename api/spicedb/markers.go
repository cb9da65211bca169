package spicedb

import (
	"fmt"

	"github.com/pemba-authz/pemba/api/guard/excerpt"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// markerOf returns the phrase that applications search for in SpiceDB's message for e, or "" if there is
// none. Such phrases are effectively part of the API. Errors that exist only in pemba never get a phrase. The
// mapping and the metadata must come from the refine function.
func markerOf(e *authz.Error, m errorMapping, metadata map[string]string) string {
	switch {
	case m == noSchemaToRead:
		// Applications search for both spellings.
		return "No schema has been defined (no schema has been defined)"
	case e.Reason == apierr.SchemaNotFound:
		// SpiceDB's message also names the request's first type, but e does not record it.
		return "object definition not found"
	case m == mappingOf(apierr.TypeNotFound):
		return fmt.Sprintf("object definition `%s` not found", metadata["definition_name"])
	case m == mappingOf(apierr.RelationNotFound):
		return fmt.Sprintf("relation/permission `%s` not found under definition `%s`", metadata["relation_or_permission_name"], metadata["definition_name"])
	case m == mappingOf(apierr.TupleAlreadyExists):
		return fmt.Sprintf("could not CREATE relationship `%s`, as it already existed", excerpt.Truncate(e.Value, maxErrorText/2))
	case metadata["precondition_operation"] != "":
		// This metadata entry is set only if a precondition in the request has failed.
		return "unable to satisfy write precondition"
	}
	return ""
}
