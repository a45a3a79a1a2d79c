package pki

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// issueIdentity returns a manager identity with a's current issuer and root.
func issueIdentity(t *testing.T, a *cluster.Authority, name string) *Identity {
	t.Helper()
	key, csr := mustRequest(t)
	cert, err := Sign(a, csr, Peer{SwarmID: "sw", NodeID: name, Role: swarm.NodeRoleManager}, time.Hour, testNow)
	if err != nil {
		t.Fatal(err)
	}

	id, err := NewIdentity(key, cert, a.Cert)
	if err != nil {
		t.Fatal(err)
	}

	return id
}

func beginRotation(t *testing.T, a *cluster.Authority) *cluster.Authority {
	t.Helper()
	next, err := NewNextRoot(a, testNow)
	if err != nil {
		t.Fatal(err)
	}
	out := a.Clone().(*cluster.Authority)
	out.Next = next
	return out
}

func finishRotation(a *cluster.Authority) (*cluster.Authority, *cluster.Swarm) {
	out, s := a.Clone().(*cluster.Authority), &cluster.Swarm{}
	out.FinishRotation(s)
	return out, s
}

// Nodes from every stage of a rotation verify each other.
func TestTrustBetweenRotationStages(t *testing.T) {
	a0 := mustAuthority(t)
	a1 := beginRotation(t, a0)
	a2, shown := finishRotation(a1)
	a3 := beginRotation(t, a2)
	replaced := beginRotation(t, a1) // a second rotation before the first has finished
	if string(replaced.Next.Cert) == string(a1.Next.Cert) {
		t.Fatal("the same root again")
	}

	stages := map[string]*Identity{
		"before": issueIdentity(t, a0, "before"), "during": issueIdentity(t, a1,
			"during"), "replaced": issueIdentity(t, replaced, "replaced"),
		"after": issueIdentity(t, a2, "after"), "next": issueIdentity(t, a3, "next"),
	}
	rejected := map[[2]string]bool{ // {presenter, verifier}
		{"before", "after"}: true, {"before", "next"}: true, // missed the rotation
		{"replaced", "after"}: true, {"replaced", "next"}: true, // issued by an abandoned root
		{"next", "before"}: true, {"next", "during"}: true, {"next", "replaced"}: true,
	}
	for from, a := range stages {
		for to, b := range stages {
			_, err := VerifyPeer(a.chain, b.Roots, testNow)
			if rejected[[2]string{from, to}] != (err != nil) {
				t.Errorf("the certificate of a node of %q at one of %q: %v", from, to, err)
			}
		}
	}

	if !stages["after"].IssuedByFormerRoot(stages["before"].Cert.Leaf) {
		t.Error("IssuedByFormerRoot = false for a certificate from the former root")
	}

	if stages["after"].IssuedByFormerRoot(issueIdentity(t, mustAuthority(t), "stranger").Cert.Leaf) ||
		stages["before"].IssuedByFormerRoot(stages["before"].Cert.Leaf) {
		t.Error("IssuedByFormerRoot = true for an unrelated certificate")
	}

	for name, want := range map[string]*cluster.Authority{"before": a0, "during": a1, "after": a2} {
		info, err := TLSInfo(want)
		if err != nil {
			t.Fatal(err)
		}

		got := stages[name].TLSInfo()
		if got.TrustRoot != info.TrustRoot || string(got.CertIssuerPublicKey) != string(info.CertIssuerPublicKey) ||
			string(got.CertIssuerSubject) != string(info.CertIssuerSubject) {
			t.Errorf("%s: the node's TLSInfo differs from the swarm's", name)
		}
	}

	tok, err := ParseToken(shown.JoinTokens.Worker)
	if err != nil || !tok.Matches(a2.Cert) || shown.TLSInfo.TrustRoot != string(a2.Cert) ||
		shown.RootRotationInProgress {
		t.Errorf("after the end: token %v, %+v", err, shown)
	}

	chain, err := stages["after"].WithRoot(nil)
	if err != nil || string(chain.Certificate[len(chain.Certificate)-1]) != string(mustParseCert(t, a2.Cert).Raw) {
		t.Errorf("the root is not the last of the chain: %v", err)
	}
}

// Rotate from a root that is not backdated, as user-supplied ones often are not, to an older one.
func TestARotationAwayFromANewRoot(t *testing.T) {
	a := mustAuthority(t)
	for _, from := range []time.Duration{0, -48 * time.Hour, 0} {
		k, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		if err != nil {
			t.Fatal(err)
		}

		key, err := encodeKey(k)
		if err != nil {
			t.Fatal(err)
		}

		next, err := ImportNextRoot(a, externalRoot(t, k, func(c *x509.Certificate) {
			c.NotBefore = testNow.Add(from)
		}), key, testNow)
		if err != nil {
			t.Fatal(err)
		}

		during := a.Clone().(*cluster.Authority)
		during.Next = next
		id := issueIdentity(t, during, "n1")
		if _, err := VerifyPeer(id.chain, issueIdentity(t, a, "n2").Roots, testNow.Add(-9*time.Minute)); err != nil { // a clock that is behind
			t.Error(err)
		}

		a, _ = finishRotation(during)
		issueIdentity(t, a, "n1")
	}
}

