package cluster_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/lab/awstest"
	"shoal.dev/shoal/test/e2e"
)

const loginAddr = lab.ClientAddr + ":5002"

// loginLab has a registry whose one password can change. No node gets an image from another.
type loginLab struct {
	*e2e.SharingLab
	password atomic.Value
}

// serveWithLogin serves the registry's images to a request whose login has been checked.
func serveWithLogin(c *e2e.CountingRegistry, w http.ResponseWriter, r *http.Request) {
	r.SetBasicAuth("", "secret")
	c.Serve(w, r, 0)
}

func newLoginLab(t *testing.T, nodes int) *loginLab {
	l := &loginLab{SharingLab: e2e.NewSharingLab(t, nodes)}
	l.CLI(1, "swarm", "update", "--share-images=false")
	l.password.Store("first")

	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, password, _ := r.BasicAuth(); password != l.password.Load() {
			w.Header().Set("WWW-Authenticate", `Basic realm="lab"`)
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		serveWithLogin(l.Registry, w, r)
	})}
	t.Cleanup(func() { server.Close() })

	listener := l.ListenIn(lab.ClientNamespace, loginAddr)
	go func() { _ = server.Serve(listener) }()

	for n := 1; n <= nodes; n++ {
		l.ReloadWith(n, "insecure-registries", []string{lab.Registry, loginAddr})
	}

	return l
}

// add adds an image with a layer of its own, and returns its name.
func (l *loginLab) add(repository string) string {
	return strings.Replace(l.Registry.Add(repository, 1<<20).Ref, e2e.CountingAddr, loginAddr, 1)
}

func (l *loginLab) logIn(password string) (string, error) {
	cmd := exec.CommandContext(l.T.Context(), filepath.Join(l.Root, "bin", "shoal"), "-H", "unix://"+l.Host(1).Socket,
		"registry", "login", loginAddr, "--stack", "shop*", "-u", "bot", "--password-stdin")
	cmd.Env = []string{"DOCKER_CONFIG=" + l.T.TempDir()}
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
	l.CLI(1, "login", "-u", "ci", "-p", "first", loginAddr)
	create(l.SharingLab, "shop_web", image, "--label", "com.docker.stack.namespace=shop", "--with-registry-auth",
		"--constraint", "node.hostname!=node1", "--constraint", "node.hostname!=node3", "--replicas-max-per-node", "1",
		"--restart-delay", "1s")
	first := l.WaitRunning(1, "shop_web", 1, time.Minute)[0]
	_, err := l.logIn("first")
	l.Check(err)
	l.CLI(1, "logout", loginAddr)

	l.password.Store("second")
	l.CLI(1, "service", "update", "--detach", "--constraint-rm", "node.hostname!=node3", "--replicas=2", "shop_web")
	waitTaskError(l.SharingLab, "shop_web", "Rejected",
		"tried the service's login and the swarm's login for "+loginAddr)

	_, err = l.logIn("second")
	l.Check(err)
	if tasks := l.WaitRunning(1, "shop_web", 2, time.Minute); tasks[0].ID != first.ID && tasks[1].ID != first.ID {
		l.T.Errorf("the task %s was replaced: got %v", first.ID, tasks)
	}

	l.CLI(1, "swarm", "update", "--share-images=true")
	create(l.SharingLab, "blog_web", image, "--label", "com.docker.stack.namespace=blog", "--constraint",
		"node.hostname==node1",
		"--restart-condition", "none")
	waitTaskError(l.SharingLab, "blog_web", "Rejected", "shoal registry login")
}

