package lab_test

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/lab/gitserver"
	"shoal.dev/shoal/test/need"
)

const (
	gitToken   = "token-for-git"
	hookSecret = "secret-of-the-hook"
	// followedShop serves a file of its image and one of a ./ mount, which any version can read.
	followedShop = `services:
  web:
    build: .
    ports: ["8080:80"]
    volumes: ["./pages:/www/pages"]
    stop_grace_period: 0s
    deploy:
      update_config: {monitor: 2s, failure_action: rollback}
      labels: {shoal.data.overlap: "true"}
`
	followedDockerfile = `FROM busybox
COPY version /www/version
CMD ["httpd", "-f", "-h", "/www"]
`
)

// followLab is a swarm with a Git server on the outside client, which serves HTTPS.
type followLab struct {
	*testLab
	server gitserver.Server
	url    string // without a repository
	caFile string
}

// newFollowLab starts the hosts of a swarm of managers, and leaves one more off.
func newFollowLab(t *testing.T, managers int) followLab {
	return newFollowLabOf(t, managers, managers+1)
}

func newFollowLabOf(t *testing.T, managers, hosts int) followLab {
	need.Programs(t, "git")
	tl := newTestLabWith(t, lab.Options{Nodes: hosts, Off: true})
	for n := 1; n <= managers; n++ {
		tl.check(tl.Start(t.Context(), n))
	}
	tl.createSwarm(managers, managers)
	return tl.serveGit()
}

// serveGit starts the Git server, and the remote API that takes its webhooks.
func (tl *testLab) serveGit() followLab {
	l := tl.listenIn(lab.ClientNamespace, lab.ClientAddr+":0")
	tl.t.Cleanup(func() { l.Close() })

	fl := followLab{testLab: tl, server: gitserver.Server{Dir: filepath.Join(tl.Dir(), "git")}}
	ca, err := gitserver.ServeHTTPS(l, fl.server.Handler(gitToken))
	tl.check(err)

	fl.url, fl.caFile = "https://"+l.Addr().String()+"/", fl.writeFile("ca.pem", ca)
	tl.shoal(1, "console", "serve", "--self-signed")
	return fl
}

func (fl followLab) writeFile(name, text string) string {
	path := filepath.Join(fl.Dir(), name)
	fl.check(os.WriteFile(path, []byte(text), 0o600))
	return path
}

func (fl followLab) createSecret(stack, name, text string) {
	fl.shoal(1, "secret", "create", "-l", "com.docker.stack.namespace="+stack, name, fl.writeFile(name, text))
}

// commit returns the commit's short ID.
func (fl followLab) commit(repository, subject string, files map[string]string) string {
	fl.t.Helper()
	id, err := fl.server.Commit(repository, subject, files)
	fl.check(err)
	return id[:7]
}

// bootGitHost boots host n with sshd, which takes the returned key and has it as its own.
func (fl followLab) bootGitHost(n int) (key, fingerprint string) {
	sshd := filepath.Join(fl.Root, "bin", "sshd")
	if _, err := os.Stat(sshd); err != nil {
		need.Missing(fl.t, "make bin/sshd fetches sshd and sudo: %v", err)
	}

	signer, key := gitserver.NewKey()
	fl.writeFile("key.pub", string(ssh.MarshalAuthorizedKey(signer.PublicKey())))
	script := fmt.Sprintf("SSHD=%q KEY=%q\n%s", sshd, fl.writeFile("key", key), sshdScript)
	fl.check(bootWithScript(fl.t.Context(), fl.Lab, n, script))
	return key, ssh.FingerprintSHA256(signer.PublicKey())
}

// callHook sends manager n what GitHub does after a push, and returns the status.
func (fl followLab) callHook(n int, stack, secret string) int {
	const body = `{"ref":"refs/heads/main"}`
	url := fl.listenerURL(n) + "/hooks/" + stack
	req, err := http.NewRequestWithContext(fl.t.Context(), http.MethodPost, url, strings.NewReader(body))
	fl.check(err)

	mac := hmac.New(sha256.New, []byte(secret))
	mac.Write([]byte(body))
	req.Header.Set("X-Hub-Signature-256", fmt.Sprintf("sha256=%x", mac.Sum(nil)))

	client := lab.HTTPClient(lab.ClientNamespace, time.Minute)
	client.Transport.(*http.Transport).TLSClientConfig = &tls.Config{InsecureSkipVerify: true}
	resp, err := client.Do(req)
	fl.check(err)
	resp.Body.Close()
	return resp.StatusCode
}

