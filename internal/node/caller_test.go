package node

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"shoal.dev/shoal/internal/control/roles"
)

func TestCallerCannotChooseTheirName(t *testing.T) {
	chain := []*x509.Certificate{{Subject: pkix.Name{CommonName: "ci"}}}
	for want, state := range map[string]*tls.ConnectionState{
		"{192.0.2.1 tcp [admin]}":  {PeerCertificates: chain},
		"{ci certificate [admin]}": {PeerCertificates: chain, VerifiedChains: [][]*x509.Certificate{chain}},
	} {
		r := httptest.NewRequest(http.MethodPost, "/services/create", nil)
		r.Header.Set("Shoal-Person", "name=anna&via=password")
		r.TLS = state

		var got roles.Person
		identifyCaller(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			got, _ = roles.PersonFrom(r.Context())
		})).ServeHTTP(httptest.NewRecorder(), r)
		if fmt.Sprint(got) != want {
			t.Errorf("got %v, want %s", got, want)
		}
	}
}
