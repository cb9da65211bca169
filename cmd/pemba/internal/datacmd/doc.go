// Package datacmd has the commands for checks, lists, schemas, tuples and tenants.
package datacmd
