package compat

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
)

// runDocker runs the stock docker client in a host's network namespace and returns its combined output.
func runDocker(t *testing.T, s *lab.Solo, args ...string) (string, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	all := s.Command(append([]string{filepath.Join("..", "bin", "clients", "docker")}, args...)...)
	cmd := exec.CommandContext(ctx, all[0], all[1:]...)
	cmd.Env = append(os.Environ(), "DOCKER_HOST=", "DOCKER_CONFIG="+t.TempDir())
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

// mustDocker runs the stock client against the host's socket and fails the test on error.
func mustDocker(t *testing.T, s *lab.Solo, args ...string) string {
	t.Helper()
	out, err := runDocker(t, s, append([]string{"-H", "unix://" + s.Socket}, args...)...)
	if err != nil {
		t.Fatalf("docker %v: %v: %s", args, err, out)
	}
	return out
}

// eventually fails the test unless cond returns nil within 20 seconds.
func eventually(t *testing.T, what string, cond func() error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	if err := lab.WaitPatiently(ctx, what, func(context.Context) error { return cond() }); err != nil {
		t.Fatal(err)
	}
}

// writeCerts creates a CA and a certificate signed by it for each name, as NAME.pem and NAME-key.pem in dir.
func writeCerts(t *testing.T, dir, ca string, names ...string) {
	t.Helper()
	write := func(file, kind string, der []byte) {
		data := pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
		if err := os.WriteFile(filepath.Join(dir, file), data, 0o600); err != nil {
			t.Fatal(err)
		}
	}

	var parent *x509.Certificate
	var parentKey *ecdsa.PrivateKey
	for i, name := range append([]string{ca}, names...) {
		key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		if err != nil {
			t.Fatal(err)
		}

		c := &x509.Certificate{
			SerialNumber:          big.NewInt(int64(i + 1)),
			Subject:               pkix.Name{CommonName: name},
			NotBefore:             time.Now().Add(-time.Hour),
			NotAfter:              time.Now().Add(time.Hour),
			KeyUsage:              x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign,
			BasicConstraintsValid: true,
			IsCA:                  i == 0,
			IPAddresses:           []net.IP{net.IPv4(127, 0, 0, 1)},
			ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth},
		}
		if i == 0 {
			parent, parentKey = c, key
		}

		der, err := x509.CreateCertificate(rand.Reader, c, parent, &key.PublicKey, parentKey)
		if err != nil {
			t.Fatal(err)
		}

		write(name+".pem", "CERTIFICATE", der)
		private, err := x509.MarshalPKCS8PrivateKey(key)
		if err != nil {
			t.Fatal(err)
		}

		write(name+"-key.pem", "PRIVATE KEY", private)
	}
}

