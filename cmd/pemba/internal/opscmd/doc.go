// Package opscmd has the commands that run and operate nodes: serve, cluster, backup, keys and audit.
package opscmd
