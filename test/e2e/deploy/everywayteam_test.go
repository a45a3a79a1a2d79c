package deploy_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"os"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// The team of TestEveryWayToDeploy, and what its viewer and its logs must not show.

// markedValue begins every confidential value of the project.
const markedValue = "zq7marked"

// teamMember has a token and a console session with the same role.
type teamMember struct {
	name, token string
	browser     *http.Client
}

func (p *sharedProject) addMember(name, role string) teamMember {
	m := teamMember{name, p.CreateToken(p.manager, name, role), lab.HTTPClient(lab.ClientNamespace, 2*time.Minute)}
	m.browser.Transport.(*http.Transport).TLSClientConfig = &tls.Config{InsecureSkipVerify: true} // self-signed
	m.browser.Jar, _ = cookiejar.New(nil)

	invitation := p.CLI(p.manager, "console", "user", "create", "--safe-policy=false", name, "--role", role)
	_, key, _ := strings.Cut(invitation, "#invite=")
	p.signIn(m, "/auth/accept", map[string]any{"Key": strings.Fields(key)[0], "Password": e2e.StoryPassword})
	return m
}

func (p *sharedProject) signIn(m teamMember, path string, credentials map[string]any) {
	p.T.Helper()
	p.WaitFor(time.Minute, "the console answers", func(context.Context) error {
		_, err := p.callConsole(m, "/", nil)
		return err
	})

	_, err := p.callConsole(m, path, credentials)
	p.Check(err)
}

// callConsole posts the input, or sends a GET if that is nil. It also returns the body of a refusal.
func (p *sharedProject) callConsole(m teamMember, path string, input map[string]any) (string, error) {
	url := p.ListenerURL(p.manager) + path
	if input == nil {
		return readConsoleResponse(m.browser.Get(url))
	}

	body, err := json.Marshal(input)
	p.Check(err)
	return readConsoleResponse(m.browser.Post(url, "application/json", bytes.NewReader(body)))
}

func readConsoleResponse(resp *http.Response, err error) (string, error) {
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()

	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", resp.Status, body)
	}
	return string(body), err
}

func (p *sharedProject) wantNoMark(where, text string) {
	p.T.Helper()
	if i := strings.Index(text, markedValue); i >= 0 {
		p.T.Errorf("%s has a confidential value: %s", where, text[max(0, i-200):min(len(text), i+50)])
	}
}

// searchForMark reads the logs, and all that a viewer is shown. Each read must succeed, or it would prove nothing.
func (p *sharedProject) searchForMark() {
	daemonLog, err := os.ReadFile(p.Host(p.manager).Log)
	p.Check(err)
	p.wantNoMark("the daemon's log", string(daemonLog))
	p.wantNoMark("the audit log", p.CLI(p.manager, "console", "activity", "--tail", "20000", "--format", "json"))

	var following shoalapi.Following
	p.readAPI(shoalapi.PathFollow.For("shop"), &following)
	for _, attempt := range following.Attempts {
		path := fmt.Sprint(shoalapi.PathFollowLog.For("shop"), "?attempt=", attempt.ID)
		status, log := p.CallAPI(p.manager, http.MethodGet, path, "")
		if status != http.StatusOK && p.manager == 1 { // these logs are in no backup
			p.T.Errorf("%s: got status %d and %s, want the log", path, status, log)
		}
		p.wantNoMark("the log of a Git deployment", log)
	}

	for _, command := range []string{
		"service inspect shop_web shop_db", "service explain shop_web", "service logs shop_web", "env ls",
		"stack ps --no-trunc shop", "stack history shop", "stack following --format json",
		"inspect --type task " + strings.Join(p.want.Tasks["shop_web"], " "),
	} {
		if out, err := p.runIn("colleague/shop", p.viewer.token, strings.Fields(command)...); err != nil {
			p.T.Errorf("a viewer's shoal %s: %v\n%s", command, err, out)
		}
	}

	// These may be refused; runIn still checks what they print.
	for _, command := range []string{"env get API_KEY", "compose config", "stack diff", "status"} {
		_, _ = p.runIn("colleague/shop", p.viewer.token, strings.Fields(command)...)
	}

	for _, view := range []string{"overview", "stack/shop", "service/shop_web", "service/shop_db", "activity",
		"alerts"} {
		out, err := p.callConsole(p.viewer, "/api/views/"+view, nil)
		p.Check(err)
		p.wantNoMark("a viewer's page "+view, out)
	}
}