func TestTLS(t *testing.T) {
	l := openLab(t)
	requireClient(t, l, "docker")
	dir := t.TempDir()
	file := func(name string) string { return filepath.Join(dir, name+".pem") }
	writeCerts(t, dir, "ca", "server", "client")
	writeCerts(t, dir, "stranger", "intruder")
	s := startSolo(t, l, nil)
	// Listening on TCP without TLS is refused unless the configuration asks for it explicitly.
	hosts := []string{"unix://" + s.Socket, "tcp://127.0.0.1:2376"}
	restart := func(settings map[string]any) error {
		if err := s.Configure(settings); err != nil {
			t.Fatal(err)
		}

		if err := s.Stop(t.Context(), syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
		if _, err := os.Stat(s.PIDFile); !os.IsNotExist(err) {
			t.Errorf("the pidfile outlasts the daemon (%v)", err)
		}

		return s.Start(t.Context())
	}
	if err := restart(map[string]any{"hosts": hosts}); err == nil || !strings.Contains(err.Error(), "whoever reaches the API is root on this machine") {
		t.Fatalf("plain TCP without opting in: %v", err)
	}

	secure := map[string]any{
		"hosts":     hosts,
		"tlsverify": true,
		"tlscacert": file("ca"),
		"tlscert":   file("server"),
		"tlskey":    file("server-key"),
	}
	if err := s.Configure(secure); err != nil {
		t.Fatal(err)
	}

	if err := s.Start(t.Context()); err != nil {
		t.Fatal(err)
	}

	tlsArgs := func(ca, cert string, args ...string) []string {
		return append([]string{"-H", "tcp://127.0.0.1:2376", "--tlsverify",
			"--tlscacert", file(ca), "--tlscert", file(cert), "--tlskey", file(cert + "-key")}, args...)
	}
	if out, err := runDocker(t, s, tlsArgs("ca", "client", "info", "--format", "{{.Name}} {{len .Warnings}}")...); err != nil || out != s.Name+" 0" {
		t.Errorf("a client with a certificate: %q, %v", out, err)
	}

	if out, err := runDocker(t, s, tlsArgs("ca", "client", "run", "--rm", "busybox", "echo", "over", "TLS")...); err != nil ||
		!strings.HasSuffix(out, "over TLS") {
		t.Errorf("attach over TLS: %q, %v", out, err)
	}

	for name, args := range map[string][]string{
		"another CA's client": tlsArgs("ca", "intruder", "ps"),
		"another CA's server": tlsArgs("stranger", "client", "ps"),
		"no TLS":              {"-H", "tcp://127.0.0.1:2376", "ps"},
	} {
		out, err := runDocker(t, s, args...)
		if err == nil ||
			!strings.Contains(out, "certificate") && !strings.Contains(out, "HTTP request to an HTTPS server") {
			t.Errorf("%s: %v, %s", name, err, out)
		}
	}

	curl := s.Command("curl", "-sS", "--cacert", file("ca"), "https://127.0.0.1:2376/_ping")
	if out, err := exec.CommandContext(t.Context(), curl[0], curl[1:]...).CombinedOutput(); err == nil ||
		!strings.Contains(string(out), "certificate required") {
		t.Errorf("no client certificate: %v, %s", err, out)
	}

	if err := restart(map[string]any{"hosts": hosts, "tls": false}); err != nil {
		t.Fatal(err)
	}

	out, err := runDocker(t, s, "-H", "tcp://127.0.0.1:2376", "info")
	if err != nil || !strings.Contains(out, "WARNING: API is accessible on http://127.0.0.1:2376 without encryption") {
		t.Errorf("plain TCP after opting in: %v\n%s", err, out)
	}

	if log, err := os.ReadFile(s.Log); err != nil ||
		!strings.Contains(string(log),
			"level=WARN msg=\"API is accessible on http://127.0.0.1:2376 without encryption") {
		t.Errorf("the log does not warn: %v\n%s", err, log)
	}
}

func TestReload(t *testing.T) {
	l := openLab(t)
	requireClient(t, l, "docker")
	s := startSolo(t, l, map[string]any{"labels": []string{"zone=a"}})
	reload := func(settings map[string]any) {
		t.Helper()
		if err := s.Configure(settings); err != nil {
			t.Fatal(err)
		}

		if err := s.Signal(syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
	}
	logged := func(text string) {
		t.Helper()
		eventually(t, "the log says "+text, func() error {
			if log, err := os.ReadFile(s.Log); err != nil || !strings.Contains(string(log), text) {
				return fmt.Errorf("it does not (%v)", err)
			}

			return nil
		})
	}
	info := func() string {
		return mustDocker(t, s, "info", "--format", "{{.Labels}} {{.Debug}} {{.RegistryConfig.Mirrors}}")
	}

	mirror := "[http://" + s.Registry + "/]"
	if got := info(); got != "[zone=a] false "+mirror && got != "[zone=a] false "+strings.Replace(mirror, "/]", "]", 1) {
		t.Fatalf("before: %s", got)
	}

	mustDocker(t, s, "pull", "-q", "busybox")
	id := mustDocker(t, s, "run", "-d", "busybox", "sleep", "1000")

	reload(map[string]any{
		"labels":           []string{"zone=b"},
		"debug":            true,
		"registry-mirrors": []string{},
		"data-root":        "/elsewhere",
	})
	logged("keys=data-root")
	eventually(t, "the labels are new", func() error {
		if got := info(); got != "[zone=b] true []" {
			return fmt.Errorf("info: %s", got)
		}

		return nil
	})
	if out, err := runDocker(t, s, "-H", "unix://"+s.Socket, "pull", "hello:1"); err == nil {
		t.Errorf("a removed mirror was used: %s", out)
	}

	const eventFormat = "{{.Type}} {{.Actor.Attributes.name}} {{.Actor.Attributes.labels}}"
	got := mustDocker(t, s, "events", "--since", "1m", "--until", "-1s",
		"--filter", "event=reload", "--format", eventFormat)
	if got != `daemon `+s.Name+` ["zone=b"]` {
		t.Errorf("the event: %s", got)
	}

	// One invalid key rejects the whole reload.
	reload(map[string]any{"labels": []string{"zone=c"}, "registry-mirrors": []string{"nonsense"}})
	logged(`invalid mirror: \"nonsense\" is not an http or https URL`)
	reload(map[string]any{"labels": []string{"zone=c"}, "nonsense": true})
	logged("the following directives don't match any configuration option: nonsense")
	if got := info(); got != "[zone=b] true []" {
		t.Errorf("a bad file changed something: %s", got)
	}

	if got := mustDocker(t, s, "ps", "-q", "--no-trunc"); got != id {
		t.Errorf("containers: %q, want %s", got, id)
	}
}
