package opscmd

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/internal/system"
)

const (
	// nodeName is the common name of all certificates of nodes, so that adding a node changes no other.
	nodeName      = "pemba-node"
	authorityDays = 3650
	clockSkew     = time.Hour // certificates are valid from this long before they are made
)

// An authority signs the certificates of a cluster's nodes.
type authority struct {
	cert *x509.Certificate
	key  crypto.PrivateKey
	file []byte // its certificate and any others that nodes trust, in PEM
}

// newAuthority returns a new authority, and its key in PEM.
func newAuthority() (*authority, []byte, error) {
	key, keyPEM, err := newPrivateKey()
	if err != nil {
		return nil, nil, err
	}
	template := &x509.Certificate{
		Subject:   pkix.Name{CommonName: "pemba authority " + rand.Text()[:8]}, // OpenSSL finds authorities by their names
		NotBefore: time.Now().Add(-clockSkew), NotAfter: time.Now().AddDate(0, 0, authorityDays),
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, nil, err
	}
	cert, err := x509.ParseCertificate(der)
	return &authority{cert, key, certificatePEM(der)}, keyPEM, err
}

// readAuthority reads the files of an authority.
func readAuthority(certFile, keyFile string) (*authority, error) {
	certPEM, err := system.ReadFile(certFile)
	if err != nil {
		return nil, err
	}
	keyPEM, err := system.ReadFile(keyFile)
	if err != nil {
		return nil, err
	}
	pair, err := tls.X509KeyPair(certPEM, keyPEM)
	if err != nil {
		return nil, fmt.Errorf("read %s and %s: %w", certFile, keyFile, err)
	}
	if time.Now().After(pair.Leaf.NotAfter) {
		return nil, fmt.Errorf("the authority in %s has expired; replace it as docs/operations/cluster.md describes", certFile)
	}
	return &authority{pair.Leaf, pair.PrivateKey, certPEM}, nil
}

// expiry returns when a new certificate for this many days ends: at the latest with the authority.
func (a *authority) expiry(days int) time.Time {
	return slices.MinFunc([]time.Time{time.Now().AddDate(0, 0, days), a.cert.NotAfter}, time.Time.Compare)
}

// issue returns the certificate of a node in PEM. It is valid for both ports, with the given names and addresses.
func (a *authority) issue(id string, key crypto.PublicKey, hosts []string, days int) ([]byte, error) {
	template := &x509.Certificate{
		Subject:   pkix.Name{CommonName: nodeName, OrganizationalUnit: []string{id}},
		NotBefore: time.Now().Add(-clockSkew), NotAfter: a.expiry(days), BasicConstraintsValid: true,
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	for _, host := range slices.Compact(slices.Sorted(slices.Values(hosts))) {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, key, a.key)
	return certificatePEM(der), err
}

// signedKey returns the public key of a certificate that a has signed, even if it has expired.
func (a *authority) signedKey(certFile string) (crypto.PublicKey, error) {
	text, err := system.ReadFile(certFile)
	if err != nil {
		return nil, err
	}
	if block, _ := pem.Decode(text); block != nil {
		if cert, err := x509.ParseCertificate(block.Bytes); err == nil && cert.CheckSignatureFrom(a.cert) == nil {
			return cert.PublicKey, nil
		}
	}
	return nil, fmt.Errorf("%s is not a certificate of this cluster's authority; copy it back from the node", certFile)
}

func newPrivateKey() (key *ecdsa.PrivateKey, keyPEM []byte, err error) {
	if key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader); err != nil {
		return nil, nil, err
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	return key, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), err
}

func certificatePEM(der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
}
