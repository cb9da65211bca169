// Package datacmd has the commands that work with tuples and tenants: import, tuple and tenant.
package datacmd
