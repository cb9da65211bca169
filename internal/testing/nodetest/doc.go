// Package nodetest calls the JSON API with the npm package @connectrpc/connect-node. "make nodetest" runs it.
package nodetest
