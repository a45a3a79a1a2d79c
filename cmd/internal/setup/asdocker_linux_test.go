package setup

import (
	"net"
	"os"
	"strings"
	"testing"
	"time"
)

func TestWhatKeepsShoalFromDockersSocket(t *testing.T) {
	m := newFakeMachine(t)
	expect := func(want string) Facts {
		t.Helper()
		facts, err := m.Inspect(t.Context(), 2377)
		check(t, err)
		if got := facts.SocketObstacle; !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("the obstacle is %q, want %q", got, want)
		}
		return facts
	}

	expect("")
	m.write(configFile, `{"as-docker": false}`)
	expect(`has "as-docker": false`)

	l, err := net.Listen("unix", m.path("/run/docker.sock"))
	check(t, err)
	defer l.Close()

	m.write(configFile, `{"as-docker": true, "exec-root": "/run"}`)
	expect("a program listens")
	check(t, os.Link(m.path("/run/docker.sock"), m.path("/run/tools.sock")))
	if facts := expect(""); !facts.ServesAsDocker || facts.Docker != nil {
		t.Errorf("facts = %+v, want the socket to count as Shoal's", facts)
	}

	m.write("/proc/7/comm", "dockerd\n")
	expect("dockerd is running")
}

func TestAnInstalledDaemonRestartsForASetting(t *testing.T) {
	m := newFakeMachine(t)
	check(t, m.install("1"))
	check(t, m.Install(t.Context(), Request{Settings: map[string]any{"firewall": "manage"}, Timeout: time.Minute}, nil))
}
