package deploy_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

const (
	giteaURL        = "https://" + lab.ClientAddr + ":3000"
	giteaRepository = "/repos/acme/shop"
	// giteaUser is "nobody". Gitea does not run as root.
	giteaUser = 65534

	giteaSettings = `RUN_USER = nobody
[server]
PROTOCOL = https
HTTP_ADDR = %[1]s
DOMAIN = %[1]s
CERT_FILE = %[2]s/cert.pem
KEY_FILE = %[2]s/key.pem
OFFLINE_MODE = true
START_SSH_SERVER = true
BUILTIN_SSH_SERVER_USER = git
SSH_LISTEN_HOST = %[1]s
SSH_PORT = 2222
[database]
DB_TYPE = sqlite3
[security]
INSTALL_LOCK = true
[cron.update_checker]
ENABLED = false
`
	giteaShop = `services:
  web:
    image: hello:1
    environment: ["PASSWORD=${PASSWORD}", "KEY=${KEY:?}"]
    stop_grace_period: 0s
    deploy:
      labels: {shoal.http: "%s=80"}
      update_config: {monitor: 1s}
`
)

// giteaLab is a swarm with a real Gitea on the outside client.
type giteaLab struct {
	e2e.FollowLab
	dir   string
	token string // of Gitea's user acme, with all scopes
}

func newGiteaLab(t *testing.T) *giteaLab {
	if _, err := os.Stat("../../../bin/gitea/bin/gitea"); err != nil {
		t.Skipf("make bin/gitea fetches Gitea, with micromamba: %v", err)
	}

	g := &giteaLab{FollowLab: newFollowLab(t, 1)}
	dir, err := os.MkdirTemp("", "gitea") // only root can enter t.TempDir
	g.Check(err)
	t.Cleanup(func() { os.RemoveAll(dir) })

	g.dir = dir
	g.Check(os.WriteFile(dir+"/app.ini", fmt.Appendf(nil, giteaSettings, lab.ClientAddr, dir), 0o600))
	g.Check(os.Chown(dir, giteaUser, giteaUser))
	g.Check(os.Chown(dir+"/app.ini", giteaUser, giteaUser))

	g.runGitea("cert --ca --host " + lab.ClientAddr)
	g.runGitea("migrate")
	g.runGitea("admin user create --username acme --email acme@example.org --random-password " +
		"--must-change-password=false")
	g.token = g.createGiteaToken("all")

	server := g.giteaCommand("web")
	g.Check(server.Start())
	t.Cleanup(func() { _ = server.Wait() })

	g.WaitFor(time.Minute, "Gitea answers", func(context.Context) error { return g.call("GET /version", nil, nil) })
	g.Check(g.call("POST /user/repos", giteaFields{"name": "shop", "private": true, "auto_init": true}, nil))
	return g
}

func (g *giteaLab) giteaCommand(args string) *exec.Cmd {
	id, program := fmt.Sprint(giteaUser), filepath.Join(g.Root, "bin/gitea/bin/gitea")
	start := []string{"setpriv", "--reuid", id, "--regid", id, "--clear-groups", program, "-c", g.dir + "/app.ini"}
	cmd := g.Command(g.T.Context(), 0, append(start, strings.Fields(args)...)...)
	cmd.Dir = g.dir
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "USER=nobody", "HOME=" + g.dir, "GITEA_WORK_DIR=" + g.dir}
	return cmd
}

func (g *giteaLab) runGitea(args string) string {
	out, err := g.giteaCommand(args).CombinedOutput()
	if err != nil {
		g.T.Fatalf("gitea %s: %v\n%s", args, err, out)
	}
	return string(out)
}

func (g *giteaLab) createGiteaToken(scope string) string {
	out := g.runGitea("admin user generate-access-token --raw -u acme --scopes " + scope + " -t " + scope)
	return regexp.MustCompile(`[0-9a-f]{40}`).FindString(out)
}

type giteaFields map[string]any