// waitPrints waits until a command's output has all the parts, whatever its white space.
func (fl followLab) waitPrints(via int, command string, parts ...string) {
	fl.t.Helper()
	fl.waitFor(90*time.Second, command, func(context.Context) error {
		out, err := fl.tryShoal(via, strings.Fields(command)...)
		for _, part := range parts {
			if !strings.Contains(strings.Join(strings.Fields(out), " "), part) {
				return fmt.Errorf("got %v and\n%s\nwant %q", err, out, part)
			}
		}

		fl.t.Logf("$ shoal %s\n%s", command, out)
		return nil
	})
}

func (fl followLab) waitServes(n int, path, want string) {
	fl.t.Helper()
	fl.waitFor(90*time.Second, path+" is "+want, func(context.Context) error {
		resp, err := lab.HTTPClient(lab.ClientNamespace, time.Second).Get("http://" + fl.Host(n).Addr + ":8080" + path)
		if err != nil {
			return err
		}
		defer resp.Body.Close()

		if got, _ := io.ReadAll(resp.Body); string(got) != want {
			return fmt.Errorf("got %q", got)
		}
		return nil
	})
}

// TestFollowGit takes a stack with a build and a ./ mount through pushes, a rollback and a failure, from git behind
// sshd. Its webhook is called on a follower.
func TestFollowGit(t *testing.T) {
	fl := newFollowLab(t, 2)
	key, fingerprint := fl.bootGitHost(3)
	fl.createSecret("shop", "shop_git", key)
	fl.createSecret("shop", "shop_hook", hookSecret)
	push := func(subject string, files map[string]string) string {
		id := fl.commit("shop", subject, files)
		if status := fl.callHook(2, "shop", hookSecret); status != http.StatusAccepted {
			t.Fatalf("the webhook: got %d, want 202", status)
		}
		return id
	}

	first := fl.commit("shop", "Open the shop", map[string]string{
		"compose.yaml":  followedShop,
		"Dockerfile":    followedDockerfile,
		".dockerignore": "README.md",
		"version":       "one",
		"pages/a":       "apples",
	})
	url := "root@" + fl.Host(3).Addr + ":" + filepath.Join(fl.server.Dir, "shop") + "#main"
	out := fl.shoal(2, "stack", "follow", "--safe-policy=false", "--git", url, "--secret", "shop_git",
		"--hook-secret", "shop_hook", "shop")
	t.Log(out)
	for _, want := range []string{fingerprint, first + " Open the shop", "Revision 1 is live", "/hooks/shop"} {
		if !strings.Contains(out, want) {
			t.Errorf("got %s, want %q", out, want)
		}
	}
	fl.waitServes(1, "/pages/a", "apples")

	began := time.Now()
	second := push("Sell pears", map[string]string{"version": "two", "pages/a": "pears"})
	fl.waitServes(1, "/version", "two")
	t.Logf("a push is live after %s", time.Since(began))
	fl.waitServes(1, "/pages/a", "pears")
	fl.waitPrints(1, "stack following", "shop "+second+" deployed")
	fl.waitPrints(1, "stack history shop", second+" Sell pears", first+" Open the shop")
	fl.waitPrints(1, "console activity --stack shop", "git:shop@"+second)

	fl.shoal(1, "stack", "rollback", "--wait", "shop")
	readme := push("Explain", map[string]string{"README.md": "A shop."})
	fl.waitPrints(1, "stack following shop", "Commit: "+readme, "Same as: "+second, "State: deployed",
		"Since then: revision 3, by hand")
	fl.waitServes(1, "/version", "one")

	broken := push("Break it", map[string]string{"Dockerfile": "FROM busybox\nCMD echo no stock; exit 3\n"})
	fl.waitPrints(1, "stack following shop", "Commit: "+broken, "State: failed", "was rolled back")
	fl.waitPrints(1, "alert ls", "stack-follow", "stack shop has failed with commit "+broken)
	fl.waitServes(1, "/version", "one")

	if status := fl.callHook(2, "shop", "a guess"); status != http.StatusUnauthorized {
		t.Errorf("a wrong signature: got %d, want 401", status)
	}

	t.Log(fl.shoal(1, "stack", "rm", "shop"))
	if out := fl.shoal(1, "stack", "following", "--format", "json"); out != "[]" {
		t.Errorf("after stack rm: got %s, want nothing followed", out)
	}
}

