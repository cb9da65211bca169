// Package iamcluster tests the IAM on three nodes in virtual time: changes on one
// node apply on the others, and revoked access is refused everywhere.
package iamcluster
