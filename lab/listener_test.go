package lab_test

import (
	"bufio"
	"context"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// createToken has the swarm of node n serve a self-signed listener, and returns a new token with the role.
func (tl *testLab) createToken(n int, name, role string) string {
	tl.t.Helper()
	tl.shoal(n, "console", "serve", "--self-signed")
	return tl.shoal(n, "token", "create", "--safe-policy=false", "--role", role, name)
}

func (tl *testLab) listenerAddress(n int) string { return net.JoinHostPort(tl.Host(n).Addr, "8443") }

func (tl *testLab) listenerURL(n int) string { return "https://" + tl.listenerAddress(n) }

// commandWithToken returns a command of the outside client, which has only a token and the address of node n.
func (tl *testLab) commandWithToken(ctx context.Context, n int, token string, args ...string) *exec.Cmd {
	cmd := tl.Command(ctx, 0, append([]string{filepath.Join(tl.Root, "bin", "shoal")}, args...)...)
	cmd.Env = []string{
		"PATH=" + os.Getenv("PATH"),
		"DOCKER_CONFIG=" + tl.t.TempDir(),
		"SHOAL_TOKEN=" + token,
		"SHOAL_HOST=" + tl.listenerURL(n),
	}
	return cmd
}

// startUntilMark starts a command, and waits until a line of its output ends in the mark.
func (tl *testLab) startUntilMark(cmd *exec.Cmd, mark string) {
	tl.t.Helper()
	output, err := cmd.StdoutPipe()
	tl.check(err)
	cmd.Stderr = cmd.Stdout
	tl.check(cmd.Start())

	var seen []string
	for lines := bufio.NewScanner(output); lines.Scan(); {
		if strings.HasSuffix(lines.Text(), mark) {
			return
		}
		seen = append(seen, lines.Text())
	}
	tl.t.Fatalf("%s ended without %q:\n%s", cmd, mark, strings.Join(seen, "\n"))
}
