// Package clusterconfig writes the certificates, keys and configuration files of a secured
// cluster. It implements "pemba config init" and "pemba config update", and its errors name the
// flags of these commands. It prints nothing. The package is internal and may change.
//
// [Create] writes a directory like the following. [Open] reads it again, so that [Dir.Add] can add
// nodes and [Dir.Renew] can replace their certificates.
//
//	cluster.yaml    the Plan: the hosts and ports of the nodes
//	ca.crt, ca.key  the certificate authority
//	admin.key       a client key that may do everything
//	keys.txt        the keys file for the nodes, with the hash of admin.key
//	n1/, n2/, ...   the files to copy to each node: pemba.yaml, ca.crt, node.crt, node.key, keys.txt
//
// The directories of the nodes never contain ca.key or admin.key.
package clusterconfig
