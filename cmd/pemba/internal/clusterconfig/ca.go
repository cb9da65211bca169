package clusterconfig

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
	// nodeCommonName is the common name in the certificate of every node. Nodes accept peers by this
	// name, so adding a node does not change the configuration of the others.
	nodeCommonName = "pemba-node"

	// caDays is the lifetime of a new CA, in days.
	caDays = 3650

	// clockSkew is how far certificates are backdated, so that machines with slow clocks accept them.
	clockSkew = time.Hour
)

// A ca is the certificate authority that signs the certificates of a cluster's nodes.
type ca struct {
	cert *x509.Certificate
	key  crypto.PrivateKey

	// trustedPEM is the content of ca.crt. This CA's certificate comes first. During a CA rotation, it is
	// followed by the other CA certificates that nodes must trust.
	trustedPEM []byte
}

// newCA creates a self-signed CA. It also returns the private key in PEM format.
func newCA() (*ca, []byte, error) {
	key, keyPEM, err := newPrivateKey()
	if err != nil {
		return nil, nil, err
	}
	template := &x509.Certificate{
		// OpenSSL looks up a CA by its name, so each CA needs a unique name.
		Subject:               pkix.Name{CommonName: "pemba authority " + rand.Text()[:8]},
		NotBefore:             time.Now().Add(-clockSkew),
		NotAfter:              time.Now().AddDate(0, 0, caDays),
		IsCA:                  true,
		BasicConstraintsValid: true,
		MaxPathLenZero:        true,
		KeyUsage:              x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, nil, err
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, nil, err
	}
	return &ca{cert: cert, key: key, trustedPEM: certificatePEM(der)}, keyPEM, nil
}

// readCA reads a CA from its certificate and key files. It fails if the CA has expired.
func readCA(certFile, keyFile string) (*ca, error) {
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
		return nil, fmt.Errorf("the CA in %s has expired; replace it as docs/operate/security.md describes", certFile)
	}
	return &ca{cert: pair.Leaf, key: pair.PrivateKey, trustedPEM: certPEM}, nil
}

// expiry returns when a certificate issued now for the given number of days would expire. The result is never
// later than the CA's own expiry.
func (c *ca) expiry(days int) time.Time {
	expiry := time.Now().AddDate(0, 0, days)
	if expiry.After(c.cert.NotAfter) {
		return c.cert.NotAfter
	}
	return expiry
}

// issue returns a certificate for a node in PEM format. The node can use it as a server and as a
// client. Each host is a DNS name or an IP address.
func (c *ca) issue(nodeID string, key crypto.PublicKey, hosts []string, days int) ([]byte, error) {
	template := &x509.Certificate{
		Subject:               pkix.Name{CommonName: nodeCommonName, OrganizationalUnit: []string{nodeID}},
		NotBefore:             time.Now().Add(-clockSkew),
		NotAfter:              c.expiry(days),
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	for _, host := range slices.Compact(slices.Sorted(slices.Values(hosts))) {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, c.cert, key, c.key)
	if err != nil {
		return nil, err
	}
	return certificatePEM(der), nil
}

// readCertifiedKey returns the public key of the certificate in certFile. It fails unless this CA has signed
// the certificate. An expired certificate is accepted.
func (c *ca) readCertifiedKey(certFile string) (crypto.PublicKey, error) {
	text, err := system.ReadFile(certFile)
	if err != nil {
		return nil, err
	}
	if block, _ := pem.Decode(text); block != nil {
		cert, err := x509.ParseCertificate(block.Bytes)
		if err == nil && cert.CheckSignatureFrom(c.cert) == nil {
			return cert.PublicKey, nil
		}
	}
	return nil, fmt.Errorf("%s is not a certificate of this cluster's CA; copy it back from the node", certFile)
}

// newPrivateKey generates a P-256 key. It also returns the key in PEM format.
func newPrivateKey() (*ecdsa.PrivateKey, []byte, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, nil, err
	}
	return key, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), nil
}

func certificatePEM(der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
}
