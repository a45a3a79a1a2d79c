package cluster_test

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/test/e2e"
)

// TestRotation rotates the root CA, also with a node down and a leader failure midway. Tasks must be unaffected and
// old join tokens must stop working.
func TestRotation(t *testing.T) {
	tl := e2e.NewLab(t, 5)
	tl.CreateSwarm(4, 3)
	tl.CLI(1, "service", "create", "--quiet", "--update-monitor", "1s",
		"--name", "hello", "--replicas", "4", "hello:1")
	tl.WaitRunning(1, "hello", 4, 10*time.Second)
	containers := func(nodes ...int) string {
		var all []string
		for _, n := range nodes {
			all = append(all, tl.CLI(n, "container", "ls", "--no-trunc", "--format", "{{.ID}} {{.State}}"))
		}

		return strings.Join(all, "\n")
	}
	before := containers(1, 2, 3, 4)
	progress := func(via int) string {
		t.Helper()
		return strings.TrimSpace(tl.CLI(via, "info", "--format", "{{.Swarm.Cluster.RootRotationInProgress}}"))
	}
	oldRoot, oldToken := tl.CLI(1, "swarm", "ca"), tl.CLI(1, "swarm", "join-token", "-q", "worker")

	// With all nodes up, the client waits until the rotation completes.
	tl.CLI(1, "swarm", "ca", "--rotate", "--quiet")
	root := tl.CLI(1, "swarm", "ca")
	if root == oldRoot || !strings.Contains(root, "BEGIN CERTIFICATE") {
		t.Fatalf("the root after the rotation:\n%s", root)
	}

	if now := containers(1, 2, 3, 4); now != before {
		t.Errorf("the containers were\n%s\nand are\n%s", before, now)
	}

	if got := tl.CLI(2, "node", "ls", "--format", "{{.TLSStatus}}"); strings.Count(got, "Ready") != 4 {
		t.Errorf("node ls says %q", got)
	}

	tl.WantRefusal(5, []string{"remote CA does not match fingerprint"}, "swarm", "join",
		"--token", oldToken, tl.Host(1).Addr+":2377")
	tl.CLI(5, "swarm", "join", "--token", tl.CLI(1, "swarm", "join-token", "-q", "worker"), tl.Host(2).Addr+":2377")

	// A worker is down, and the leader dies.
	if err := tl.Kill(t.Context(), 4); err != nil {
		t.Fatal(err)
	}

	tl.WaitNodeStatus(1, 4, "Down", 30*time.Second)
	tl.CLI(1, "swarm", "ca", "--rotate", "--detach")
	if got := progress(1); got != "true" {
		t.Errorf("a rotation is under way: %s", got)
	}

	leader := tl.WaitLeader(1, 10*time.Second)
	if err := tl.Kill(t.Context(), leader); err != nil {
		t.Fatal(err)
	}

	if err := tl.Start(t.Context(), leader); err != nil {
		t.Fatal(err)
	}

	other := leader%3 + 1
	tl.WaitFor(40*time.Second, "all but node4 have a certificate of the new root", func(context.Context) error {
		out, err := tl.TryCLI(other, "node", "ls", "--format", "{{.Hostname}}={{.TLSStatus}}")
		if err == nil && (strings.Count(out, "=Ready") != 4 || !strings.Contains(out, "node4=Needs Rotation")) {
			err = fmt.Errorf("%s", out)
		}

		return err
	})
	if got := progress(other); got != "true" {
		t.Errorf("the rotation did not wait for node4: %s", got)
	}

	tl.CLI(other, "service", "scale", "--detach", "hello=5") // writes still work during the rotation
	if err := tl.Start(t.Context(), 4); err != nil {
		t.Fatal(err)
	}

	tl.WaitFor(40*time.Second, "the rotation ends", func(context.Context) error {
		inProgress := progress(other) // read first: nodes adopt the new root after the rotation ends
		out, err := tl.TryCLI(other, "node", "ls", "--format", "{{.Hostname}}={{.Status}}={{.TLSStatus}}")
		if err == nil && (strings.Count(out, "=Ready=Ready") != 5 || inProgress != "false") {
			err = fmt.Errorf("%s", out)
		}

		return err
	})
	if tl.CLI(1, "swarm", "ca") == root {
		t.Error("the root is the same")
	}

	// A node that was removed while down returns to an unknown root, reports that, and can rejoin.
	if err := tl.Kill(t.Context(), 4); err != nil {
		t.Fatal(err)
	}

	tl.CLI(other, "swarm", "ca", "--rotate", "--detach")
	tl.CLI(other, "node", "rm", "--force", "node4")
	tl.WaitFor(40*time.Second, "the rotation ends without node4", func(context.Context) error {
		inProgress := progress(other) // read first, as above
		out, err := tl.TryCLI(other, "node", "ls", "--format", "{{.Hostname}}={{.TLSStatus}}")
		if err == nil && (strings.Count(out, "=Ready") != 4 || inProgress != "false") {
			err = fmt.Errorf("%s", out)
		}

		return err
	})
	if err := tl.Start(t.Context(), 4); err != nil {
		t.Fatal(err)
	}

	tl.WaitFor(20*time.Second, "node4 says what to do", func(context.Context) error {
		out := tl.CLI(4, "info", "--format", "{{.Swarm.LocalNodeState}} {{.Swarm.Error}}")
		for _, words := range []string{"error ", "rotated", "swarm leave", "swarm join --token"} {
			if !strings.Contains(out, words) {
				return fmt.Errorf("%s", out)
			}
		}

		return nil
	})
	tl.CLI(4, "swarm", "leave")
	tl.CLI(4, "swarm", "join", "--token", tl.CLI(other, "swarm", "join-token", "-q", "worker"),
		tl.Host(other).Addr+":2377")

	// Rotate to a user-supplied root, with the stock client if it is installed.
	cert, key := writeRootCA(t)
	args := []string{"swarm", "ca", "--rotate", "--quiet", "--ca-cert", cert, "--ca-key", key}
	if _, ok := tl.DockerCLI(other, args...); !ok {
		tl.CLI(other, args...)
	}

	want, err := os.ReadFile(cert)
	if err != nil {
		t.Fatal(err)
	}

	if got := tl.CLI(1, "swarm", "ca"); strings.TrimSpace(got) != strings.TrimSpace(string(want)) {
		t.Errorf("the root is\n%s\nand not the one that was brought:\n%s", got, want)
	}

	tl.WantRefusal(1, []string{"the --ca-cert flag requires that a --ca-key flag"},
		"swarm", "ca", "--rotate", "--ca-cert", cert)
	tl.WantRefusal(1, []string{"requires the `--rotate` flag"}, "swarm", "ca", "--ca-key", key)
}

// writeRootCA creates a typical corporate root CA and returns the paths of its certificate and key.
func writeRootCA(t *testing.T) (certFile, keyFile string) {
	t.Helper()
	k, err := ecdsa.GenerateKey(elliptic.P384(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}

	c := &x509.Certificate{
		SerialNumber:          big.NewInt(1),
		Subject:               pkix.Name{CommonName: "Example Corp Root"},
		IsCA:                  true,
		BasicConstraintsValid: true,
		NotBefore:             time.Now().Add(-time.Hour),
		NotAfter:              time.Now().Add(5 * 365 * 24 * time.Hour),
		KeyUsage:              x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, c, c, &k.PublicKey, k)
	if err != nil {
		t.Fatal(err)
	}

	secret, err := x509.MarshalECPrivateKey(k)
	if err != nil {
		t.Fatal(err)
	}

	certFile, keyFile = filepath.Join(t.TempDir(), "ca.pem"), filepath.Join(t.TempDir(), "ca.key")
	if err := errors.Join(
		os.WriteFile(certFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600),
		os.WriteFile(keyFile, pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: secret}), 0o600),
	); err != nil {
		t.Fatal(err)
	}

	return certFile, keyFile
}
