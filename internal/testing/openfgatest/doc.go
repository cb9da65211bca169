// Package openfgatest has the helpers that the tests of internal/api/openfga and internal/api/authzen
// share. It starts a whole node, and sends the same requests to it over gRPC and over HTTP.
package openfgatest
