package dockersocket

import (
	"net"
	"os"
	"testing"
)

func listen(t *testing.T, path string) *net.UnixListener {
	t.Helper()
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: path})
	if err != nil {
		t.Fatal(err)
	}

	l.SetUnlinkOnClose(false)
	t.Cleanup(func() { l.Close() })
	return l
}

func TestClaimAndRelease(t *testing.T) {
	t.Chdir(t.TempDir())
	listen(t, "own")
	listen(t, "live")
	listen(t, "dead").Close()
	for _, err := range []error{
		os.WriteFile("file", nil, 0o600), os.Mkdir("empty", 0o700), os.MkdirAll("full/x", 0o700),
		os.Symlink("live", "link"), os.Symlink("nowhere", "dangling"), os.Link("own", "claimed"),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}

	for path, isFree := range map[string]bool{
		"missing": true, "dead": true, "file": true, "empty": true, "dangling": true, "claimed": true,
		"live": false, "link": false, "full": false,
	} {
		if err := Claim(path, "own"); (err == nil) != isFree || IsClaimed(path, "own") != isFree {
			t.Errorf("claiming %s: %v, want success: %t", path, err, isFree)
		}
		if err := Release(path, "own"); err != nil {
			t.Error(err)
		}
		if _, err := os.Lstat(path); (err != nil) != isFree {
			t.Errorf("%s after its release: %v, want it gone: %t", path, err, isFree)
		}
	}
}
