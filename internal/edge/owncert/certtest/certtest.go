// Package certtest makes certificates for the tests of those who store and serve them.
package certtest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"testing"
	"time"
)

// New returns a self-signed certificate for the names, which ends after the given days, and its key. Both are in PEM.
func New(t testing.TB, days int, names ...string) (cert, key string) {
	t.Helper()
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}

	template := &x509.Certificate{
		Subject:  pkix.Name{CommonName: "Tests"},
		DNSNames: names,
		NotAfter: time.Now().AddDate(0, 0, days),
	}
	certDER, certErr := x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	keyDER, keyErr := x509.MarshalPKCS8PrivateKey(private)
	if err := errors.Join(certErr, keyErr); err != nil {
		t.Fatal(err)
	}

	return encode("CERTIFICATE", certDER), encode("PRIVATE KEY", keyDER)
}

func encode(label string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: label, Bytes: der}))
}