// call sends "METHOD PATH" to Gitea's API.
func (g *giteaLab) call(route string, in giteaFields, out any) error {
	method, path, _ := strings.Cut(route, " ")
	body, _ := json.Marshal(in)
	req, err := http.NewRequestWithContext(g.T.Context(), method, giteaURL+"/api/v1"+path, bytes.NewReader(body))
	g.Check(err)
	req.Header.Set("Authorization", "token "+g.token)
	req.Header.Set("Content-Type", "application/json")

	client := lab.HTTPClient(lab.ClientNamespace, 2*time.Minute)
	client.Transport.(*http.Transport).TLSClientConfig = &tls.Config{InsecureSkipVerify: true}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	body, _ = io.ReadAll(resp.Body)
	if resp.StatusCode/100 != 2 {
		return fmt.Errorf("%s: %s: %s", route, resp.Status, body)
	}
	if out == nil {
		return nil
	}
	return json.Unmarshal(body, out)
}

// addFile commits a new file on top of main to a branch, and returns the commit's ID.
func (g *giteaLab) addFile(branch, name, text string) string {
	var result struct{ Commit struct{ SHA string } }
	fields := giteaFields{"new_branch": branch, "content": []byte(text)}
	g.Check(g.call("POST "+giteaRepository+"/contents/"+name, fields, &result))
	return result.Commit.SHA
}

// waitStatus waits until Gitea shows "CONTEXT STATE ADDRESS" for a commit.
func (g *giteaLab) waitStatus(commit, want string) {
	g.T.Helper()
	g.WaitFor(time.Minute, "the status "+want, func(context.Context) error {
		var combined struct {
			Statuses []struct {
				Context, Status string
				Address         string `json:"target_url"`
			}
		}
		err := g.call("GET "+giteaRepository+"/commits/"+commit+"/status", nil, &combined)
		if got := strings.Trim(fmt.Sprint(combined.Statuses), "[{ }]"); got != want {
			return fmt.Errorf("got %q and %v", got, err)
		}
		return nil
	})
}

// TestFollowGitea has an operator take a private repository to a new stack, and reads the statuses from Gitea.
func TestFollowGitea(t *testing.T) {
	g := newGiteaLab(t)
	g.EnableEdge(1)
	g.CLI(1, "stack", "previews", "shop", "--domain", e2e.PreviewDomain[1:])
	g.CreateSecret("shop", "shop_status", g.createGiteaToken("write:repository"))

	token := g.CreateToken(1, "anna", "operator:shop")
	operator := func(command, pattern string) string {
		t.Helper()
		out, err := g.CommandWithToken(t.Context(), 1, token, strings.Fields(command)...).CombinedOutput()
		t.Logf("$ shoal %s\n%s", command, out)
		found := regexp.MustCompile(pattern).Find(out)
		if found == nil {
			t.Fatalf("got %v, want output that matches %s", err, pattern)
		}
		return string(found)
	}

	first := g.addFile("main", "compose.yaml", fmt.Sprintf(giteaShop, "shop.example.test"))
	follow := "stack follow shop --git ssh://git@" + lab.ClientAddr + ":2222/acme/shop.git --confirm-host-key " +
		"--require-variables --previews feature/* --report gitea --report-secret shop_status " +
		"--report-url " + giteaURL + " --ca " + g.dir + "/cert.pem"
	hostKey := operator(follow, `SHA256:\S{43}`)
	deployKey := operator(follow+" --host-key "+hostKey, `ssh-ed25519 .*`)
	g.Check(g.call("POST "+giteaRepository+"/keys", giteaFields{"title": "a", "key": deployKey, "read_only": true},
		nil))

	operator("stack sync shop", "shoal env set")
	operator("stack following --format json shop", `"MissingVariables":\["KEY","PASSWORD"\]`)
	g.waitStatus(first, "shoal/shop failure")
	operator("env set -p shop KEY=first-value PASSWORD=second-value", "Stored 2 variables")
	g.waitStatus(first, "shoal/shop success https://shop.example.test")

	g.CLI(1, "stack", "protect", "shop")
	moved := g.addFile("main", "compose.override.yaml", fmt.Sprintf(giteaShop, "store.example.test"))
	operator("stack sync shop", "shoal stack sync --allow routes shop")
	g.waitStatus(moved, "shoal/shop failure")

	g.CLI(1, "env", "set", "-p", "shop", "--previews", "KEY=third-value", "PASSWORD=fourth-value")
	feature := g.addFile("feature/x", "notes", "A new feature.")
	operator("stack sync --allow routes shop", "is live")
	g.waitStatus(moved, "shoal/shop success https://store.example.test")
	g.waitStatus(feature, "shoal/shop--feature-x success https://web-feature-x"+e2e.PreviewDomain)
	operator("stack history --log "+moved[:7]+" shop", `(?s)Result: failed.*Result: deployed`)
}
