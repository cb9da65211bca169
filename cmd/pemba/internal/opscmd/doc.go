// Package opscmd implements the commands that run and operate nodes, such as serve, config, cluster,
// backup, restore, key and audit.
package opscmd
