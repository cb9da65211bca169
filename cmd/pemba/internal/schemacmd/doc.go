// Package schemacmd implements the commands that work with schemas: schema and validate.
package schemacmd
