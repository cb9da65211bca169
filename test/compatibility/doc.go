// Package compatibility tests the promises of docs/reference/compatibility.md: this version of pemba reads what earlier ones have written.
//
// The directory testdata/archive-378cc89e never changes. It holds an archive that the binary of that commit has written, with
// a record of each kind in package recordkind, and with access that was revoked in each possible way. Its facts.json has the
// IDs and secrets that belong to the archive, which protect nothing else. There is also an encrypted archive of one tenant.
// "make test" restores both.
//
// Each released version will have a directory in testdata, which "make fixtures" writes and which never changes either:
//
//	formats.txt    the version of each format, and a digest of the database's SQL
//	reasons.txt    the reasons of errors, with their status codes
//	api.binpb.gz   the image of the API, for "buf breaking"
//	raft.zip       a data directory, a plain archive and an encrypted one
//	database.zip   a plain SQL dump of the database's tables
//
// Both zip files also have the keys for their data, and exchanges.json. That file lists requests with the answers of that
// version, and with the consistency tokens that it has issued.
//
// The tests of the zip files also write them with the current binary, and read them back. They have the build tag "external".
// Run them with "make integration ONLY=compatibility".
//
// This package is not part of the supported API and may change in any version.
package compatibility
