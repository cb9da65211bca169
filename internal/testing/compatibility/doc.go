// Package compatibility tests the promise of docs/compatibility.md: this version of pemba reads what the earlier
// ones have written.
//
// Each directory in testdata holds the fixtures of one version, which "make fixtures" has written. They never change:
//
//	formats.txt    the version of each format, and a digest of the database's SQL
//	reasons.txt    the reasons of errors, with their status codes
//	api.binpb.gz   the image of the API, for "buf breaking"
//	raft.zip       a data directory, a plain archive and an encrypted one
//	database.zip   a plain SQL dump of the database's tables
//
// Both zip files also have the keys for their data, which protect nothing else, and exchanges.json. That file
// lists requests with the answers of that version, and with the consistency tokens that it has issued.
//
// The tests that start nodes have the build tag "external". Run them with "make integration ONLY=compatibility".
package compatibility
