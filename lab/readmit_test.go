package lab_test

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestExpiredWorkerReturnsWithItsVolume(t *testing.T) {
	tl := newTestLab(t, 2)
	tl.createSwarm(1, 1)
	caCert, caKey := writeRootCA(t)
	tl.shoal(1, "swarm", "ca", "--rotate", "--quiet", "--ca-cert", caCert, "--ca-key", caKey)
	tl.waitOutput(1, "false", "info", "--format", "{{.Swarm.Cluster.RootRotationInProgress}}")
	tl.shoal(2, "swarm", "join", "--token", tl.shoal(1, "swarm", "join-token", "-q", "worker"), tl.Host(1).Addr+":2377")

	tl.shoal(1, "service", "create", "--detach", "--name", "db", "--constraint", "node.role==worker",
		"--mount", "source=db,target=/db", "busybox:latest", "sleep", "1000")
	tl.waitOutput(1, "saved", "exec", "db.1", "sh", "-c", "echo saved | tee /db/row")
	id := tl.shoal(2, "info", "--format", "{{.Swarm.NodeID}}")

	tl.check(tl.Kill(t.Context(), 2))
	tl.waitNodeStatus(1, 2, "Down", time.Minute)
	tl.expireCertificate(2, caCert, caKey)
	tl.check(tl.Start(t.Context(), 2))
	tl.waitOutput(2, "shoal node readmit "+id, "info", "--format", "{{.Swarm.Error}}")
	tl.wantRefusal(1, []string{"has not returned"}, "node", "readmit", "--from", tl.Host(1).Addr, "--timeout", "15s", id)

	tl.waitOutput(1, "Node node2 is", "node", "readmit", id)
	tl.waitOutput(2, "active "+id, "info", "--format", "{{.Swarm.LocalNodeState}} {{.Swarm.NodeID}}")
	tl.waitOutput(1, "saved", "exec", "db.1", "cat", "/db/row")
}

// expireCertificate signs the certificate of a host that is off again, with an end that has passed.
func (tl *testLab) expireCertificate(n int, caCertFile, caKeyFile string) {
	tl.t.Helper()
	ca, err := tls.LoadX509KeyPair(caCertFile, caKeyFile)
	tl.check(err)

	file := filepath.Join(tl.Host(n).Data, "swarm", "node.pem")
	data, err := os.ReadFile(file)
	tl.check(err)

	block, rest := pem.Decode(data)
	cert, err := x509.ParseCertificate(block.Bytes)
	tl.check(err)

	cert.NotAfter = time.Now().Add(-30 * time.Minute)
	block.Bytes, err = x509.CreateCertificate(rand.Reader, cert, ca.Leaf, cert.PublicKey, ca.PrivateKey)
	tl.check(err)
	tl.check(os.WriteFile(file, append(pem.EncodeToMemory(block), rest...), 0o600))
}
