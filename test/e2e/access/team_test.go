package access_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"os"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

const (
	consoleHost   = "console.example.test"
	consoleOrigin = "https://" + consoleHost + ":8443"

	operatorsFile = `
services:
  web:
    image: hello:1
    ports: ["8080:80"]
    volumes: ["data:/data"]
    secrets: [key]
    deploy: {replicas: 0, labels: {shoal.http: shop.example.test}}
volumes: {data: {}}
secrets: {key: {file: key.txt}}
`
)

// colleague is a browser for which the console's name leads to one host.
type colleague struct {
	e2e.EdgeLab
	client *http.Client
}

func colleagueAt(el e2e.EdgeLab, n int, jar http.CookieJar) colleague {
	return colleague{el, &http.Client{Jar: jar, Timeout: 2 * time.Minute, Transport: &http.Transport{
		TLSClientConfig:   &tls.Config{RootCAs: el.Roots},
		ForceAttemptHTTP2: true,
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
			_, port, _ := net.SplitHostPort(addr)
			return lab.Dial(ctx, lab.ClientNamespace, network, net.JoinHostPort(el.Host(n).Addr, port))
		},
	}}}
}

func (c colleague) post(path string, in map[string]any, status int) (out map[string]any) {
	c.T.Helper()
	body, _ := json.Marshal(in)
	resp, err := c.client.Post(consoleOrigin+path, "application/json", bytes.NewReader(body))
	if err != nil {
		c.T.Fatal(err)
	}
	defer resp.Body.Close()

	if err := json.NewDecoder(resp.Body).Decode(&out); err != nil || resp.StatusCode != status {
		c.T.Fatalf("%s: %s %v, %v", path, resp.Status, out, err)
	}
	return out
}

func (c colleague) perform(action string, in map[string]any) {
	c.T.Helper()
	in["Basis"] = c.post("/api/actions/"+action+"/preview", in, http.StatusOK)["Basis"]
	c.post("/api/actions/"+action, in, http.StatusOK)
}

func (c colleague) wantText(got string, parts ...string) {
	c.T.Helper()
	for _, part := range parts {
		if !strings.Contains(got, part) {
			c.T.Errorf("%q is missing in:\n%s", part, got)
		}
	}
}

// deployInsideTheFence deploys, changes, rolls back and removes the stack shop.
func (c colleague) deployInsideTheFence() {
	input := func(revision int, from, to string) map[string]any {
		return map[string]any{
			"Target":      "shop",
			"Revision":    revision,
			"Files":       []map[string]string{{"Name": "a.yaml", "Text": strings.Replace(operatorsFile, from, to, 1)}},
			"Attachments": []map[string]string{{"Name": "key.txt", "Text": "key " + to}},
			"Allow":       []string{"secrets"}, // the service has a volume
		}
	}

	refusal := c.post("/api/actions/deploy/preview", input(0, "data:/data", "/srv:/data"), http.StatusBadRequest)
	c.wantText(refusal["message"].(string), `needs an admin: the bind mount of "/srv"`)

	c.perform("deploy", input(0, "", ""))
	c.perform("deploy", input(1, "hello:1", "hello:2"))
	c.perform("rollback-stack", map[string]any{"Target": "shop", "Revision": 1, "Allow": []string{"secrets"}})
	c.perform("remove-stack", map[string]any{"Target": "shop"})
}

// TestConsoleStoriesTeam follows people who reach a follower, with a certificate that the edge ordered.
func TestConsoleStoriesTeam(t *testing.T) {
	tl := e2e.NewLab(t, 3)
	tl.CreateSwarm(3, 3)
	el := tl.EnableEdge(1)
	tl.CLI(2, "console", "serve", "--host", consoleHost)
	_, key, _ := strings.Cut(tl.CLI(2, "console", "user", "create", "--safe-policy=false", "anna", "--role",
		"operator:shop"), "#invite=")

	jar, _ := cookiejar.New(nil)
	anna, elsewhere := colleagueAt(el, 2, jar), colleagueAt(el, 3, jar)
	for _, c := range []colleague{anna, elsewhere} {
		tl.WaitFor(2*time.Minute, "the edge leads to the console", func(context.Context) error {
			resp, err := c.client.Get("https://" + consoleHost)
			if err != nil {
				return err
			}

			c.wantText(resp.Status+" "+resp.Request.URL.String(), "200 OK "+consoleOrigin)
			return resp.Body.Close()
		})
	}

	anna.post("/auth/accept", map[string]any{"Key": key, "Password": e2e.StoryPassword}, http.StatusOK)
	anna.deployInsideTheFence()

	stream, err := elsewhere.client.Get(consoleOrigin + "/api/stream?view=status")
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Body.Close()

	tl.CLI(1, "--node", "node2", "console", "logout", "anna")
	if _, err := io.Copy(io.Discard, stream.Body); os.IsTimeout(err) || stream.StatusCode != http.StatusOK {
		t.Errorf("the stream on another manager: %s, %v", stream.Status, err)
	}
	elsewhere.post("/api/actions/scale/preview", nil, http.StatusUnauthorized)

	anna.wantText(tl.CLI(3, "console", "activity", "--format", "{{.Who}} {{.Via}} {{.Action}} {{.Name}}"),
		"root socket create anna", "anna password create shop_default", "anna password deploy shop",
		"anna password remove shop\n", "root socket end anna")

	t.Run("give a colleague one stack", func(t *testing.T) { tellTeamStories(tl.ForSubtest(t)) })
	t.Run("browse a volume", func(t *testing.T) { tellFileStories(tl.ForSubtest(t)) })
}
