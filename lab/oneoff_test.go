package lab_test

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
)

// runningClient is a client on node1 whose streams the test holds.
type runningClient struct {
	tl  *testLab
	cmd *exec.Cmd
	in  io.WriteCloser
	out *bufio.Reader // with standard error
}

func (tl *testLab) startClient(args ...string) *runningClient {
	cmd := exec.CommandContext(tl.t.Context(), filepath.Join(tl.Root, "bin/shoal"), args...)
	cmd.Env = []string{"HOME=" + tl.t.TempDir(), "SHOAL_HOST=unix://" + tl.Host(1).Socket}
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	tl.check(errors.Join(inErr, outErr, out.(*os.File).SetDeadline(time.Now().Add(time.Minute))))

	cmd.Stderr = cmd.Stdout
	tl.check(cmd.Start())
	return &runningClient{tl, cmd, in, bufio.NewReader(out)}
}

// readUntil returns the next line that has the text.
func (c *runningClient) readUntil(text string) string {
	c.tl.t.Helper()
	for all := ""; ; {
		line, err := c.out.ReadString('\n')
		if strings.Contains(line, text) {
			return line
		}
		if all += line; err != nil {
			c.tl.t.Fatalf("%v: got %q and %v, want %q", c.cmd.Args, all, err, text)
		}
	}
}

func (c *runningClient) wantExit(code int) {
	c.tl.t.Helper()
	rest, err := io.ReadAll(c.out)
	if err != nil {
		c.tl.t.Fatalf("%v: got %q and %v, want its exit", c.cmd.Args, rest, err)
	}
	if err := c.cmd.Wait(); c.cmd.ProcessState.ExitCode() != code {
		c.tl.t.Errorf("%v: got %v after %q, want the exit code %d", c.cmd.Args, err, rest, code)
	}
}

// TestOneOff steps into a task on a worker, through the manager.
func TestOneOff(t *testing.T) {
	tl := newTestLab(t, 2)
	tl.createSwarm(2, 1)
	tl.shoal(1, "service", "create", "--quiet", "--name", "web", "--constraint", "node.role==worker",
		"--user", "7", "--stop-grace-period", "0s", "--update-monitor", "1ms", "--env", "WHO=web",
		"busybox", "nc", "-ll", "-p", "7000", "-e", "sh", "-c", "tr a-z A-Z; hostname")

	piped := tl.startClient("service", "run", "-i", "web", "sh", "-c", "echo first of $WHO; wc -c; exit 7")
	piped.readUntil("first of web")
	fmt.Fprint(piped.in, strings.Repeat("x", 1_000_000))
	piped.in.Close()
	piped.readUntil("1000000")
	piped.wantExit(7)

	// All output reaches the client, and none the logs.
	dump := tl.shoal(1, "service", "run", "web", "seq", "300000")
	if lines := strings.Fields(dump); len(lines) != 300000 || lines[0] != "1" {
		t.Errorf("got %d lines of output, want 300000", len(lines))
	}
	if logs := tl.shoal(1, "service", "logs", "web"); logs != "" {
		t.Errorf("got the logs %.200q, want none", logs)
	}

	tl.startClient("service", "run", "--init=false", "web", "nothing").wantExit(127)

	debug := tl.startClient("debug", "web.1", "sh", "-c", "cat /proc/1/environ; ls /proc/1/root/; exit 3")
	debug.readUntil("WHO=web")
	debug.wantExit(3)

	forward := tl.startClient("port-forward", "web", "0:7000")
	address := strings.Fields(forward.readUntil("Forwarding"))[1]
	first := tl.askHostname(address)

	// The streams of both commands break.
	long := tl.startClient("service", "run", "web", "sh", "-c", "echo begun; exec sleep 1000")
	long.readUntil("begun")
	tl.check(errors.Join(tl.StopDaemon(t.Context(), 2), tl.Start(t.Context(), 2)))
	long.readUntil("attaching again")
	tl.check(long.cmd.Process.Signal(os.Interrupt))
	long.wantExit(130)
	if again := tl.askHostname(address); again != first {
		t.Errorf("after a restart of the daemon: got task %s, want %s", again, first)
	}

	tl.shoal(1, "service", "update", "--quiet", "--force", "web")
	if second := tl.askHostname(address); second == first {
		t.Errorf("after an update: got task %s, want another", second)
	}

	tl.check(forward.cmd.Process.Signal(os.Interrupt))
	forward.wantExit(0)

	activity := tl.shoal(1, "console", "activity")
	for _, want := range []string{"run service web: command sh", "port-forward task web.1: port 7000"} {
		if !strings.Contains(activity, want) {
			t.Errorf("got the activity\n%s\nwant %q", activity, want)
		}
	}
}

// askHostname returns the host name that TestOneOff's server sends once its client has closed its half.
func (tl *testLab) askHostname(address string) string {
	tl.t.Helper()
	conn, err := net.Dial("tcp", address)
	tl.check(err)
	defer conn.Close()

	fmt.Fprint(conn, "host ")
	tl.check(errors.Join(conn.(*net.TCPConn).CloseWrite(), conn.SetDeadline(time.Now().Add(time.Minute))))
	answer, err := io.ReadAll(conn)
	name, ok := strings.CutPrefix(string(answer), "HOST ")
	if err != nil || !ok {
		tl.t.Fatalf("got %q and %v, want HOST and a name", answer, err)
	}
	return name
}
