package deploy_test

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/test/e2e"
)

func startClient(tl *e2e.TestLab, args ...string) *e2e.RunningClient {
	cmd := exec.CommandContext(tl.T.Context(), filepath.Join(tl.Root, "bin/shoal"), args...)
	cmd.Env = []string{"HOME=" + tl.T.TempDir(), "SHOAL_HOST=unix://" + tl.Host(1).Socket}
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	tl.Check(errors.Join(inErr, outErr, out.(*os.File).SetDeadline(time.Now().Add(time.Minute))))

	cmd.Stderr = cmd.Stdout
	tl.Check(cmd.Start())
	return &e2e.RunningClient{Tl: tl, Cmd: cmd, In: in, Out: bufio.NewReader(out)}
}

// TestOneOff steps into a task on a worker, through the manager.
func TestOneOff(t *testing.T) {
	tl := e2e.NewLab(t, 2)
	tl.CreateSwarm(2, 1)
	tl.CLI(1, "service", "create", "--quiet", "--name", "web", "--constraint", "node.role==worker",
		"--user", "7", "--stop-grace-period", "0s", "--update-monitor", "1ms", "--env", "WHO=web",
		"busybox", "nc", "-ll", "-p", "7000", "-e", "sh", "-c", "tr a-z A-Z; hostname")

	piped := startClient(tl, "service", "run", "-i", "web", "sh", "-c", "echo first of $WHO; wc -c; exit 7")
	piped.ReadUntil("first of web")
	fmt.Fprint(piped.In, strings.Repeat("x", 1_000_000))
	piped.In.Close()
	piped.ReadUntil("1000000")
	piped.WantExit(7)

	// All output reaches the client, and none the logs.
	dump := tl.CLI(1, "service", "run", "web", "seq", "300000")
	if lines := strings.Fields(dump); len(lines) != 300000 || lines[0] != "1" {
		t.Errorf("got %d lines of output, want 300000", len(lines))
	}
	if logs := tl.CLI(1, "service", "logs", "web"); logs != "" {
		t.Errorf("got the logs %.200q, want none", logs)
	}

	startClient(tl, "service", "run", "--init=false", "web", "nothing").WantExit(127)

	debug := startClient(tl, "debug", "web.1", "sh", "-c", "cat /proc/1/environ; ls /proc/1/root/; exit 3")
	debug.ReadUntil("WHO=web")
	debug.WantExit(3)

	forward := startClient(tl, "port-forward", "web", "0:7000")
	address := strings.Fields(forward.ReadUntil("Forwarding"))[1]
	first := askHostname(tl, address)

	// The streams of both commands break.
	long := startClient(tl, "service", "run", "web", "sh", "-c", "echo begun; exec sleep 1000")
	long.ReadUntil("begun")
	tl.Check(errors.Join(tl.StopDaemon(t.Context(), 2), tl.Start(t.Context(), 2)))
	long.ReadUntil("attaching again")
	tl.Check(long.Cmd.Process.Signal(os.Interrupt))
	long.WantExit(130)
	if again := askHostname(tl, address); again != first {
		t.Errorf("after a restart of the daemon: got task %s, want %s", again, first)
	}

	tl.CLI(1, "service", "update", "--quiet", "--force", "web")
	if second := askHostname(tl, address); second == first {
		t.Errorf("after an update: got task %s, want another", second)
	}

	tl.Check(forward.Cmd.Process.Signal(os.Interrupt))
	forward.WantExit(0)

	activity := tl.CLI(1, "console", "activity")
	for _, want := range []string{"run service web: command sh", "port-forward task web.1: port 7000"} {
		if !strings.Contains(activity, want) {
			t.Errorf("got the activity\n%s\nwant %q", activity, want)
		}
	}
}

// askHostname returns the host name that TestOneOff's server sends once its client has closed its half.
func askHostname(tl *e2e.TestLab, address string) string {
	tl.T.Helper()
	conn, err := net.Dial("tcp", address)
	tl.Check(err)
	defer conn.Close()

	fmt.Fprint(conn, "host ")
	tl.Check(errors.Join(conn.(*net.TCPConn).CloseWrite(), conn.SetDeadline(time.Now().Add(time.Minute))))
	answer, err := io.ReadAll(conn)
	name, ok := strings.CutPrefix(string(answer), "HOST ")
	if err != nil || !ok {
		tl.T.Fatalf("got %q and %v, want HOST and a name", answer, err)
	}
	return name
}