func TestIdentitiesOfARotationOnTheDisk(t *testing.T) {
	dir := t.TempDir()
	id := issueIdentity(t, beginRotation(t, mustAuthority(t)), "n1")
	if err := SaveIdentity(dir, id, nil); err != nil {
		t.Fatal(err)
	}

	got, err := LoadIdentity(dir, nil)
	if err != nil || len(got.Cert.Certificate) != 2 ||
		string(got.TLSInfo().CertIssuerPublicKey) != string(id.TLSInfo().CertIssuerPublicKey) {
		t.Errorf("%v", err)
	}
}

// externalRoot returns a root certificate such as a user might supply.
func externalRoot(t *testing.T, key crypto.Signer, change func(*x509.Certificate)) []byte {
	t.Helper()
	c := &x509.Certificate{
		SerialNumber:          big.NewInt(7),
		Subject:               pkix.Name{CommonName: "corp", Organization: []string{"Corp"}},
		NotBefore:             testNow.Add(-time.Hour),
		NotAfter:              testNow.Add(5 * 365 * 24 * time.Hour),
		IsCA:                  true,
		BasicConstraintsValid: true,
	}
	change(c)
	der, err := x509.CreateCertificate(rand.Reader, c, c, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}

	return encodePEM(pemCertificate, der)
}

func TestBringNext(t *testing.T) {
	a := mustAuthority(t)
	k, err := ecdsa.GenerateKey(elliptic.P384(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}

	r, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}

	none := func(*x509.Certificate) {}
	sec1, err := x509.MarshalECPrivateKey(k)
	if err != nil {
		t.Fatal(err)
	}

	cert, key := externalRoot(t, k, none), encodePEM("EC PRIVATE KEY", sec1)
	pkcs1 := encodePEM("RSA PRIVATE KEY", x509.MarshalPKCS1PrivateKey(r))
	ownKey, err := parseKey(a.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}

	tests := []struct {
		name      string
		cert, key []byte
		want      string
	}{
		{"ECDSA, SEC 1", cert,
			append([]byte("-----BEGIN EC PARAMETERS-----\nBgUrgQQAIg==\n-----END EC PARAMETERS-----\n"), key...), ""},
		{"RSA, PKCS #1", externalRoot(t, r, none), pkcs1, ""},
		{"no certificate", nil, key, "if a signing CA key is provided, the signing CA cert must also be provided"},
		{"no key", cert, nil, "missing"},
		{"nonsense", []byte("x"), key, "could not parse the desired CA certificate"},
		{"two", append(append([]byte{}, cert...), cert...), key, "cannot contain multiple certificates"},
		{"a leaf", externalRoot(t, k, func(c *x509.Certificate) { c.IsCA = false }), key, "not a CA certificate"},
		{"another's key", cert, pkcs1, "does not belong"},
		{"an encrypted key", cert, pem.EncodeToMemory(&pem.Block{
			Type:    "EC PRIVATE KEY",
			Headers: map[string]string{"Proc-Type": "4,ENCRYPTED", "DEK-Info": "x"},
			Bytes:   sec1,
		}), "encrypted"},
		{"soon over", externalRoot(t, k, func(c *x509.Certificate) {
			c.NotAfter = testNow.Add(300 * 24 * time.Hour)
		}), key, "CA certificate expires too soon"},
		{"not yet", externalRoot(t, k, func(c *x509.Certificate) {
			c.NotBefore = testNow.Add(time.Hour)
		}), key, "valid only from"},
		{"the end of a chain", externalRoot(t, k, func(c *x509.Certificate) { c.MaxPathLenZero = true }),
			key, "could never be rotated again"},
		{"the same key", externalRoot(t, ownKey, none), a.PrivateKey, "Cannot update to a cert with an identical key"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			next, err := ImportNextRoot(a, tt.cert, tt.key, testNow)
			if tt.want != "" {
				if err == nil || !strings.Contains(err.Error(), tt.want) {
					t.Errorf("%v, want %q", err, tt.want)
				}

				return
			}
			if err != nil {
				t.Fatal(err)
			}

			during := a.Clone().(*cluster.Authority)
			during.Next = next
			id := issueIdentity(t, during, "n1")
			after, _ := finishRotation(during)
			for _, other := range []*Identity{issueIdentity(t, a, "n2"), issueIdentity(t, after, "n3")} {
				if _, err := VerifyPeer(id.chain, other.Roots, testNow); err != nil {
					t.Error(err)
				}
			}
		})
	}

	if next, err := ImportNextRoot(a, a.Cert, a.PrivateKey, testNow); err != nil || next != nil {
		t.Errorf("the swarm's own root: %v, %v", next, err)
	}
}

func FuzzBringNext(f *testing.F) {
	a, err := NewAuthority(testNow)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(a.Cert, a.PrivateKey)
	f.Fuzz(func(_ *testing.T, cert, key []byte) { _, _ = ImportNextRoot(a, cert, key, testNow) })
}

// A clock skew of ten minutes is tolerated in either direction.
func TestClocks(t *testing.T) {
	id := issueIdentity(t, mustAuthority(t), "n1") // valid for an hour
	for at, ok := range map[time.Duration]bool{
		-70 * time.Minute: true, -71 * time.Minute: false, // issued ten minutes ahead, and backdated by an hour
		70 * time.Minute: true, 71 * time.Minute: false,
	} {
		if _, err := VerifyPeer(id.chain, id.Roots, testNow.Add(at)); (err == nil) != ok {
			t.Errorf("at %s: %v", at, err)
		}
	}
}
