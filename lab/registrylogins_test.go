package lab_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/lab/awstest"
)

const loginAddr = lab.ClientAddr + ":5002"

// loginLab has a registry whose one password can change. No node gets an image from another.
type loginLab struct {
	*sharingLab
	password atomic.Value
}

// serveWithLogin serves the registry's images to a request whose login has been checked.
func (c *countingRegistry) serveWithLogin(w http.ResponseWriter, r *http.Request) {
	r.SetBasicAuth("", "secret")
	c.serve(w, r, 0)
}

func (tl *testLab) listenIn(namespace, addr string) (listener net.Listener) {
	tl.check(lab.Within("/run/netns/"+namespace, func() (err error) {
		listener, err = net.Listen("tcp", addr)
		return err
	}))
	return listener
}

func newLoginLab(t *testing.T, nodes int) *loginLab {
	l := &loginLab{sharingLab: newSharingLab(t, nodes)}
	l.shoal(1, "swarm", "update", "--share-images=false")
	l.password.Store("first")

	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, password, _ := r.BasicAuth(); password != l.password.Load() {
			w.Header().Set("WWW-Authenticate", `Basic realm="lab"`)
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		l.registry.serveWithLogin(w, r)
	})}
	t.Cleanup(func() { server.Close() })

	listener := l.listenIn(lab.ClientNamespace, loginAddr)
	go func() { _ = server.Serve(listener) }()

	for n := 1; n <= nodes; n++ {
		l.reloadWith(n, "insecure-registries", []string{lab.Registry, loginAddr})
	}

	return l
}

// reloadWith changes a setting in the daemon.json of host n, and waits until the daemon has reloaded it.
func (tl *testLab) reloadWith(n int, key string, value any) {
	countReloads := func() int {
		log, err := os.ReadFile(tl.Host(n).Log)
		tl.check(err)
		return strings.Count(string(log), "configuration reloaded")
	}

	var settings map[string]any
	data, err := os.ReadFile(tl.Host(n).Config)
	tl.check(errors.Join(err, json.Unmarshal(data, &settings)))
	settings[key] = value
	data, err = json.Marshal(settings)
	tl.check(errors.Join(err, os.WriteFile(tl.Host(n).Config, data, 0o644)))

	before := countReloads()
	pid, err := tl.DaemonPID(n)
	tl.check(err)
	tl.check(syscall.Kill(pid, syscall.SIGHUP))
	tl.waitFor(time.Minute, "the daemon has reloaded", func(context.Context) error {
		if countReloads() == before {
			return errors.New("its log does not say so")
		}
		return nil
	})
}

// add adds an image with a layer of its own, and returns its name.
func (l *loginLab) add(repository string) string {
	return strings.Replace(l.registry.add(repository, 1<<20).ref, countingAddr, loginAddr, 1)
}

