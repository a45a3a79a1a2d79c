package e2e

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/lab/gitserver"
	"shoal.dev/shoal/test/need"
)

const (
	// GitToken is the token that the lab's Git server asks for.
	GitToken = "token-for-git"
	// HookSecret is the secret that signs webhooks.
	HookSecret = "secret-of-the-hook"
)

// FollowLab is a swarm with a Git server on the outside client, which serves HTTPS.
type FollowLab struct {
	*TestLab
	Server gitserver.Server
	Url    string // without a repository
	CaFile string
}

// NewFollowLabOf returns a swarm of managers beside a Git server. The other hosts stay off.
func NewFollowLabOf(t *testing.T, managers, hosts int) FollowLab {
	need.Programs(t, "git")
	tl := NewLabWith(t, lab.Options{Nodes: hosts, Off: true})
	for n := 1; n <= managers; n++ {
		tl.Check(tl.Start(t.Context(), n))
	}
	tl.CreateSwarm(managers, managers)
	return tl.ServeGit()
}

// ServeGit starts the Git server, and the remote API that takes its webhooks.
func (tl *TestLab) ServeGit() FollowLab {
	l := tl.ListenIn(lab.ClientNamespace, lab.ClientAddr+":0")
	tl.T.Cleanup(func() { l.Close() })

	fl := FollowLab{TestLab: tl, Server: gitserver.Server{Dir: filepath.Join(tl.Dir(), "git")}}
	ca, err := gitserver.ServeHTTPS(l, fl.Server.Handler(GitToken))
	tl.Check(err)

	fl.Url, fl.CaFile = "https://"+l.Addr().String()+"/", fl.WriteFile("ca.pem", ca)
	tl.CLI(1, "console", "serve", "--self-signed")
	return fl
}

// WriteFile writes a file into the lab's directory, and returns its path.
func (fl FollowLab) WriteFile(name, text string) string {
	path := filepath.Join(fl.Dir(), name)
	fl.Check(os.WriteFile(path, []byte(text), 0o600))
	return path
}

// CreateSecret creates a secret that belongs to a stack.
func (fl FollowLab) CreateSecret(stack, name, text string) {
	fl.CLI(1, "secret", "create", "-l", "com.docker.stack.namespace="+stack, name, fl.WriteFile(name, text))
}

// Commit returns the commit's short ID.
func (fl FollowLab) Commit(repository, subject string, files map[string]string) string {
	fl.T.Helper()
	id, err := fl.Server.Commit(repository, subject, files)
	fl.Check(err)
	return id[:7]
}

// CallHook sends manager n what GitHub does after a push, and returns the status.
func (fl FollowLab) CallHook(n int, stack, secret string) int {
	const body = `{"ref":"refs/heads/main"}`
	url := fl.ListenerURL(n) + "/hooks/" + stack
	req, err := http.NewRequestWithContext(fl.T.Context(), http.MethodPost, url, strings.NewReader(body))
	fl.Check(err)

	mac := hmac.New(sha256.New, []byte(secret))
	mac.Write([]byte(body))
	req.Header.Set("X-Hub-Signature-256", fmt.Sprintf("sha256=%x", mac.Sum(nil)))

	client := lab.HTTPClient(lab.ClientNamespace, time.Minute)
	client.Transport.(*http.Transport).TLSClientConfig = &tls.Config{InsecureSkipVerify: true}
	resp, err := client.Do(req)
	fl.Check(err)
	resp.Body.Close()
	return resp.StatusCode
}

// WaitPrints waits until a command's output has all the parts, whatever its white space.
func (fl FollowLab) WaitPrints(via int, command string, parts ...string) {
	fl.T.Helper()
	fl.WaitFor(90*time.Second, command, func(context.Context) error {
		out, err := fl.TryCLI(via, strings.Fields(command)...)
		for _, part := range parts {
			if !strings.Contains(strings.Join(strings.Fields(out), " "), part) {
				return fmt.Errorf("got %v and\n%s\nwant %q", err, out, part)
			}
		}

		fl.T.Logf("$ shoal %s\n%s", command, out)
		return nil
	})
}
