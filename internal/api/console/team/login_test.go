package team

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/oauth2"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
)

// askForBearer posts a client's step, and returns the token, if any, and the whole response.
func (b *browser) askForBearer(path string, request claims) (token, response string) {
	body, _ := json.Marshal(request)
	response = b.send(b.request("POST", path, body))

	var bearer shoalapi.Bearer
	_ = json.Unmarshal([]byte(strings.TrimPrefix(response, "200 ")), &bearer)
	return bearer.Token, response
}

// personBehind returns whom the listener takes a token for, or its refusal.
func (b *browser) personBehind(token string) string {
	session, err := b.server.findBearer(b.request("GET", "/_ping", nil), token)
	if err != nil {
		return err.Error()
	}
	return fmt.Sprint(roles.PersonOf(b.store.Snapshot(), session))
}

// confirm confirms a sign-in, and returns the request that redeems its code.
func (b *browser) confirm() claims {
	verifier := oauth2.GenerateVerifier()
	response := b.post("/auth/confirm", wire.SignInForm{Key: oauth2.S256ChallengeFromVerifier(verifier)})

	var form wire.SignInForm
	if json.Unmarshal([]byte(strings.TrimPrefix(response, "200 ")), &form) != nil {
		b.t.Fatalf("got %s, want a code", response)
	}
	return claims{"Code": form.Key, "Verifier": verifier}
}

func TestCodeIsRedeemedOnceWithItsVerifier(t *testing.T) {
	b := newWorld(t).signedIn()
	terminal := b.newBrowser()
	b.want(terminal.post("/auth/confirm", wire.SignInForm{Key: oauth2.S256ChallengeFromVerifier("x")}), "401 ")
	b.want(b.post("/auth/confirm", wire.SignInForm{Key: "short"}), "link is incomplete")

	request := b.confirm()
	_, response := terminal.askForBearer("/auth/redeem", claims{"Code": request["Code"], "Verifier": "other"})
	b.want(response, "401 ")

	// The code's record opens neither the console nor the API.
	secret := "code " + request.text("Code") + " " + oauth2.S256ChallengeFromVerifier(request.text("Verifier"))
	r := b.request("GET", "/api/x", nil)
	r.AddCookie(&http.Cookie{Name: sessionCookie, Value: secret})
	b.want(terminal.send(r), "401 ")

	var bearers atomic.Int32
	var racing sync.WaitGroup
	for range 4 {
		racing.Go(func() {
			if token, _ := terminal.askForBearer("/auth/redeem", request); token != "" {
				bearers.Add(1)
				b.want(b.personBehind(token), "{anna password [operator:shop]}")
			}
		})
	}
	racing.Wait()

	b.want(fmt.Sprint(bearers.Load(), " of ", b.store.Snapshot().Count(cluster.KindSession)), "1 of 2")
}

func TestCodesAndBearersEnd(t *testing.T) {
	b := newWorld(t).signedIn()
	redeem := func(request claims) string {
		token, _ := b.askForBearer("/auth/redeem", request)
		return token
	}

	token := redeem(b.confirm())
	for range 2 {
		_, response := b.askForBearer("/auth/revoke", claims{"Token": token})
		b.want(response, "200 ")
	}
	b.want(b.personBehind(token), "was removed")
	b.want(b.get("/api/x"), "200 ")

	token = redeem(b.confirm())
	late := b.confirm()
	b.store.SetClock(func() time.Time { return time.Now().Add(cluster.CodeLifetime + time.Second) })
	b.want(b.personBehind(redeem(late)), "needs a token")
	b.want(b.personBehind(token), "anna")

	pending := b.confirm()
	b.must(b.EndSessions(t.Context(), account("anna")))
	b.want(b.personBehind(redeem(pending)), "needs a token")
	b.want(b.personBehind(token), "was removed")
}

func TestBearerLastsADayAndMakesNoOther(t *testing.T) {
	b := newWorld(t).signedIn()
	text, _ := b.askForBearer("/auth/redeem", b.confirm())
	token, _ := cluster.ParseToken(text)
	b.want(b.SignIn(t.Context(), cluster.SignIn{Session: cluster.Session{ID: "x", Code: true}, From: token.SessionID()}),
		"the code is wrong")

	b.passOneDay()
	b.want(b.personBehind(text), "expired")
}

func TestCodesCountAsSessions(t *testing.T) {
	b := newWorld(t).signedIn()
	for range 25 {
		b.confirm()
	}

	b.want(b.store.Snapshot().Count(cluster.KindSession), "20")
	b.want(b.get("/api/x"), "200 ")
}

func TestBearerOfAProvidersUserEndsWithTheProvider(t *testing.T) {
	b := newWorldWithOIDC(t).newBrowser()
	b.provider.token = claims{"groups": "Ops"}
	b.get("/auth/oidc")
	token, _ := b.askForBearer("/auth/redeem", b.confirm())
	b.want(b.personBehind(token), "OIDC [admin]")

	b.spec.OIDC = cluster.OIDCSpec{}
	b.must(b.serve())
	for s := range store.List[*cluster.Session](b.store.Snapshot()) {
		t.Errorf("%s is still signed in", s.Name)
	}
}