func (l *loginLab) logIn(password string) (string, error) {
	cmd := exec.CommandContext(l.t.Context(), filepath.Join(l.Root, "bin", "shoal"), "-H", "unix://"+l.Host(1).Socket,
		"registry", "login", loginAddr, "--stack", "shop*", "-u", "bot", "--password-stdin")
	cmd.Env = []string{"DOCKER_CONFIG=" + l.t.TempDir()}
	cmd.Stdin = strings.NewReader(password + "\n")
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func TestRegistryLogins(t *testing.T) {
	l := newLoginLab(t, 3)
	if out, err := l.logIn("wrong"); err == nil || !strings.Contains(out, "refuses the credentials of bot") {
		t.Errorf("a wrong password: got %s and %v", out, err)
	}

	l.outliveLogins()
	l.buildOnPrivateBases()
	l.askHelper()
}

func (l *loginLab) outliveLogins() {
	image := l.add("web")
	l.shoal(1, "login", "-u", "ci", "-p", "first", loginAddr)
	l.create("shop_web", image, "--label", "com.docker.stack.namespace=shop", "--with-registry-auth",
		"--constraint", "node.hostname!=node1", "--constraint", "node.hostname!=node3", "--replicas-max-per-node", "1",
		"--restart-delay", "1s")
	first := l.waitRunning(1, "shop_web", 1, time.Minute)[0]
	_, err := l.logIn("first")
	l.check(err)
	l.shoal(1, "logout", loginAddr)

	l.password.Store("second")
	l.shoal(1, "service", "update", "--detach", "--constraint-rm", "node.hostname!=node3", "--replicas=2", "shop_web")
	l.waitTaskError("shop_web", "Rejected", "tried the service's login and the swarm's login for "+loginAddr)

	_, err = l.logIn("second")
	l.check(err)
	if tasks := l.waitRunning(1, "shop_web", 2, time.Minute); tasks[0].ID != first.ID && tasks[1].ID != first.ID {
		l.t.Errorf("the task %s was replaced: got %v", first.ID, tasks)
	}

	l.shoal(1, "swarm", "update", "--share-images=true")
	l.create("blog_web", image, "--label", "com.docker.stack.namespace=blog", "--constraint", "node.hostname==node1",
		"--restart-condition", "none")
	l.waitTaskError("blog_web", "Rejected", "shoal registry login")
}

// buildOnPrivateBases builds on the manager and on a worker, as an admin and as an operator.
func (l *loginLab) buildOnPrivateBases() {
	deploy := func(token, stack, base string) (string, error) {
		dir := l.t.TempDir()
		compose := "services: {app: {build: ., deploy: {replicas: 0}}}"
		l.check(os.WriteFile(filepath.Join(dir, "compose.yaml"), []byte(compose), 0o600))
		l.check(os.WriteFile(filepath.Join(dir, "Dockerfile"), []byte("FROM "+base+"\nCOPY compose.yaml /"), 0o600))

		ctx, cancel := context.WithTimeout(l.t.Context(), 2*time.Minute)
		defer cancel()

		access := "DOCKER_HOST=unix://" + l.Host(1).Socket
		if token != "" {
			access = "SHOAL_TOKEN=" + token
		}
		out, err := l.Command(ctx, 0, "env", "DOCKER_CONFIG="+l.t.TempDir(), access, "bin/shoal", "stack", "deploy",
			"--detach", "-c", filepath.Join(dir, "compose.yaml"), stack).CombinedOutput()
		return string(out), err
	}

	operator := l.createToken(1, "ci", "operator")
	for _, builder := range []string{"node1", "node2"} {
		l.shoal(1, "node", "update", "--label-add", "shoal.builder=true", builder)
		for i, token := range []string{"", operator} {
			base := l.add(fmt.Sprint("base", i, builder))
			if out, err := deploy(token, "blog", base); err == nil || !strings.Contains(out, "pull access denied") {
				l.t.Errorf("build %d of another stack on %s: got %v:\n%s", i, builder, err, out)
			}
			if out, err := deploy(token, "shop", base); err != nil || !strings.Contains(out, "on "+builder) {
				l.t.Errorf("build %d on %s: got %v:\n%s", i, builder, err, out)
			}
		}
		l.shoal(1, "node", "update", "--label-rm", "shoal.builder", builder)
	}
}

func (l *loginLab) askHelper() {
	helper := filepath.Join(l.t.TempDir(), "helper")
	script := "#!/bin/sh\necho '{\"Username\": \"node\", \"Secret\": \"third\"}'"
	l.check(os.WriteFile(helper, []byte(script), 0o700))
	l.reloadWith(3, "credential-helpers", map[string]string{loginAddr: helper})

	l.password.Store("third")
	l.create("shop_api", l.add("api"), "--label", "com.docker.stack.namespace=shop",
		"--constraint", "node.hostname==node3")
	l.waitRunning(1, "shop_api", 1, time.Minute)
}

// The token with which a service was deployed expires, and so does that of the manager's helper.
func TestAWSPullsFromECR(t *testing.T) {
	al := newAWSLab(t, 2)
	images := &countingRegistry{lab: al.testLab, dir: t.TempDir(), sent: map[string]int64{}}
	add := func(repository string) string {
		return strings.Replace(images.add(repository, 1<<20).ref, countingAddr, awstest.RegistryHost, 1)
	}

	server := &httptest.Server{
		Listener: al.listenIn(lab.ClientNamespace, lab.ClientAddr+":443"),
		Config:   &http.Server{Handler: al.account.Registry(http.HandlerFunc(images.serveWithLogin))},
	}
	server.StartTLS()
	t.Cleanup(server.Close)

	// The stand-in takes the registry's name, on the machines only.
	launch := func(role string, n int) {
		al.account.Launch(n, role)
		userData := strings.ReplaceAll(al.account.UserData(role), "{{ v1.instance_id }}", fmt.Sprint("i-", n))
		script, err := userScript(userData, "a")
		al.must(err)
		al.must(bootWithScript(t.Context(), al.Lab, n, fmt.Sprintf(`echo %s %s >>/etc/hosts
mkdir -p /etc/shoal/certs.d/%[2]s
echo 'skip_verify = true' >/etc/shoal/certs.d/%[2]s/hosts.toml
%s`, lab.ClientAddr, awstest.RegistryHost, script)))
	}

	launch("manager", 1)
	al.awaitNodes([]int{1})
	al.shoal(1, "swarm", "update", "--share-images=false")
	al.shoal(1, "login", "-u", "AWS", "-p", "manager "+awstest.Region+" 0", awstest.RegistryHost)
	al.shoal(1, "service", "create", "-d", "--name=web", "--mode=global", "--stop-signal=KILL", "--with-registry-auth",
		add("web"), "/bin/sleep", "3600")
	al.shoal(1, "logout", awstest.RegistryHost)
	al.shoal(1, "pull", add("before"))

	al.account.Edit(func(s *awstest.State) { s.HalfDays++ })
	launch("worker", 2)
	al.waitRunning(1, "web", 2, awsTimeout)
	al.shoal(1, "pull", add("after"))

	if calls := al.account.State().Calls; calls["worker ecr:GetAuthorizationToken"] != 1 ||
		calls["manager ecr:GetAuthorizationToken"] != 2 {
		t.Errorf("got the calls %v, want one token for the worker and two for the manager", calls)
	}
}
