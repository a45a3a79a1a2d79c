// Package nameserver runs bind9 for tests, as the primary server of one zone. It listens on one given address, and
// neither resolves nor notifies, so it sends nothing unasked.
package nameserver

import (
	"bufio"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/need"
)

// Key is the zone's TSIG key, in the format of tsig-keygen. It may change any name but those at or below "locked".
const Key = `key "shoal" {
	algorithm hmac-sha256;
	secret "a2V5IG9mIHRoZSB0ZXN0cywgbm90IGEgc2VjcmV0Lg==";
};
`

const configFormat = Key + `
options {
	listen-on port %[2]d { %[1]s; };
	listen-on-v6 { none; };
	recursion no;
	notify no;
	dnssec-validation no;
	pid-file none;
	session-keyfile none;
};
controls { };
zone "%[3]s" {
	type primary;
	file "zone";
	update-policy { deny shoal subdomain locked.%[3]s. ANY; grant shoal zonesub A AAAA TXT; };
};
`

const zoneFormat = `$TTL 60
@     SOA   ns hostmaster 1 60 60 600 1
@     NS    ns
ns    A     %s
alias CNAME ns
sub   NS    ns
_acme-challenge.aliased CNAME aliased.acme
`

// Start serves a zone until the test ends. wrapper is a command that runs its arguments, such as `ip netns exec NAME`.
func Start(t *testing.T, zone string, addr netip.AddrPort, wrapper ...string) {
	t.Helper()
	dir, unpacked := t.TempDir(), findBind(t)
	for name, text := range map[string]string{
		"named.conf": fmt.Sprintf(configFormat, addr.Addr(), addr.Port(), zone),
		"zone":       fmt.Sprintf(zoneFormat, addr.Addr()),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	libraries, _ := filepath.Glob(filepath.Join(unpacked, "usr/lib/*-linux-*"))
	args := append(wrapper, filepath.Join(unpacked, "usr/sbin/named"), "-g", "-n", "1", "-c", "named.conf")
	cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "LD_LIBRARY_PATH="+strings.Join(libraries, ":"))

	log, err := cmd.StderrPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = cmd.Wait() })
	waitUntilRunning(t, log)
}

func findBind(t *testing.T) string {
	t.Helper()
	root, err := lab.FindRoot()
	if err != nil {
		t.Fatal(err)
	}

	dir := filepath.Join(root, "bin", "bind9")
	if _, err := os.Stat(dir); err != nil {
		need.Missing(t, "make bin/bind9 fetches the name server")
	}

	return dir
}

func waitUntilRunning(t *testing.T, log io.Reader) {
	t.Helper()
	var seen strings.Builder
	for lines := bufio.NewScanner(io.TeeReader(log, &seen)); lines.Scan(); {
		if strings.HasSuffix(lines.Text(), " running") {
			go io.Copy(io.Discard, log)
			return
		}
	}

	t.Fatalf("named exited:\n%s", &seen)
}

// StartOnLoopback serves a zone on a free port, and returns its address.
func StartOnLoopback(t *testing.T, zone string) netip.AddrPort {
	t.Helper()

	// Ports below the ephemeral range are not handed to other tests in the meantime.
	for range 100 {
		addr := netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), 10000+rand.N[uint16](20000))
		if l, err := net.Listen("tcp", addr.String()); err == nil {
			l.Close()
			Start(t, zone, addr)
			return addr
		}
	}

	t.Fatal("no port is free")
	return netip.AddrPort{}
}
