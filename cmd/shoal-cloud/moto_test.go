//go:build !race

package main

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"shoal.dev/shoal/cmd/internal/cloud"
	"shoal.dev/shoal/lab/cloudtest"
	"shoal.dev/shoal/test/need"
)

// motoScript starts moto, which lacks the public parameter with Debian's image.
const motoScript = `
from moto import server
from moto.cloudformation.parsing import ResourceMap
ResourceMap.parse_ssm_parameter = lambda *_: "ami-12c6146b"
server.main()
`

// startMoto returns the address of a new moto on the loopback interface.
func startMoto(t *testing.T) string {
	python, _ := filepath.Abs("../../bin/moto/bin/python")
	if _, err := os.Stat(python); err != nil {
		need.Missing(t, "make bin/moto installs it: %v", err)
	}

	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	free.Close()

	address := free.Addr().(*net.TCPAddr)
	cmd := exec.CommandContext(t.Context(), python, "-c", motoScript,
		"--host", address.IP.String(), "--port", fmt.Sprint(address.Port))
	// moto deletes a stack's resources in the order of a set, and the SDK retries only some of the resulting errors.
	cmd.Env = []string{"AWS_EC2_METADATA_DISABLED=true", "PYTHONHASHSEED=0"}
	cmd.Stderr = t.Output()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // it has been killed

	err = cloud.Await(t.Context(), time.Second, 2*time.Minute, "moto", func() (bool, error) {
		conn, err := net.Dial("tcp", address.String())
		return err == nil && conn.Close() == nil, nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return address.String()
}

// TestMoto gets a second opinion on the requests, from a mock of AWS that others have written. It leaves out
// updates of the stack, in which moto replaces the groups. moto also fails the first DeleteStack, because the groups
// are gone by then, and lets the SDK's second attempt pass.
func TestMoto(t *testing.T) {
	address := startMoto(t)
	setEnvironment(t, new(cloudtest.AWS).Environment("http://"+address))
	dialMoto := func(ctx context.Context, network, to string) (net.Conn, error) {
		if to != address {
			return nil, fmt.Errorf("%s is not moto", to)
		}
		return new(net.Dialer).DialContext(ctx, network, to)
	}

	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	check := func(step string, err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("%s: %v", step, err)
		}
	}

	client := &http.Client{Transport: &http.Transport{DialContext: dialMoto}}
	p, err := openProvider(ctx, cloud.Account{Provider: cloud.AWS, Region: "eu-west-1"}, client, time.Second)
	check("open", err)
	wantSize := func(managers, workers int) cloud.Inventory {
		t.Helper()
		inv, err := p.Inspect(ctx, "prod")
		check("inspect", err)
		if got := inv.Size(); got[cloud.Manager] != managers || got[cloud.Worker] != workers {
			t.Fatalf("the swarm has %v, want %d managers and %d workers", got, managers, workers)
		}
		return inv
	}

	o := cloud.Order{Name: "prod", Size: size(1, 0), SSHKey: makeKey("the user"), Archive: []byte("a release")}
	quote, err := p.Quote(ctx, o)
	check("quote", err)
	want := cloud.Offer{Type: "t3.medium", Arch: "amd64", CPUs: 2, MemoryGB: 4}
	if got := quote.Offers[cloud.Manager]; got != want {
		t.Errorf("the offer is %+v, want %+v", got, want)
	}

	wantSize(0, 0)
	check("create", p.Provide(ctx, o))
	inv := wantSize(1, 0)
	old := inv.Servers[0]
	t.Logf("%+v", inv)

	// A successor is recognized by its later launch time, which has whole seconds. Unlike EC2, moto can launch both
	// machines within the same one.
	check("launch time", cloud.Await(ctx, 100*time.Millisecond, time.Minute, "the next second", func() (bool, error) {
		return time.Since(old.Created) > time.Second, nil
	}))

	old.Created = time.Time{} // so that nothing waits for keys, which moto never prints
	_, err = p.FetchHostKeys(ctx, old)
	check("host keys", err)

	o.Replaces = old.Name
	check("replace", p.Provide(ctx, o))
	if successor, ok := wantSize(2, 0).Successor(old.Name); !ok {
		t.Fatalf("%s has no successor: %+v", old.Name, successor)
	}

	check("delete a server", p.DeleteServer(ctx, "prod", old))
	if got := wantSize(1, 0).Live()[0]; got.ID == old.ID {
		t.Errorf("the old server %s is left", got.ID)
	}

	check("remove", p.Remove(ctx, "prod"))
	if inv := wantSize(0, 0); inv.Exists {
		t.Errorf("the account keeps %+v", inv)
	}
}