// TestFollowGitStaysInside follows repositories whose Compose files name the manager's, over HTTPS.
func TestFollowGitStaysInside(t *testing.T) {
	fl := newFollowLab(t, 1)
	fl.createSecret("shop", "shop_git", gitToken)
	hostFile := fl.writeFile("host.yaml", "services: {planted: {image: 'hello:1'}}")
	fl.check(os.Chmod(hostFile, 0o644))

	const web = "services: {web: {image: 'hello:1', stop_grace_period: 0s, deploy: {replicas: 0}, %s}}\n%s"
	const usesSecret = "secrets: [s]"
	follow := []string{"stack", "follow", "--safe-policy=false", "--git", fl.url + "shop", "--secret",
		"shop_git", "-f", "deploy", "shop"}
	fl.commit("shop", "Begin", map[string]string{
		"compose.yaml":        "services: {other: {image: 'hello:1'}}",
		"deploy/compose.yaml": fmt.Sprintf(web, `environment: ["SEEN=$PATH$HOME$SHOAL_HOST$DOCKER_HOST$OWN"]`, ""),
		"deploy/.env":         "OWN=own",
		"deploy/link":         "-> " + hostFile,
	})
	fl.wantRefusal(1, []string{"unknown CA"}, follow...)
	t.Log(fl.shoal(1, append(follow, "--ca", fl.caFile)...))
	fl.waitPrints(1, "service inspect shop_web --format {{.Spec.TaskTemplate.ContainerSpec.Env}}", "[SEEN=own]")

	// One bad line of a committed .env stops the deploy, instead of emptying the file's variables.
	fl.commit("shop", "Mistype", map[string]string{"deploy/.env": "OWN=own\nTITLE=\"My shop"})
	fl.wantRefusal(1, []string{".env:2: error"}, "stack", "sync", "shop")
	fl.commit("shop", "Correct", map[string]string{"deploy/.env": "OWN=own"})

	const absent = "no such file"
	for _, c := range []struct{ file, want string }{
		{"include: [" + hostFile + "]", absent},
		{"include: [link]", absent},
		{"services: {web: {extends: {service: planted, file: " + hostFile + "}}}", absent},
		{fmt.Sprintf(web, "env_file: /etc/hosts", ""), absent},
		{fmt.Sprintf(web, usesSecret, "secrets: {s: {file: ../../../../etc/passwd}}"), absent},
		{fmt.Sprintf(web, usesSecret, "secrets: {s: {file: link}}"), absent},
		{fmt.Sprintf(web, usesSecret, "secrets: {s: {x-command: hostname}}"), "runs no x-command"},
		{fmt.Sprintf(web, "volumes: ['./link:/a:ro']", ""), "which does not exist"},
		{fmt.Sprintf(web, "volumes: ['/srv:/a']", ""), "needs an admin"},
		{"services: {web: {build: " + fl.Dir() + "}}", "context"},
		{"services: {}", "no services"},
		{"", "has no compose.yaml in deploy"},
	} {
		fl.commit("shop", "Try", map[string]string{"deploy/compose.yaml": c.file})
		out, err := fl.tryShoal(1, "stack", "sync", "shop")
		t.Logf("%s\n%s\n%v", c.file, out, err)
		if err == nil || !strings.Contains(strings.Join(strings.Fields(err.Error()), " "), c.want) {
			t.Errorf("%s: got %v and %s, want a failure with %q", c.file, err, out, c.want)
		}
	}

	if out := fl.shoal(1, "service", "ls", "--format", "{{.Name}}"); out != "shop_web" {
		t.Errorf("got the services %q, want shop_web alone", out)
	}

	fl.commit("shop", "Bind", map[string]string{"deploy/compose.yaml": fmt.Sprintf(web, "volumes: ['/srv:/a']", "")})
	fl.shoal(1, append(follow, "--ca", fl.caFile, "--unfenced")...)
}

// TestFollowGitOutlastsTheLeader takes the leader's power during a build.
func TestFollowGitOutlastsTheLeader(t *testing.T) {
	fl := newFollowLab(t, 3)
	fl.createSecret("shop", "shop_git", gitToken)
	id := fl.commit("shop", "Open the shop", map[string]string{
		"compose.yaml": followedShop,
		"Dockerfile":   followedDockerfile + "RUN sleep 5\n",
		"version":      "one",
		"pages/a":      "apples",
	})

	leader := fl.waitLeader(1, time.Minute)
	other := leader%3 + 1
	fl.shoal(other, "stack", "follow", "--safe-policy=false", "-d", "--git", fl.url+"shop", "--secret",
		"shop_git", "--ca", fl.caFile, "shop")
	fl.waitPrints(other, "stack following shop", "Open the shop", "deploying")
	fl.check(fl.Kill(t.Context(), leader))

	fl.waitPrints(other, "stack following shop", "Commit: "+id, "State: deployed")
	fl.waitServes(other, "/version", "one")
}
