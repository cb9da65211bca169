// Package querycmd implements the commands that ask questions about permissions: check, why, list and
// expand.
package querycmd
