package main

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"testing"
)

func TestFetch(t *testing.T) {
	var packed []byte // "program", by bzip2
	fmt.Sscanf("425a683931415926535919bf7d9f00000201802082d000200030c00863451b0b85dc914e1424066fdf67c0", "%x", &packed)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Write(packed) }))
	defer server.Close()

	dir := t.TempDir()
	pins := fmt.Sprintf("tool amd64 %x a.bz2\ntool arm64 00 b.bz2\n", sha256.Sum256(packed))
	for arch, want := range map[string]string{"amd64": "<nil>", "arm64": "SHA-256", "mips": "no programs"} {
		err := fetchAll(pins, server.URL, dir, arch)
		got, _ := os.ReadFile(dir + "/" + arch + "/tool")
		if !strings.Contains(fmt.Sprint(err), want) || (string(got) == "program") != (err == nil) {
			t.Errorf("%s: got %q and %v, want %s", arch, got, err, want)
		}
	}

	server.Close()
	if err := fetchAll(pins, server.URL, dir, "amd64"); err != nil {
		t.Errorf("with a kept download: %v", err)
	}
	if err := fetchAll(pins, server.URL, dir, "arm64"); !errors.Is(err, errUnreached) {
		t.Errorf("without the site: got %v", err)
	}
}

func TestPins(t *testing.T) {
	if !regexp.MustCompile(`^(shoal-\w+ +(amd64|arm64) [0-9a-f]{64} \S+\r?\n){6}$`).MatchString(pinsFile) {
		t.Errorf("the pins are malformed:\n%s", pinsFile)
	}
}
