package e2e

import (
	"context"
	"crypto/sha256"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/lab/awstest"
)

// AwsTimeout limits each wait. It is shorter than a group's notice, so a retirement that only times out fails.
const AwsTimeout = 3 * time.Minute

// AWSLab is a lab whose hosts are instances of dist/aws.yaml. The stand-in for AWS listens on the client, and the lab
// has no route to anything else.
type AWSLab struct {
	*TestLab
	Account *awstest.Account
	// ImageScript runs on each machine before the user data.
	ImageScript string
}

// NewAWSLab returns a lab whose hosts are off, with a mock of an AWS account that boots them.
func NewAWSLab(t *testing.T, nodes int) AWSLab {
	tl := NewLabWith(t, lab.Options{Nodes: nodes, Off: true})
	al := AWSLab{TestLab: tl}

	lt := Laptop{tl}
	al.Must(os.MkdirAll(LaptopDir(tl.Lab), 0o755))
	lt.Run(`ln -sf "$ROOT/bin/shoal" .`)
	version := lt.Version()
	lt.Pack(filepath.Join(tl.Root, "bin"), version, "bucket")

	archive := filepath.Join(LaptopDir(tl.Lab), "bucket", "shoal_"+version+"_"+runtime.GOARCH+".tar.zst")
	data, err := os.ReadFile(archive)
	al.Must(err)

	params := map[string]string{"Source": "file://" + archive, "Checksum": fmt.Sprintf("%x", sha256.Sum256(data))}
	al.Account = awstest.Start(t, tl.ListenForMock(), params)
	return al
}

// ListenForMock listens on a free port of the lab's client.
func (tl *TestLab) ListenForMock() (listener net.Listener) {
	tl.Check(lab.Within("/run/netns/"+lab.ClientNamespace, func() (err error) {
		listener, err = net.Listen("tcp", lab.ClientAddr+":0")
		return err
	}))
	return listener
}

// Must fails the test if err is not nil.
func (al AWSLab) Must(err error) {
	al.T.Helper()
	if err != nil {
		al.T.Fatal(err)
	}
}

// Await logs how long it takes until cond holds.
func (al AWSLab) Await(what string, cond func() error) {
	al.T.Helper()
	began := time.Now()
	al.WaitFor(AwsTimeout, what, func(context.Context) error { return cond() })
	al.T.Logf("%.1f s until %s", time.Since(began).Seconds(), what)
}

// AwaitNodes waits until the swarm consists of these managers and workers, all ready.
func (al AWSLab) AwaitNodes(managers []int, workers ...int) {
	al.T.Helper()
	var want []NodeRow
	for _, n := range managers {
		want = append(want, NodeRow{al.Host(n).Name, "Ready", "Reachable"})
	}
	for _, n := range workers {
		want = append(want, NodeRow{al.Host(n).Name, "Ready", ""})
	}

	al.Await(fmt.Sprint("the swarm has managers ", managers, " and workers ", workers), func() error {
		rows, err := al.ListNodes(managers[0])
		isUnwanted := func(r NodeRow) bool {
			r.Manager = strings.Replace(r.Manager, "Leader", "Reachable", 1)
			return !slices.Contains(want, r)
		}
		if err == nil && (len(rows) != len(want) || slices.ContainsFunc(rows, isUnwanted)) {
			return fmt.Errorf("the nodes are %v", rows)
		}

		return err
	})
}
