package deploy_test

import (
	"context"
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
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/need"
)

const (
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

// newFollowLab starts the hosts of a swarm of managers, and leaves one more off.
func newFollowLab(t *testing.T, managers int) e2e.FollowLab {
	return e2e.NewFollowLabOf(t, managers, managers+1)
}

// bootGitHost boots host n with sshd, which takes the returned key and has it as its own.
func bootGitHost(fl e2e.FollowLab, n int) (key, fingerprint string) {
	sshd := filepath.Join(fl.Root, "bin", "sshd")
	if _, err := os.Stat(sshd); err != nil {
		need.Missing(fl.T, "make bin/sshd fetches sshd and sudo: %v", err)
	}

	signer, key := gitserver.NewKey()
	fl.WriteFile("key.pub", string(ssh.MarshalAuthorizedKey(signer.PublicKey())))
	script := fmt.Sprintf("SSHD=%q KEY=%q\n%s", sshd, fl.WriteFile("key", key), e2e.SSHDScript)
	fl.Check(e2e.BootWithScript(fl.T.Context(), fl.Lab, n, script))
	return key, ssh.FingerprintSHA256(signer.PublicKey())
}

func waitServes(fl e2e.FollowLab, n int, path, want string) {
	fl.T.Helper()
	fl.WaitFor(90*time.Second, path+" is "+want, func(context.Context) error {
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
	key, fingerprint := bootGitHost(fl, 3)
	fl.CreateSecret("shop", "shop_git", key)
	fl.CreateSecret("shop", "shop_hook", e2e.HookSecret)
	push := func(subject string, files map[string]string) string {
		id := fl.Commit("shop", subject, files)
		if status := fl.CallHook(2, "shop", e2e.HookSecret); status != http.StatusAccepted {
			t.Fatalf("the webhook: got %d, want 202", status)
		}
		return id
	}

	first := fl.Commit("shop", "Open the shop", map[string]string{
		"compose.yaml":  followedShop,
		"Dockerfile":    followedDockerfile,
		".dockerignore": "README.md",
		"version":       "one",
		"pages/a":       "apples",
	})
	url := "root@" + fl.Host(3).Addr + ":" + filepath.Join(fl.Server.Dir, "shop") + "#main"
	out := fl.CLI(2, "stack", "follow", "--safe-policy=false", "--git", url, "--secret", "shop_git",
		"--hook-secret", "shop_hook", "shop")
	t.Log(out)
	for _, want := range []string{fingerprint, first + " Open the shop", "Revision 1 is live", "/hooks/shop"} {
		if !strings.Contains(out, want) {
			t.Errorf("got %s, want %q", out, want)
		}
	}
	waitServes(fl, 1, "/pages/a", "apples")

	began := time.Now()
	second := push("Sell pears", map[string]string{"version": "two", "pages/a": "pears"})
	waitServes(fl, 1, "/version", "two")
	t.Logf("a push is live after %s", time.Since(began))
	waitServes(fl, 1, "/pages/a", "pears")
	fl.WaitPrints(1, "stack following", "shop "+second+" deployed")
	fl.WaitPrints(1, "stack history shop", second+" Sell pears", first+" Open the shop")
	fl.WaitPrints(1, "console activity --stack shop", "git:shop@"+second)

	fl.CLI(1, "stack", "rollback", "--wait", "shop")
	readme := push("Explain", map[string]string{"README.md": "A shop."})
	fl.WaitPrints(1, "stack following shop", "Commit: "+readme, "Same as: "+second, "State: deployed",
		"Since then: revision 3, by hand")
	waitServes(fl, 1, "/version", "one")

	broken := push("Break it", map[string]string{"Dockerfile": "FROM busybox\nCMD echo no stock; exit 3\n"})
	fl.WaitPrints(1, "stack following shop", "Commit: "+broken, "State: failed", "was rolled back")
	fl.WaitPrints(1, "alert ls", "stack-follow", "stack shop has failed with commit "+broken)
	waitServes(fl, 1, "/version", "one")

	if status := fl.CallHook(2, "shop", "a guess"); status != http.StatusUnauthorized {
		t.Errorf("a wrong signature: got %d, want 401", status)
	}

	t.Log(fl.CLI(1, "stack", "rm", "shop"))
	if out := fl.CLI(1, "stack", "following", "--format", "json"); out != "[]" {
		t.Errorf("after stack rm: got %s, want nothing followed", out)
	}
}

// TestFollowGitStaysInside follows repositories whose Compose files name the manager's, over HTTPS.
func TestFollowGitStaysInside(t *testing.T) {
	fl := newFollowLab(t, 1)
	fl.CreateSecret("shop", "shop_git", e2e.GitToken)
	hostFile := fl.WriteFile("host.yaml", "services: {planted: {image: 'hello:1'}}")
	fl.Check(os.Chmod(hostFile, 0o644))

	const web = "services: {web: {image: 'hello:1', stop_grace_period: 0s, deploy: {replicas: 0}, %s}}\n%s"
	const usesSecret = "secrets: [s]"
	follow := []string{"stack", "follow", "--safe-policy=false", "--git", fl.Url + "shop", "--secret",
		"shop_git", "-f", "deploy", "shop"}
	fl.Commit("shop", "Begin", map[string]string{
		"compose.yaml":        "services: {other: {image: 'hello:1'}}",
		"deploy/compose.yaml": fmt.Sprintf(web, `environment: ["SEEN=$PATH$HOME$SHOAL_HOST$DOCKER_HOST$OWN"]`, ""),
		"deploy/.env":         "OWN=own",
		"deploy/link":         "-> " + hostFile,
	})
	fl.WantRefusal(1, []string{"unknown CA"}, follow...)
	t.Log(fl.CLI(1, append(follow, "--ca", fl.CaFile)...))
	fl.WaitPrints(1, "service inspect shop_web --format {{.Spec.TaskTemplate.ContainerSpec.Env}}", "[SEEN=own]")

	// One bad line of a committed .env stops the deploy, instead of emptying the file's variables.
	fl.Commit("shop", "Mistype", map[string]string{"deploy/.env": "OWN=own\nTITLE=\"My shop"})
	fl.WantRefusal(1, []string{".env:2: error"}, "stack", "sync", "shop")
	fl.Commit("shop", "Correct", map[string]string{"deploy/.env": "OWN=own"})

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
		fl.Commit("shop", "Try", map[string]string{"deploy/compose.yaml": c.file})
		out, err := fl.TryCLI(1, "stack", "sync", "shop")
		t.Logf("%s\n%s\n%v", c.file, out, err)
		if err == nil || !strings.Contains(strings.Join(strings.Fields(err.Error()), " "), c.want) {
			t.Errorf("%s: got %v and %s, want a failure with %q", c.file, err, out, c.want)
		}
	}

	if out := fl.CLI(1, "service", "ls", "--format", "{{.Name}}"); out != "shop_web" {
		t.Errorf("got the services %q, want shop_web alone", out)
	}

	fl.Commit("shop", "Bind", map[string]string{"deploy/compose.yaml": fmt.Sprintf(web, "volumes: ['/srv:/a']", "")})
	fl.CLI(1, append(follow, "--ca", fl.CaFile, "--unfenced")...)
}

// TestFollowGitOutlastsTheLeader takes the leader's power during a build.
func TestFollowGitOutlastsTheLeader(t *testing.T) {
	fl := newFollowLab(t, 3)
	fl.CreateSecret("shop", "shop_git", e2e.GitToken)
	id := fl.Commit("shop", "Open the shop", map[string]string{
		"compose.yaml": followedShop,
		"Dockerfile":   followedDockerfile + "RUN sleep 5\n",
		"version":      "one",
		"pages/a":      "apples",
	})

	leader := fl.WaitLeader(1, time.Minute)
	other := leader%3 + 1
	fl.CLI(other, "stack", "follow", "--safe-policy=false", "-d", "--git", fl.Url+"shop", "--secret",
		"shop_git", "--ca", fl.CaFile, "shop")
	fl.WaitPrints(other, "stack following shop", "Open the shop", "deploying")
	fl.Check(fl.Kill(t.Context(), leader))

	fl.WaitPrints(other, "stack following shop", "Commit: "+id, "State: deployed")
	waitServes(fl, other, "/version", "one")
}
