package lab_test

import (
	"context"
	"io"
	"net/http"
	"net/http/cookiejar"
	"strings"
	"time"
)

// The steps of TestUpgradeKeepsStacks for a team's console that 0.2.0 has started.

// signInToOldConsole serves the console, and returns a browser that is signed in at node1.
func (m mixedSwarm) signInToOldConsole(el edgeLab) colleague {
	m.t.Helper()
	m.runClient(m.old, 1, "console", "serve", "--host", consoleHost)
	invitation := m.runClient(m.old, 1, "console", "user", "create", "anna", "--role", "operator:shop")
	_, key, _ := strings.Cut(invitation, "#invite=")

	jar, _ := cookiejar.New(nil)
	anna := el.colleagueAt(1, jar)
	anna.waitForText("/", "200 OK")
	anna.post("/auth/accept", map[string]any{"Key": strings.Fields(key)[0], "Password": storyPassword}, http.StatusOK)
	return anna
}

// waitForText waits until the status or the body of a path has the text.
func (c colleague) waitForText(path, text string) {
	c.t.Helper()
	c.waitFor(2*time.Minute, path+" has "+text, func(context.Context) error {
		resp, err := c.client.Get(consoleOrigin + path)
		if err != nil {
			return err
		}
		defer resp.Body.Close()

		body, err := io.ReadAll(resp.Body)
		if got := resp.Status + " " + string(body); !strings.Contains(got, text) {
			return checkText(got, text, err)
		}
		return nil
	})
}

// checkConsoleOpensAPI checks that the session has lasted, and that the API opens on request and raises no level.
func (m mixedSwarm) checkConsoleOpensAPI(anna colleague) {
	m.t.Helper()
	anna.waitForText("/_ping", "run 'shoal console serve' again")
	m.wantRefusal(1, []string{"serves no API"}, "token", "create", "--role", "viewer", "ci")

	m.shoal(1, "console", "serve")
	anna.waitForText("/_ping", "this API needs a token")
	// She is still an operator, for whom the stack's bind mount is outside the fence.
	anna.post("/api/actions/remove-stack/preview", map[string]any{"Target": "shop"}, http.StatusBadRequest)
	m.checkUnchanged("the API has opened")
}
