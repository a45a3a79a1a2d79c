package node

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/node/config"
)

func TestPidfileSurvivesASecondDaemon(t *testing.T) {
	path := filepath.Join(t.TempDir(), "pid")
	if err := os.WriteFile(path, []byte("left by a crashed daemon"), 0o644); err != nil {
		t.Fatal(err)
	}

	remove, err := writePidfile(path)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := writePidfile(path); err == nil {
		t.Error("a second daemon took the pidfile")
	}
	if got, err := os.ReadFile(path); string(got) != fmt.Sprintln(os.Getpid()) {
		t.Errorf("pidfile: %q, %v", got, err)
	}

	remove()
	if _, err := os.Stat(path); !os.IsNotExist(err) {
		t.Errorf("after removal: %v", err)
	}
}

func TestASecondDaemonCannotShareARoot(t *testing.T) {
	first := config.Config{DataRoot: t.TempDir(), ExecRoot: t.TempDir()}
	unlock, err := lockRoots(&first)
	if err != nil {
		t.Fatal(err)
	}

	free := t.TempDir()
	for key, second := range map[string]*config.Config{
		"data-root": {DataRoot: first.DataRoot, ExecRoot: free},
		"exec-root": {DataRoot: free, ExecRoot: first.ExecRoot},
	} {
		if _, err := lockRoots(second); err == nil || !strings.Contains(err.Error(), key) {
			t.Errorf("same %s: %v", key, err)
		}
	}

	unlock()
	for _, dir := range []string{first.DataRoot, first.ExecRoot, free} {
		unlock, err := lockRoots(&config.Config{DataRoot: dir, ExecRoot: dir})
		if err != nil {
			t.Fatal(err)
		}

		unlock()
	}
}

func TestADamagedEngineIDIsReplaced(t *testing.T) {
	for _, bad := range []string{"", "\x00\x00\x00", `{"a`} {
		root := t.TempDir()
		if err := os.WriteFile(filepath.Join(root, "engine-id"), []byte(bad), 0o600); err != nil {
			t.Fatal(err)
		}

		reports := 0
		count := func(durable.Damage) { reports++ }
		first, _ := loadOrCreateEngineID(root, count)
		second, err := loadOrCreateEngineID(root, count)
		if err != nil || first == bad || second != first || reports != 1 {
			t.Errorf("%q: IDs %q and %q, %d reports, %v", bad, first, second, reports, err)
		}
	}
}

func TestNotifyReady(t *testing.T) {
	path := filepath.Join(t.TempDir(), "notify")
	systemd, err := net.ListenPacket("unixgram", path)
	if err != nil {
		t.Fatal(err)
	}
	defer systemd.Close()

	t.Setenv("NOTIFY_SOCKET", path)
	if err := notifyReady(takeNotifySocket()); err != nil {
		t.Fatal(err)
	}

	buf := make([]byte, 64)
	if n, _, err := systemd.ReadFrom(buf); err != nil || string(buf[:n]) != "READY=1" {
		t.Errorf("received %q, %v", buf, err)
	}
	if os.Getenv("NOTIFY_SOCKET") != "" {
		t.Error("child processes inherit the socket")
	}
}

func TestProxiesOverrideTheEnvironment(t *testing.T) {
	for _, name := range []string{"HTTP_PROXY", "HTTPS_PROXY", "https_proxy"} {
		t.Setenv(name, "http://old.test")
	}

	var cfg config.Config
	cfg.Proxies.HTTPS = "http://new.test"
	if err := setProxyEnv(&cfg); err != nil {
		t.Fatal(err)
	}
	if plain, secure, _ := proxySettings(); plain != "http://old.test" || secure != "http://new.test" {
		t.Errorf("proxies %s and %s", plain, secure)
	}
}
