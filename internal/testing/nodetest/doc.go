// Package nodetest calls the JSON API with the npm package @connectrpc/connect-node, and SpiceDB's API with
// @authzed/authzed-node. "make integration ONLY=node" runs it.
package nodetest
