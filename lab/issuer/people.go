package issuer

import (
	"encoding/json"
	"fmt"
	"html"
	"net/http"
	"net/url"

	"golang.org/x/oauth2"
)

// SignInAs makes the issuer an OpenID Connect provider, at which every browser is the person with these claims.
func (i *Issuer) SignInAs(person Claims) { i.person.Store(&person) }

// serveConsent shows the link "Continue", so that the way back begins at another site, as with a real provider. The
// code is the request's own query.
func (*Issuer) serveConsent(w http.ResponseWriter, r *http.Request) {
	back := url.Values{"code": {r.URL.RawQuery}, "state": {r.FormValue("state")}}
	w.Header().Set("Content-Type", "text/html")
	fmt.Fprintf(w, `<a href="%s">Continue</a>`, html.EscapeString(r.FormValue("redirect_uri")+"?"+back.Encode()))
}

func (i *Issuer) serveToken(w http.ResponseWriter, r *http.Request) {
	asked, _ := url.ParseQuery(r.FormValue("code")) // a damaged code has no challenge
	person := i.person.Load()
	if person == nil || oauth2.S256ChallengeFromVerifier(r.FormValue("code_verifier")) != asked.Get("code_challenge") {
		w.WriteHeader(http.StatusBadRequest)
		return
	}

	token := i.Sign(person.With(Claims{"nonce": asked.Get("nonce")}), asked.Get("client_id"))
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(Claims{"access_token": "unused", "token_type": "bearer", "id_token": token})
}
