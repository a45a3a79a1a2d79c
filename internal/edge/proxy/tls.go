package proxy

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"shoal.dev/shoal/internal/cluster/httproute"
)

// challengeProtocol is the ALPN name of a TLS-ALPN-01 challenge (RFC 8737).
const challengeProtocol = "acme-tls/1"

// keyPairLoader parses a key pair on its first use.
type keyPairLoader func() (*tls.Certificate, error)

// keyPairLoaders returns a loader for each certificate of c. What the old table has parsed is not parsed again.
func keyPairLoaders(c *httproute.Config, old *table) map[httproute.KeyPair]keyPairLoader {
	if maps.Equal(c.Certificates, old.config.Certificates) {
		return old.keyPairs
	}

	loaders := map[httproute.KeyPair]keyPairLoader{}
	for _, pair := range c.Certificates {
		load := old.keyPairs[pair]
		if load == nil {
			load = sync.OnceValues(func() (*tls.Certificate, error) { return parseKeyPair(pair) })
		}
		loaders[pair] = load
	}
	return loaders
}

func parseKeyPair(pair httproute.KeyPair) (*tls.Certificate, error) {
	cert, err := tls.X509KeyPair([]byte(pair.Chain), []byte(pair.Key))
	return &cert, err
}

func (p *Proxy) tlsConfig() *tls.Config {
	protocols := []string{"h2", "http/1.1", "http/1.0", challengeProtocol}
	return &tls.Config{GetCertificate: p.certificateFor, NextProtos: protocols}
}

func (p *Proxy) certificateFor(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	t, host := p.table.Load(), strings.ToLower(hello.ServerName)
	if slices.Equal(hello.SupportedProtos, []string{challengeProtocol}) {
		return parseKeyPair(t.config.Challenges[host].ALPN)
	}
	if pair, ok := t.config.Certificates[host]; ok {
		return t.keyPairs[pair]()
	}
	if pair, ok := t.config.Certificates[httproute.WildcardFor(host)]; ok {
		return t.keyPairs[pair]()
	}
	return selfSigned()
}

// selfSigned returns the certificate for names that have none, so that a site can be tried before its DNS is moved.
var selfSigned = sync.OnceValues(func() (*tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}

	template := &x509.Certificate{
		Subject:   pkix.Name{CommonName: "No certificate for this name: see 'shoal edge ls'"},
		NotBefore: time.Now().AddDate(0, 0, -1),
		NotAfter:  time.Now().AddDate(10, 0, 0),
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, err
})
