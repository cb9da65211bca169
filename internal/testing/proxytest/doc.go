// Package proxytest runs pemba behind nginx and HAProxy, with the configurations of docs/operations/proxies.md.
// "make integration ONLY=proxies" runs it.
package proxytest
