package shims

import (
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

func TestALinkStandsInForAnUninstalledRunc(t *testing.T) {
	ours, hosts := t.TempDir(), t.TempDir()
	t.Setenv("PATH", ours+":"+hosts)
	install := func(path string) {
		if err := os.WriteFile(path, nil, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	expect := func(when, want string) {
		t.Helper()
		if got, _ := exec.LookPath("runc"); got != want {
			t.Errorf("%s: runc is %q, want %q", when, got, want)
		}
	}

	m := &Manager{cfg: Config{CarriedRunc: filepath.Join(ours, "shoal-runc"), Log: slog.New(slog.DiscardHandler)}}
	old := &task{usesHostRunc: true}
	m.tasks.Store("old", old)
	install(m.cfg.CarriedRunc)

	m.provideRunc(&task{})
	expect("for a new task", "")

	install(hosts + "/runc")
	m.provideRunc(old)
	expect("with the host's", hosts+"/runc")

	os.Remove(hosts + "/runc")
	m.provideRunc(old)
	m.withdrawRunc()
	expect("without the host's", ours+"/runc")

	m.tasks.Delete("old")
	m.withdrawRunc()
	expect("after the last old task", "")

	install(ours + "/runc")
	m.withdrawRunc()
	expect("a file that is not the link", ours+"/runc")
}