// buildOnPrivateBases builds on the manager and on a worker, as an admin and as an operator.
func (l *loginLab) buildOnPrivateBases() {
	deploy := func(token, stack, base string) (string, error) {
		dir := l.T.TempDir()
		compose := "services: {app: {build: ., deploy: {replicas: 0}}}"
		l.Check(os.WriteFile(filepath.Join(dir, "compose.yaml"), []byte(compose), 0o600))
		l.Check(os.WriteFile(filepath.Join(dir, "Dockerfile"), []byte("FROM "+base+"\nCOPY compose.yaml /"), 0o600))

		ctx, cancel := context.WithTimeout(l.T.Context(), 2*time.Minute)
		defer cancel()

		access := "DOCKER_HOST=unix://" + l.Host(1).Socket
		if token != "" {
			access = "SHOAL_TOKEN=" + token
		}
		out, err := l.Command(ctx, 0, "env", "DOCKER_CONFIG="+l.T.TempDir(), access, "bin/shoal", "stack", "deploy",
			"--detach", "-c", filepath.Join(dir, "compose.yaml"), stack).CombinedOutput()
		return string(out), err
	}

	operator := l.CreateToken(1, "ci", "operator")
	for _, builder := range []string{"node1", "node2"} {
		l.CLI(1, "node", "update", "--label-add", "shoal.builder=true", builder)
		for i, token := range []string{"", operator} {
			base := l.add(fmt.Sprint("base", i, builder))
			if out, err := deploy(token, "blog", base); err == nil || !strings.Contains(out, "pull access denied") {
				l.T.Errorf("build %d of another stack on %s: got %v:\n%s", i, builder, err, out)
			}
			if out, err := deploy(token, "shop", base); err != nil || !strings.Contains(out, "on "+builder) {
				l.T.Errorf("build %d on %s: got %v:\n%s", i, builder, err, out)
			}
		}
		l.CLI(1, "node", "update", "--label-rm", "shoal.builder", builder)
	}
}

func (l *loginLab) askHelper() {
	helper := filepath.Join(l.T.TempDir(), "helper")
	script := "#!/bin/sh\necho '{\"Username\": \"node\", \"Secret\": \"third\"}'"
	l.Check(os.WriteFile(helper, []byte(script), 0o700))
	l.ReloadWith(3, "credential-helpers", map[string]string{loginAddr: helper})

	l.password.Store("third")
	create(l.SharingLab, "shop_api", l.add("api"), "--label", "com.docker.stack.namespace=shop",
		"--constraint", "node.hostname==node3")
	l.WaitRunning(1, "shop_api", 1, time.Minute)
}

// The token with which a service was deployed expires, and so does that of the manager's helper.
func TestAWSPullsFromECR(t *testing.T) {
	al := e2e.NewAWSLab(t, 2)
	images := &e2e.CountingRegistry{Lab: al.TestLab, Dir: t.TempDir(), Sent: map[string]int64{}}
	add := func(repository string) string {
		return strings.Replace(images.Add(repository, 1<<20).Ref, e2e.CountingAddr, awstest.RegistryHost, 1)
	}

	serve := func(w http.ResponseWriter, r *http.Request) { serveWithLogin(images, w, r) }
	server := &httptest.Server{
		Listener: al.ListenIn(lab.ClientNamespace, lab.ClientAddr+":443"),
		Config:   &http.Server{Handler: al.Account.Registry(http.HandlerFunc(serve))},
	}
	server.StartTLS()
	t.Cleanup(server.Close)

	// The stand-in takes the registry's name, on the machines only.
	launch := func(role string, n int) {
		al.Account.Launch(n, role)
		userData := strings.ReplaceAll(al.Account.UserData(role), "{{ v1.instance_id }}", fmt.Sprint("i-", n))
		script, err := e2e.UserScript(userData, "a")
		al.Must(err)
		al.Must(e2e.BootWithScript(t.Context(), al.Lab, n, fmt.Sprintf(`echo %s %s >>/etc/hosts
mkdir -p /etc/shoal/certs.d/%[2]s
echo 'skip_verify = true' >/etc/shoal/certs.d/%[2]s/hosts.toml
%s`, lab.ClientAddr, awstest.RegistryHost, script)))
	}

	launch("manager", 1)
	al.AwaitNodes([]int{1})
	al.CLI(1, "swarm", "update", "--share-images=false")
	al.CLI(1, "login", "-u", "AWS", "-p", "manager "+awstest.Region+" 0", awstest.RegistryHost)
	al.CLI(1, "service", "create", "-d", "--name=web", "--mode=global", "--stop-signal=KILL", "--with-registry-auth",
		add("web"), "/bin/sleep", "3600")
	al.CLI(1, "logout", awstest.RegistryHost)
	al.CLI(1, "pull", add("before"))

	al.Account.Edit(func(s *awstest.State) { s.HalfDays++ })
	launch("worker", 2)
	al.WaitRunning(1, "web", 2, e2e.AwsTimeout)
	al.CLI(1, "pull", add("after"))

	if calls := al.Account.State().Calls; calls["worker ecr:GetAuthorizationToken"] != 1 ||
		calls["manager ecr:GetAuthorizationToken"] != 2 {
		t.Errorf("got the calls %v, want one token for the worker and two for the manager", calls)
	}
}
