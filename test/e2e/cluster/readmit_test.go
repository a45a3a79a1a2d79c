package cluster_test

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"testing"
	"time"

	"shoal.dev/shoal/test/e2e"
)

func TestExpiredWorkerReturnsWithItsVolume(t *testing.T) {
	tl := e2e.NewLab(t, 2)
	tl.CreateSwarm(1, 1)
	caCert, caKey := writeRootCA(t)
	tl.CLI(1, "swarm", "ca", "--rotate", "--quiet", "--ca-cert", caCert, "--ca-key", caKey)
	tl.WaitOutput(1, "false", "info", "--format", "{{.Swarm.Cluster.RootRotationInProgress}}")
	tl.CLI(2, "swarm", "join", "--token", tl.CLI(1, "swarm", "join-token", "-q", "worker"), tl.Host(1).Addr+":2377")

	tl.CLI(1, "service", "create", "--detach", "--name", "db", "--constraint", "node.role==worker",
		"--mount", "source=db,target=/db", "busybox:latest", "sleep", "1000")
	tl.WaitOutput(1, "saved", "exec", "db.1", "sh", "-c", "echo saved | tee /db/row")
	id := tl.CLI(2, "info", "--format", "{{.Swarm.NodeID}}")

	tl.Check(tl.Kill(t.Context(), 2))
	tl.WaitNodeStatus(1, 2, "Down", time.Minute)
	expireCertificate(tl, 2, caCert, caKey)
	tl.Check(tl.Start(t.Context(), 2))
	tl.WaitOutput(2, "shoal node readmit "+id, "info", "--format", "{{.Swarm.Error}}")
	tl.WantRefusal(1, []string{"has not returned"}, "node", "readmit", "--from", tl.Host(1).Addr, "--timeout", "15s",
		id)

	tl.WaitOutput(1, "Node node2 is", "node", "readmit", id)
	tl.WaitOutput(2, "active "+id, "info", "--format", "{{.Swarm.LocalNodeState}} {{.Swarm.NodeID}}")
	tl.WaitOutput(1, "saved", "exec", "db.1", "cat", "/db/row")
}

// expireCertificate signs the certificate of a host that is off again, with an end that has passed.
func expireCertificate(tl *e2e.TestLab, n int, caCertFile, caKeyFile string) {
	tl.T.Helper()
	ca, err := tls.LoadX509KeyPair(caCertFile, caKeyFile)
	tl.Check(err)

	file := filepath.Join(tl.Host(n).Data, "swarm", "node.pem")
	data, err := os.ReadFile(file)
	tl.Check(err)

	block, rest := pem.Decode(data)
	cert, err := x509.ParseCertificate(block.Bytes)
	tl.Check(err)

	cert.NotAfter = time.Now().Add(-30 * time.Minute)
	block.Bytes, err = x509.CreateCertificate(rand.Reader, cert, ca.Leaf, cert.PublicKey, ca.PrivateKey)
	tl.Check(err)
	tl.Check(os.WriteFile(file, append(pem.EncodeToMemory(block), rest...), 0o600))
}
