package console

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// newSwarm returns a daemon that describes each request in a status.
func newSwarm(t *testing.T, name string) Swarm {
	daemon := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		writeJSON(w, http.StatusOK, wire.Status{Host: fmt.Sprint(name, " ", r.URL.Path, " ", r.Header)})
	}))
	t.Cleanup(daemon.Close)

	dial := func(context.Context) (net.Conn, error) { return net.Dial("tcp", daemon.Listener.Addr().String()) }
	return Swarm{Name: name, Host: "ssh://root@" + name, Dial: dial}
}

// send sends a request with headers, given as pairs of name and value.
func send(t *testing.T, method, url, body string, headers ...string) *http.Response {
	req := must(http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body)))
	for i := 0; i < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
	}
	req.Host = req.Header.Get("Host")

	resp := must((&http.Transport{DisableKeepAlives: true}).RoundTrip(req))
	t.Cleanup(func() { resp.Body.Close() })
	return resp
}

// signIn follows a link, and returns its origin and the token, which is empty if the link was refused.
func signIn(t *testing.T, link string) (origin, token string) {
	origin, key, _ := strings.Cut(link, "/#key=")
	var session struct{ Token string }
	must(0, json.NewDecoder(send(t, "POST", origin+"/api/session", `{"Key":"`+key+`"}`).Body).Decode(&session))
	return origin, session.Token
}

func TestOnlyTheSignedInPageIsServed(t *testing.T) {
	link := must(startHub(t.Context(), []Swarm{newSwarm(t, "live")}, 0)).newLink()
	origin, token := signIn(t, link)
	if _, again := signIn(t, link); again != "" {
		t.Error("a link worked twice")
	}

	bearer := "Bearer " + token
	for _, c := range []struct {
		path    string
		headers []string
		want    int
	}{
		{"/", nil, 200},
		{"/containers/json", nil, 200}, // below the console's prefix
		{"/api/x", []string{"Authorization", bearer, "Origin", origin, "Cookie", token, "Shoal-Node", token}, 200},
		{"/api/shell", []string{"Sec-WebSocket-Protocol", "shoal, token." + token}, 200},
		{"/api/x", nil, 401},
		{"/%61pi/x", nil, 401},
		{"/api/swarms", []string{"Authorization", bearer + "x"}, 401},
		{"/api/x", []string{"Authorization", bearer, "Origin", "http://127.0.0.1:1"}, 403},
		{"/api/x", []string{"Authorization", bearer, "Host", "other.example"}, 403},
		{"//api/x", nil, 404},
		{"/assets/%2e%2e/api/x", nil, 404},
		{"/assets/x.js", []string{"Service-Worker", "script"}, 404},
	} {
		resp := send(t, "GET", origin+c.path, "", c.headers...)
		body := string(must(io.ReadAll(resp.Body)))
		passedOn := strings.Contains(body, "live "+shoalapi.PathConsole+c.path)
		if resp.StatusCode != c.want || passedOn != (c.want == 200) || strings.Contains(body, token) {
			t.Errorf("%s with %q: got status %d and %s, want %d", c.path, c.headers, resp.StatusCode, body, c.want)
		}
	}
}

func TestSwarmsStayApart(t *testing.T) {
	h := must(startHub(t.Context(), []Swarm{newSwarm(t, "live"), newSwarm(t, "tests")}, 0))
	hubOrigin, hubToken := signIn(t, h.newLink())
	open := func(name string) (origin, token string) {
		var found struct{ Link string }
		resp := send(t, "POST", hubOrigin+"/api/link?context="+name, "", "Authorization", "Bearer "+hubToken)
		must(0, json.NewDecoder(resp.Body).Decode(&found))
		return signIn(t, found.Link)
	}

	live, _ := open("")
	tests, token := open("tests")
	for origin, want := range map[string]int{tests: 200, live: 401, hubOrigin: 401} {
		if got := send(t, "POST", origin+"/api/link", "", "Authorization", "Bearer "+token).StatusCode; got != want {
			t.Errorf("%s with the token of %s: got status %d, want %d", origin, tests, got, want)
		}
	}
}

func TestSilentSwarmHoldsUpNoCard(t *testing.T) {
	giveUp := make(chan struct{})
	silent := Swarm{Name: "silent", Dial: func(context.Context) (net.Conn, error) {
		<-giveUp
		return nil, errors.New("no route")
	}}

	h := must(startHub(t.Context(), []Swarm{silent, newSwarm(t, "live")}, 0))
	origin, token := signIn(t, h.proxies[0].site.newLink())
	cards := json.NewDecoder(send(t, "GET", origin+"/api/swarms", "", "Authorization", "Bearer "+token).Body)
	next := func() (card wire.SwarmCard) {
		must(0, cards.Decode(&card))
		return card
	}

	if a, b := next(), next(); !a.Current || b.Connect != "shoal context create live --docker host=ssh://root@live" {
		t.Errorf("the first cards are %+v and %+v", a, b)
	}
	if card := next(); card.Status == nil || strings.Contains(card.URL, "key") {
		t.Errorf("got %+v, want the status of live and no key", card)
	}

	close(giveUp)
	if card := next(); !strings.HasSuffix(card.Error, "no route") {
		t.Errorf("got %+v, want the error", card)
	}
}

func TestCommandForOwnMachine(t *testing.T) {
	for connection, want := range map[string]string{
		"":                                  "",
		"192.0.2.9 5000 192.0.2.1 22":       "shoal --host ssh://anna@192.0.2.1 console",
		"2001:db8::9 5000 2001:db8::1 2222": `shoal --host "ssh://anna@[2001:db8::1]:2222" console`,
	} {
		env := map[string]string{"SSH_CONNECTION": connection, "USER": "anna"}
		if got := commandForOwnMachine(func(name string) string { return env[name] }); got != want {
			t.Errorf("%q: got %q, want %q", connection, got, want)
		}
	}
}
